"""Producers send more than three nodes can replicate or store, and then a load that fits."""

import os
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from struct import unpack

from launcher import LaunchError, wait_until

from .clients import Background
from .goals import THROUGHPUT, TIE, Figures, Goal
from .nodes import LimitedCluster
from .producers import (
    CONNECT_ASSIGNMENT,
    CONNECT_TOPIC,
    PARTITIONS,
    TIMEOUT_S,
    VALUE,
    Config,
    Load,
    Producers,
    beside_second_topic,
    commits,
    java,
    librdkafka,
    mirror,
    transactions,
)

BALANCED = ["1:2:3", "2:3:1", "3:1:2"] * (PARTITIONS // 3)
ONE_PARTITION = ("1:2:3",)
# What the manual recommends for a quick recovery from a sick broker.
SHORT_TIMEOUTS: Config = {
    "socket.timeout.ms": 5000,
    "request.timeout.ms": 5000,
    "topic.metadata.refresh.interval.ms": 5000,
}
# Each request has one record.
SMALL_IDEMPOTENT: Config = {"enable.idempotence": True, "batch.size": 16384}
# This value fills a default batch of Java's producer.
JAVA_BATCH = b"v" * 16_000
CONTROL_BATCH = 1 << 5


@dataclass(frozen=True)
class Scene:
    produce: Callable[[Load], int]
    burst_mb: int = 300
    # The MB/s of the nodes' disks. Without any, the links are capped.
    disks: dict[int, int] = field(default_factory=dict)
    assignment: tuple[str, ...] = tuple(BALANCED)
    # The MB/s that each node can send, and that it can receive from producers.
    links: tuple[int, int] = (4, 4)
    value: bytes = VALUE

    @property
    def sick_brokers(self) -> set[int]:
        return set(self.disks) if len(self.disks) == 1 else set()

    def check_replication_rate(self, megabytes_per_s: float) -> None:
        """Each leader sends its records to two followers, so a higher rate shows a fault of the measurement."""
        leaders = {replicas.split(":")[0] for replicas in self.assignment}
        sent_mb, _ = self.links
        ceiling = len(leaders) * sent_mb / 2
        if not self.disks and TIE * megabytes_per_s > ceiling:
            raise LaunchError(f"{megabytes_per_s:.3g} MB/s were measured, but the links permit only {ceiling:.3g}")


def hundred_idempotent(config: Config) -> Scene:
    return Scene(librdkafka(SMALL_IDEMPOTENT | config, count=100, steady_mb=1), burst_mb=200, value=JAVA_BATCH)


def hundred_on_one_partition(value: bytes) -> Scene:
    """The flood lasts longer than the 45 s after which a leader removes a follower that has not caught up."""
    produce = librdkafka(SMALL_IDEMPOTENT, count=100, steady_mb=0)
    return Scene(produce, burst_mb=100, assignment=ONE_PARTITION, value=value)


LINK_SCENES = {
    "flood": Scene(librdkafka({}), burst_mb=600),
    "flood-idempotent": Scene(librdkafka({"enable.idempotence": True})),
    "flood-transactions": Scene(transactions),
    "flood-commits": Scene(commits, burst_mb=200),
    "flood-java": Scene(java),
    "flood-mirror": Scene(mirror),
    "flood-100": Scene(librdkafka({}, count=100, steady_mb=1), burst_mb=400),
    "flood-100-idempotent": hundred_idempotent({}),
    "flood-100-short-timeouts": hundred_idempotent(SHORT_TIMEOUTS),
    "flood-100-one-partition": hundred_on_one_partition(JAVA_BATCH),
    "flood-100-one-partition-20k": hundred_on_one_partition(VALUE),
    "flood-one-partition": Scene(librdkafka({}, count=1, steady_mb=0), 240, assignment=ONE_PARTITION, links=(8, 8)),
    "flood-second-topic": Scene(beside_second_topic, 80, assignment=ONE_PARTITION, links=(8, 100)),
    "flood-short-timeouts": Scene(librdkafka({**SHORT_TIMEOUTS, "enable.idempotence": True}), burst_mb=200),
    "flood-acks-1": Scene(librdkafka({"acks": 1})),
}
# The last scene may leave its broker demoted.
DISK_SCENES = {
    "flood-disks": Scene(librdkafka({}), disks={1: 8, 2: 8, 3: 8}),
    "flood-followers": Scene(librdkafka({}, steady_mb=1), 200, {2: 4, 3: 4}, ("1:2:3",) * PARTITIONS),
    "flood-one-disk": Scene(librdkafka({}), disks={3: 8}),
}
GOALS = [
    THROUGHPUT,
    Goal("recovery", "time until all is replicated, s", lambda milena, kafka: TIE * milena <= kafka),
    Goal("duplicates", "duplicates", lambda milena, kafka: 0 <= milena <= max(0, kafka)),
    Goal("removed", "most healthy brokers missing from an ISR", lambda milena, kafka: milena <= kafka),
    Goal("deposed", "healthy brokers that lost a leadership", lambda milena, _: milena == 0),
]


def prepare_links(cluster: LimitedCluster) -> None:
    cluster.create(3)
    warm_up(cluster)


def prepare_disks(cluster: LimitedCluster) -> None:
    cluster.create(3, dirty_mib=[16] * 3)
    for volume in cluster.volumes.values():
        volume.configure("queue", nr_requests=8)
    warm_up(cluster)


def warm_up(cluster: LimitedCluster) -> None:
    cluster.create_topic(CONNECT_TOPIC, CONNECT_ASSIGNMENT)
    cluster.create_topic("warm-up", BALANCED)
    producers = Producers(cluster, "warm-up", 6, {"batch.num.messages": 1, "max.in.flight": 5})
    producers.send_up_to(10_000, VALUE)
    producers.flush()
    cluster.tool("kafka-topics", "--delete", "--topic", "warm-up")


class Observer(Background):
    """Caps the cluster, and watches the leaders and ISRs of a topic."""

    def __init__(self, cluster: LimitedCluster, topic: str, scene: Scene) -> None:
        super().__init__()
        self.cluster = cluster
        self.topic = topic
        self.scene = scene
        self.began = 0.0
        self.removed_counts: list[int] = []
        self.deposed: set[int] = set()

    def begin(self) -> None:
        if not self.scene.disks:
            self.cluster.cap_links(*self.scene.links)
        for node_id, megabytes in self.scene.disks.items():
            self.cluster.volumes[node_id].cap(megabytes, 300)
        self.spawn(self._watch)

    def _has_begun(self) -> bool:
        # The time is taken first, because listing a directory can block while the flood is already running.
        self.began = time.monotonic()
        return self.cluster.stored_bytes(self.topic, 1) > 0

    def _watch(self) -> None:
        # The time that a producer needs to start does not count.
        wait_until("the flood begins", self._has_begun)
        sick = self.scene.sick_brokers
        while not self.is_stopping.wait(0.5):
            for partition in self.cluster.partitions(self.topic):
                self.removed_counts.append(len(set(partition.replicas) - set(partition.isr) - sick))
                self.deposed |= {partition.replicas[0]} - {partition.leader} - sick

    def is_replicated(self) -> bool:
        return len({self.cluster.stored_bytes(self.topic, it) for it in self.cluster.nodes}) == 1


def count_records(cluster: LimitedCluster, topic: str) -> int:
    """Offsets would also count the markers of transactions."""
    total = 0
    for path in cluster.segments(topic, 1):
        with path.open("rb") as file:
            position = 0
            while header := os.pread(file.fileno(), 61, position):
                length, attributes, count = unpack(">8xi9xh34xi", header)
                total += 0 if attributes & CONTROL_BATCH else count
                position += 12 + length
    return total


def measure(cluster: LimitedCluster, topic: str) -> Figures:
    scene = (LINK_SCENES | DISK_SCENES)[topic]
    cluster.create_topic(topic, list(scene.assignment))
    with Observer(cluster, topic, scene) as observer:
        burst = scene.burst_mb * 10**6 // len(scene.value)
        records = scene.produce(Load(cluster, topic, len(scene.assignment), burst, scene.value, observer.begin))
        megabytes = records * len(scene.value) / 1e6
        rate = megabytes / (time.monotonic() - observer.began)
        wait_until(f"{topic} is replicated", observer.is_replicated, TIMEOUT_S, 0.2)
        recovery = time.monotonic() - observer.began
    cluster.remove_caps()
    scene.check_replication_rate(megabytes / recovery)
    if not observer.removed_counts:
        raise LaunchError(f"the ISRs of {topic} could not be observed")
    duplicates = count_records(cluster, topic) - records
    cluster.tool("kafka-topics", "--delete", "--topic", topic)
    return {
        "rate": rate,
        "recovery": recovery,
        "duplicates": duplicates,
        "removed": max(observer.removed_counts),
        "deposed": len(observer.deposed),
    }
