"""The clients of the row `typical`: librdkafka's producers and consumers, and a lag exporter, all with TLS.

They run on threads of the harness until their cluster is closed. Only that row imports this module, because it needs
the package confluent-kafka.
"""

import contextlib
import itertools
import threading
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from confluent_kafka import (
    Consumer,
    ConsumerGroupTopicPartitions,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, OffsetSpec

from . import BenchError, tools
from .cluster import TLS_PORT, Cluster

PRODUCERS = 4
VALUE = bytes(200)
TIMEOUT_S = 120
CLOSE_TIMEOUT_S = 3
POLL_S = 0.5


@contextlib.contextmanager
def _failing_the_row() -> Iterator[None]:
    try:
        yield
    except (KafkaException, BufferError) as error:
        raise BenchError(f"librdkafka failed: {error}") from error


class Clients:
    def __init__(self, cluster: Cluster) -> None:
        self._settings: dict[str, Any] = {
            "bootstrap.servers": cluster.bootstrap(TLS_PORT),
            "security.protocol": "SSL",
            "ssl.ca.location": str(Path(cluster.pem).with_name("certificate.pem")),
        }
        self._producers = [Producer(self._settings) for _ in range(PRODUCERS)]
        self._admin = AdminClient(self._settings)
        self._consumers: list[threading.Thread] = []
        self._is_closing = threading.Event()
        self._record_numbers = itertools.count()
        # The keys of the records that were sent, and that no consumer has received yet.
        self._pending: set[bytes | None] = set()

    def add_group(self, group: str, topics: list[str]) -> None:
        """Starts a group with one consumer. No other group may read its topics."""
        consumer = Consumer({**self._settings, "group.id": group, "auto.offset.reset": "earliest"})
        consumer.subscribe(topics)
        thread = threading.Thread(target=self._consume, args=(consumer,), daemon=True)
        thread.start()
        self._consumers.append(thread)

    def _consume(self, consumer: Consumer) -> None:
        while not self._is_closing.is_set():
            message = consumer.poll(POLL_S)
            if message is not None and not message.error():
                self._pending.discard(message.key())
        consumer.close()

    @_failing_the_row()
    def send(self, topics: Sequence[str], rate: int, seconds: float) -> None:
        """Sends keyed records at even intervals, and waits until all are consumed. Each topic has one producer."""
        begun = time.monotonic()
        for index in range(max(1, round(rate * seconds))):
            key = b"%d" % next(self._record_numbers)
            self._pending.add(key)

            topic_index = index % len(topics)
            producer = self._producers[topic_index % PRODUCERS]
            producer.produce(topics[topic_index], VALUE, key)
            producer.poll(0)
            time.sleep(max(0, begun + (index + 1) / rate - time.monotonic()))

        tools.wait_until("the consumers have received all records", lambda: not self._pending, TIMEOUT_S, 0.005)

    @_failing_the_row()
    def export_lag(self) -> int:
        """Sends the requests of a lag exporter, and returns the number of committed offsets."""
        admin = self._admin
        topics = admin.list_topics(timeout=TIMEOUT_S).topics
        partitions = [TopicPartition(name, index) for name, topic in topics.items() for index in topic.partitions]
        for end in (OffsetSpec.earliest(), OffsetSpec.latest()):
            _await_all(admin.list_offsets(dict.fromkeys(partitions, end)))

        groups = [group.group_id for group in admin.list_consumer_groups().result(TIMEOUT_S).valid]
        _await_all(admin.describe_consumer_groups(groups))

        committed = 0
        for group in groups:
            (offsets,) = _await_all(admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)]))
            committed += len(offsets.topic_partitions)
        return committed

    def disconnect(self) -> None:
        self._is_closing.set()
        for thread in self._consumers:
            thread.join(CLOSE_TIMEOUT_S)

        for producer in self._producers:
            producer.purge()
            producer.poll(0)
        # These clients disconnect when they are no longer referenced.
        del self._producers, self._admin


def _await_all(futures: dict[Any, Any]) -> list[Any]:
    return [future.result(TIMEOUT_S) for future in futures.values()]
