"""A cluster under a stepped clock, with its clients."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

from clocks import Clock
from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, NewTopic
from launcher import CLUSTER_ID, Cluster, replication_settings

TIMEOUT_S = 60
# A step does not move the monotonic clock, so periodic work has to be frequent.
SETTINGS = {
    "log.retention.check.interval.ms": 200,
    "log.initial.task.delay.ms": 200,
    "log.segment.delete.delay.ms": 200,
    "log.cleaner.backoff.ms": 500,
    "offsets.retention.check.interval.ms": 500,
    "producer.id.expiration.check.interval.ms": 500,
    "transaction.remove.expired.transaction.cleanup.interval.ms": 500,
    "remote.log.manager.task.interval.ms": 100,
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "rlmm.config.remote.log.metadata.topic.num.partitions": 1,
}
TIERED = {"remote.storage.enable": "true"}
COMPACTED = {"cleanup.policy": "compact"}


class Failure(Exception):
    """A scene has found a wrong result."""


def require(holds: object, message: str) -> None:
    if not holds:
        raise Failure(message)


def file_sizes(folder: Path, pattern: str) -> list[int]:
    for _ in range(100):
        # The nodes delete files meanwhile.
        with suppress(FileNotFoundError):
            return [path.stat().st_size for path in folder.glob(pattern) if path.is_file()]
    raise Failure(f"{folder} cannot be listed")


def _require_delivery(error: KafkaError | None, _: Message) -> None:
    if error:
        raise KafkaException(error)


class Site:
    def __init__(self, cluster: Cluster, clock: Clock) -> None:
        self.cluster = cluster
        self.clock = clock
        self.config = {"bootstrap.servers": cluster.bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 300}
        self.admin = AdminClient(self.config)
        self.producer = Producer({**self.config, "enable.idempotence": True})

    def create(self, topic: str, config: Mapping[str, str]) -> None:
        request = NewTopic(topic, 1, replica_assignment=[list(self.cluster.nodes)], config=dict(config))
        self.admin.create_topics([request])[topic].result()
        self.producer.list_topics(topic, TIMEOUT_S)

    def write(self, topics: list[str], key: bytes, value: bytes | None, producer: Producer | None = None) -> None:
        producer = self.producer if producer is None else producer
        for topic in topics:
            producer.produce(topic, value, key, 0, timestamp=self.clock.now_ms(), on_delivery=_require_delivery)
        require(producer.flush(TIMEOUT_S) == 0, f"a write to {topics} has timed out")

    def transact(self, name: str, topics: list[str], key: bytes, value: bytes | None, commits: bool) -> None:
        producer = Producer({**self.config, "transactional.id": name})
        for topic in topics:
            producer.list_topics(topic, TIMEOUT_S)
        producer.init_transactions(TIMEOUT_S)
        producer.begin_transaction()
        self.write(topics, key, value, producer)
        (producer.commit_transaction if commits else producer.abort_transaction)(TIMEOUT_S)

    @contextmanager
    def consumer(self, group: str) -> Iterator[Consumer]:
        options = {"enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 10}
        consumer = Consumer({**self.config, **options, "group.id": group, "auto.offset.reset": "earliest"})
        try:
            yield consumer
        finally:
            consumer.close()

    def read(self, topic: str) -> list[tuple[bytes, bytes | None]]:
        """The keys and values of the committed records."""
        records = []
        with self.consumer("reader") as consumer:
            consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
            while (message := consumer.poll(TIMEOUT_S)) is not None and not message.error():
                records.append((message.key(), message.value()))
        is_complete = message is not None and message.error().code() == KafkaError._PARTITION_EOF
        require(is_complete, f"{topic} cannot be read to its end")
        return records

    def table(self, topic: str) -> dict[bytes, bytes]:
        return {key: value for key, value in dict(self.read(topic)).items() if value}

    def commit(self, group: str, topic: str, offset: int) -> None:
        with self.consumer(group) as consumer:
            # This waits for the coordinator.
            consumer.committed([TopicPartition(topic, 0)], TIMEOUT_S)
            consumer.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)

    def committed(self, group: str, topic: str) -> int:
        with self.consumer(group) as consumer:
            return consumer.committed([TopicPartition(topic, 0)], TIMEOUT_S)[0].offset


@contextmanager
def start(
    folder: Path, clock: Clock, nodes: int, settings: Mapping[str, object], cluster_id: str = CLUSTER_ID
) -> Iterator[Site]:
    all_settings = {**SETTINGS, **replication_settings(nodes), **settings}
    with Cluster(folder, all_settings, cluster_id=cluster_id, has_dynamic_quorum=True) as cluster:
        for node_id in range(1, nodes + 1):
            cluster.add(node_id, prefix=clock.prefix)
        cluster.format_all()
        cluster.start()
        yield Site(cluster, clock)
