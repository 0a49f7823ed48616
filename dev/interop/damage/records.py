"""Writes records, remembers the committed ones, and compares them with what librdkafka and Java's consumer read."""

import re
import time
from collections import defaultdict
from collections.abc import Collection
from contextlib import closing
from typing import Any

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    Message,
    Producer,
    TopicPartition,
)
from launcher import DIES_WITH_CALLER, KAFKA_RELEASE, Cluster, kafka_classpath, spawn
from launcher.programs import SMALL_JVM
from results import TIMEOUT_S, expect, require

BATCH_RECORDS = 20
# The values of a topic's only partition by their offsets.
Values = dict[int, bytes]


def client_settings(cluster: Cluster) -> dict[str, Any]:
    return {"bootstrap.servers": cluster.bootstrap, "log_level": 0, "retry.backoff.ms": 10}


class Records:
    """Keys are unique, so compaction removes only aborted records and markers."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.committed: dict[str, Values] = defaultdict(dict)
        self.next_key = 0

    def write(self, topics: Collection[str], batches: int, is_idempotent: bool = True) -> None:
        producer = self._producer(topics, {"enable.idempotence": is_idempotent})
        for _ in range(batches):
            self._remember(self._send_batch(producer, topics))

    def write_transactions(self, topics: Collection[str], count: int) -> None:
        """Every fourth one is aborted."""
        producer = self._producer(topics, {"transactional.id": "writer"})
        producer.init_transactions(TIMEOUT_S)
        for number in range(count):
            producer.begin_transaction()
            messages = self._send_batch(producer, topics)
            if number % 4 == 2:
                producer.abort_transaction(TIMEOUT_S)
            else:
                producer.commit_transaction(TIMEOUT_S)
                self._remember(messages)

    def _producer(self, topics: Collection[str], settings: dict[str, Any]) -> Producer:
        producer = Producer({**client_settings(self.cluster), "linger.ms": 500, **settings})
        for topic in topics:
            producer.list_topics(topic, TIMEOUT_S)
        return producer

    def _send_batch(self, producer: Producer, topics: Collection[str]) -> list[Message]:
        reports: list[Message] = []
        for key in range(self.next_key, self.next_key + BATCH_RECORDS):
            for topic in topics:
                value = f"{topic}/{key}/".ljust(100, "x")
                producer.produce(topic, value, str(key), 0, on_delivery=lambda _, message: reports.append(message))
        self.next_key += BATCH_RECORDS

        require(producer.flush(TIMEOUT_S) == 0, "a write has timed out")
        for message in reports:
            require(not message.error(), f"a write to {message.topic()} has failed: {message.error()}")
        return reports

    def _remember(self, messages: list[Message]) -> None:
        for message in messages:
            self.committed[message.topic()][message.offset()] = message.value()

    def consumer(self, group: str) -> closing[Consumer]:
        settings = {
            "group.id": group,
            "check.crcs": True,
            "enable.auto.commit": False,
            "enable.partition.eof": True,
            "fetch.wait.max.ms": 50,
        }
        return closing(Consumer({**client_settings(self.cluster), **settings}))

    def read(self, topics: Collection[str]) -> dict[str, Values]:
        """Reads until the end of each topic, but at least until its last committed record."""
        values: dict[str, Values] = {topic: {} for topic in topics}
        unfinished = set(topics)
        deadline = time.monotonic() + TIMEOUT_S
        with self.consumer("reader") as consumer:
            consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING) for topic in topics])
            while unfinished:
                require(time.monotonic() < deadline, f"the consumer is stuck in {sorted(unfinished)}")
                for message in consumer.consume(2000, 0.05):
                    topic = message.topic()
                    if not message.error():
                        values[topic][message.offset()] = message.value()
                        continue
                    require(message.error().code() == KafkaError._PARTITION_EOF, f"{topic}: {message.error()}")
                    if message.offset() > max(self.committed[topic]):
                        unfinished.discard(topic)
        return values

    def compare(self, reader: str, read: dict[str, Values]) -> None:
        for topic, values in read.items():
            offsets = sorted({offset for offset, _ in values.items() ^ self.committed[topic].items()})
            require(not offsets, f"{reader}: {len(offsets)} records of {topic} differ, at {offsets[:5]}")


class JavaConsumer:
    """Apache Kafka's console consumer. It exits after as many records as were committed, or at an exception."""

    def __init__(self, records: Records, topics: Collection[str]) -> None:
        self.records = records
        self.topics = topics
        self.output = records.cluster.folder / f"java-{time.monotonic_ns()}.out"
        java = ["java", *kafka_classpath(KAFKA_RELEASE), *SMALL_JVM, "org.apache.kafka.tools.consumer.ConsoleConsumer"]
        options = {
            "bootstrap-server": records.cluster.bootstrap,
            "include": "|".join(topics),
            "isolation-level": "read_committed",
            "formatter-property": "print.offset=true",
            "max-messages": sum(len(records.committed[topic]) for topic in topics),
        }
        flags = [word for name, value in options.items() for word in (f"--{name}", value)]
        self.process = spawn([*DIES_WITH_CALLER, *java, *flags, "--from-beginning"], self.output)

    def values(self) -> dict[str, Values]:
        values: dict[str, Values] = {topic: {} for topic in self.topics}
        for offset, value, topic in re.findall(r"Offset:(\d+)\t(([\w-]+)/.*)", self.output.read_text()):
            values[topic][int(offset)] = value.encode()
        return values

    def await_exit(self) -> None:
        expect(f"Java's consumer exits; see {self.output}", lambda: self.process.poll() is not None)

    def verify(self) -> None:
        self.await_exit()
        self.records.compare("Java's consumer", self.values())
