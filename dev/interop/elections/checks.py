"""Compares the topic with what the producers have sent."""

import struct
from collections import Counter
from collections.abc import Iterator

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition
from launcher import Cluster, LaunchError
from load import PARTITIONS, TOPIC, Producer

# A batch's length, producer id and producer epoch. The length excludes the batch's first bytes.
BATCH_HEADER = struct.Struct(">8xi31xqh")
LENGTH_END = 12
POLL_TIMEOUT_S = 60


def read_topic(cluster: Cluster) -> list[list[str]]:
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "unused", "enable.partition.eof": True,
                         "enable.auto.commit": False})
    consumer.assign([TopicPartition(TOPIC, index, OFFSET_BEGINNING) for index in range(PARTITIONS)])
    logs: list[list[str]] = [[] for _ in range(PARTITIONS)]
    unfinished = set(range(PARTITIONS))
    while unfinished:
        message = consumer.poll(POLL_TIMEOUT_S)
        if message is None:
            raise LaunchError(f"the partitions {unfinished} could not be read to their end")
        if not message.error():
            logs[message.partition()].append(message.value().decode())
        elif message.error().code() == KafkaError._PARTITION_EOF:
            unfinished.discard(message.partition())
        else:
            raise LaunchError(f"the topic could not be read: {message.error()}")
    consumer.close()
    return logs


def _epochs(cluster: Cluster, producer: Producer) -> Iterator[tuple[int, int]]:
    """The producer id and epoch of each of its batches, which a consumer cannot see. No producer compresses."""
    for file in cluster.nodes[1].data.glob(f"{TOPIC}-*/*.log"):
        segment = file.read_bytes()
        start = 0
        while start < len(segment):
            length, producer_id, epoch = BATCH_HEADER.unpack_from(segment, start)
            end = start + LENGTH_END + length
            if f" {producer.name} ".encode() in segment[start:end]:
                yield producer_id, epoch
            start = end


def count_anomalies(cluster: Cluster, logs: list[list[str]], producer: Producer) -> Counter[str]:
    epochs = set(_epochs(cluster, producer))
    if not epochs or any(producer_id < 0 for producer_id, _ in epochs):
        raise LaunchError(f"{producer.name} has not written idempotent batches")
    found = Counter({"new epochs": len(epochs) - 1})
    for sent, log in zip(producer.sent, logs, strict=True):
        stored = [value for value in log if f" {producer.name} " in value]
        first_copies = dict.fromkeys(stored)
        survivors = [value for value in sent if value in first_copies]
        found["duplicates"] += len(stored) - len(first_copies)
        found["lost records"] += len(sent) - len(survivors)
        found["reordered partitions"] += survivors != list(first_copies)
    return found
