"""The producers of a flood. Each sends its records, and returns their number once its backlog is gone."""

import contextlib
import time
from collections.abc import Callable
from dataclasses import dataclass

from confluent_kafka import Consumer, Producer, TopicPartition
from launcher import (
    KAFKA_RELEASE,
    Cluster,
    LaunchError,
    kafka_classpath,
    run,
    spawn,
    wait_until,
)
from launcher.programs import SMALL_JVM, milena_binary

from .clients import Background
from .nodes import LimitedCluster

VALUE = b"v" * 20_000
PARTITIONS = 12
TIMEOUT_S = 400
BURST_S = 10
# Each of the three brokers leads one partition of this topic.
CONNECT_TOPIC = "connect"
CONNECT_ASSIGNMENT = ["1:2:3", "2:3:1", "3:1:2"]

Config = dict[str, object]


@dataclass(frozen=True)
class Load:
    cluster: LimitedCluster
    topic: str
    partitions: int
    records: int
    value: bytes
    # Caps the cluster.
    begin: Callable[[], None]


def require_delivery(error: object, _: object) -> None:
    if error:
        raise LaunchError(f"a record was not delivered: {error}")


class Producers:
    """librdkafka's, with room for a whole burst."""

    def __init__(self, cluster: Cluster, topic: str, count: int, config: Config, partitions: int = PARTITIONS) -> None:
        common = {"bootstrap.servers": cluster.bootstrap, "log_level": 0, "on_delivery": self._on_delivery}
        self.all = [Producer({**common, **config}) for _ in range(count)]
        self.topic = topic
        self.partitions = partitions
        self.sent = 0
        self.acknowledged = 0

    def _on_delivery(self, error: object, message: object) -> None:
        require_delivery(error, message)
        self.acknowledged += 1

    def connect(self) -> None:
        """Connects to all brokers while the links are idle.

        TCP sizes a connection's buffer by its first round trips. If those met the flood, the server that answers the
        first producers sooner would give the others smaller buffers, and so another load.
        """
        for producer in self.all:
            for partition in range(len(CONNECT_ASSIGNMENT)):
                producer.produce(CONNECT_TOPIC, b"x", partition=partition, on_delivery=require_delivery)
        self.flush()

    def send_up_to(self, total: float, value: bytes) -> None:
        while self.sent < total:
            turn, index = divmod(self.sent, len(self.all))
            self.all[index].produce(self.topic, value, partition=(turn + index) % self.partitions)
            self.sent += 1
        for producer in self.all:
            producer.poll(0)

    def flush(self) -> int:
        if any(producer.flush(TIMEOUT_S) for producer in self.all):
            raise LaunchError(f"the backlog of {self.topic} does not end")
        return self.acknowledged


def librdkafka(config: Config, count: int = 6, steady_mb: float = 2) -> Callable[[Load], int]:
    """A burst, and then a steady rate until less than three seconds of it are waiting."""

    def produce(load: Load) -> int:
        steady_rate = steady_mb * 1e6 / len(load.value)
        producers = Producers(load.cluster, load.topic, count, config, load.partitions)
        producers.connect()
        load.begin()
        began = time.monotonic()

        def is_drained() -> bool:
            elapsed = time.monotonic() - began
            due = load.records * min(1, elapsed / BURST_S) + steady_rate * max(0, elapsed - BURST_S)
            producers.send_up_to(due, load.value)
            return elapsed > BURST_S and producers.sent - producers.acknowledged <= 3 * steady_rate

        wait_until(f"the backlog of {load.topic} is gone", is_drained, TIMEOUT_S)
        return producers.flush()

    return produce


def beside_second_topic(load: Load) -> int:
    """One producer with a timeout of 6 s also sends a tiny record to another topic of the same leader every 20 ms."""
    second_topic = f"second-{load.topic}"
    load.cluster.create_topic(second_topic, ["1:2:3"])
    producers = Producers(load.cluster, load.topic, 1, {"request.timeout.ms": 6000}, load.partitions)
    load.begin()

    def is_drained() -> bool:
        producers.send_up_to(min(load.records, producers.sent + 100), load.value)
        producers.all[0].produce(second_topic, b"x", on_delivery=require_delivery)
        return producers.acknowledged == load.records

    wait_until(f"the backlog of {load.topic} is gone", is_drained, TIMEOUT_S, 0.02)
    return producers.flush()


def transactions(load: Load) -> int:
    """Six producers commit two transactions each."""

    def commit_twice(producers: Producers) -> None:
        for _ in range(2):
            producers.all[0].begin_transaction()
            producers.send_up_to(producers.sent + load.records // 12, load.value)
            producers.all[0].commit_transaction(TIMEOUT_S)

    each = [Producers(load.cluster, load.topic, 1, {"transactional.id": f"flood-{it}"}) for it in range(6)]
    for producers in each:
        producers.all[0].init_transactions(TIMEOUT_S)
    load.begin()
    with Background() as threads:
        for producers in each:
            threads.spawn(commit_twice, producers)
    return sum(producers.flush() for producers in each)


def commits(load: Load) -> int:
    """A consumer commits 100 times a second during the flood, without waiting. Its last commit must then succeed."""
    consumer = Consumer({"bootstrap.servers": load.cluster.bootstrap, "log_level": 0, "group.id": "flood"})
    offsets = [TopicPartition(load.topic, it, 0) for it in range(PARTITIONS)]
    consumer.committed(offsets, TIMEOUT_S)

    def commit_until_stopped(thread: Background) -> None:
        while not thread.is_stopping.wait(0.01):
            consumer.commit(offsets=offsets, asynchronous=True)

    with Background() as thread:
        thread.spawn(commit_until_stopped, thread)
        records = librdkafka({})(load)
    consumer.commit(offsets=offsets, asynchronous=False)
    return records


def java(load: Load) -> int:
    """Three producers with requests of 1 MB. Without idempotence, a retry would be stored twice."""
    command = ["java", *kafka_classpath(KAFKA_RELEASE), *SMALL_JVM, "org.apache.kafka.tools.ProducerPerformance"]
    payload = load.cluster.folder / "payload"
    payload.write_bytes(load.value)
    command += [f"--topic={load.topic}", f"--num-records={load.records // 3}", f"--payload-file={payload}"]
    command += ["--throughput=-1", f"--bootstrap-server={load.cluster.bootstrap}"]
    command += ["--command-property", "batch.size=250000", "enable.idempotence=false"]
    load.begin()
    processes = [spawn(command, load.cluster.folder / "java.log") for _ in range(3)]
    if any(process.wait(TIMEOUT_S) for process in processes):
        raise LaunchError("a Java producer has failed")
    return load.records // 3 * 3


def mirror(load: Load) -> int:
    """Apache Kafka cannot be the mirror's target, so it gets the same records from librdkafka."""
    cluster = load.cluster
    if not cluster.server.is_milena:
        return librdkafka({}, count=1, steady_mb=0)(load)
    with contextlib.ExitStack() as cleanup:
        source = cleanup.enter_context(Cluster(cluster.folder / "source", cluster_id="AAAAAAAAQACAAAAAAAAAAg"))
        source.add(1)
        source.format_all()
        source.start()
        source.tool("kafka-topics", "--create", "--topic", load.topic, "--partitions", PARTITIONS)
        producers = Producers(source, load.topic, 1, {})
        producers.send_up_to(load.records, load.value)
        producers.flush()
        expected = sorted(source.tool("kafka-get-offsets", "--topic", load.topic).split())
        load.begin()
        command = [milena_binary(), "mirror", "--from", source.bootstrap, "--to", cluster.bootstrap]
        cleanup.callback(spawn(command, cluster.folder / "mirror.log").kill)
        offsets = cluster.tool_command("kafka-get-offsets", "--topic", load.topic)
        wait_until("the mirror has no lag", lambda: sorted(run(offsets).split()) == expected, TIMEOUT_S, 0.5)
    return load.records
