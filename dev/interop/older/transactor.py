"""Runs numbered transactions with librdkafka until a file exists: transactor.py BOOTSTRAP TOPIC STOP_FILE

Each writes its number to every partition, and commits it as the offset of the group that is named like the topic. It
then prints `committed N`, `aborted N`, or `failed N` if the outcome is unknown. The transactions take turns among
consecutive transactional ids, which belong to different partitions of the transaction log.
"""

import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

PARTITIONS = 3
ABORTS_ONE_IN = 4
PAUSE_S = 0.2
TIMEOUT_S = 120
# If a broker stops during a transaction, librdkafka 2.16 can block beyond its own timeout, also with only Apache Kafka.
# The producer is then abandoned with its thread, and its successor fences it.
ABANDON_AFTER_S = 20
THREADS_MAX = 32


def client_settings(bootstrap: str) -> dict[str, str]:
    # After a return to the bootstrap servers, librdkafka 2.16 can retry a discarded coordinator indefinitely.
    return {
        "bootstrap.servers": bootstrap,
        "metadata.recovery.strategy": "none",
        "reconnect.backoff.max.ms": "1000",
        "log_level": "2",
    }


def new_producer(bootstrap: str, transactional_id: str) -> Producer:
    producer = Producer({**client_settings(bootstrap), "transactional.id": transactional_id})
    producer.init_transactions(TIMEOUT_S)
    return producer


def transact(producer: Producer, group: Consumer, topic: str, number: int) -> str:
    producer.begin_transaction()
    for partition in range(PARTITIONS):
        producer.produce(topic, str(number).encode(), partition=partition)
    producer.send_offsets_to_transaction([TopicPartition(topic, 0, number)], group.consumer_group_metadata(), TIMEOUT_S)
    producer.flush(TIMEOUT_S)

    if number % ABORTS_ONE_IN == 0:
        producer.abort_transaction(TIMEOUT_S)
        return "aborted"
    producer.commit_transaction(TIMEOUT_S)
    return "committed"


def main(bootstrap: str, topic: str, stop_file: str) -> None:
    group = Consumer({**client_settings(bootstrap), "group.id": topic})
    producers = [new_producer(bootstrap, f"{topic}{index}") for index in range(PARTITIONS)]
    threads = ThreadPoolExecutor(THREADS_MAX)
    number = 0
    while not Path(stop_file).exists():
        number += 1
        index = number % PARTITIONS
        outcome = threads.submit(transact, producers[index], group, topic, number)
        try:
            print(outcome.result(ABANDON_AFTER_S), number, flush=True)
        except (KafkaException, TimeoutError) as error:
            print("failed", number, repr(error), flush=True)
            producers[index] = new_producer(bootstrap, f"{topic}{index}")
        time.sleep(PAUSE_S)

    # A normal exit would wait for the abandoned threads.
    os._exit(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
