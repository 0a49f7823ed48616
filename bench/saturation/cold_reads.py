"""Consumers read 1,100 MB of old records from a disk of 25 MB/s, beside the clients of a quiet topic."""

import time

from .clients import QUIET_TOPIC, LaggingConsumers, QuietClients, fill
from .goals import READS, THROUGHPUT, Figures, Goal
from .nodes import LimitedCluster

TOPIC, PARTITIONS = "old", 192
WARM_UP_S, MEASURED_S = 8, 20
# The numbers of consumers.
SCENES = {"cold-reads-1": 1, "cold-reads": 24, "cold-reads-96": 96}
GOALS = [
    THROUGHPUT,
    READS,
    Goal("starved", "consumers without a record", lambda milena, _: milena == 0),
    Goal("producer", "longest wait of the quiet producer, s", lambda milena, _: milena < 0.5),
    Goal("consumer", "longest wait for a fetch's timeout of 0.5 s", lambda milena, _: milena < 1),
]


def prepare(cluster: LimitedCluster) -> None:
    cluster.create(1, dirty_mib=[64])
    cluster.create_topic(TOPIC, ["1"] * PARTITIONS)
    cluster.create_topic(QUIET_TOPIC, ["1"])
    fill(cluster.nodes[1], TOPIC, PARTITIONS, 1100)
    with LaggingConsumers(cluster.nodes[1], TOPIC, PARTITIONS, 24):
        time.sleep(WARM_UP_S)


def measure(cluster: LimitedCluster, scene: str) -> Figures:
    volume = cluster.volumes[1]
    volume.evict(f"data/{TOPIC}-*/*")
    with QuietClients(cluster) as quiet:
        quiet.reset()
        volume.cap(25, 600)
        earlier_reads = volume.reads()
        with LaggingConsumers(cluster.nodes[1], TOPIC, PARTITIONS, SCENES[scene]) as lagging:
            time.sleep(MEASURED_S)
            received = list(lagging.received_bytes)
            reads = volume.reads() - earlier_reads
            cluster.remove_caps()
        quiet.await_delivery()
    return {
        "rate": sum(received) / 1e6 / MEASURED_S,
        "reads": reads / (sum(received) / 1e6),
        "starved": received.count(0),
        "producer": max(quiet.producer_waits),
        "consumer": max(quiet.consumer_waits),
    }
