"""A second replica is added to 600 MB of old records. Both disks have 25 MB/s."""

import json
import time

from launcher import wait_until

from .clients import LaggingConsumers, fill
from .goals import READS, THROUGHPUT, Figures
from .nodes import LimitedCluster

TOPIC, OTHER_TOPIC, PARTITIONS = "old", "other", 48
MEASURED_S = 25
# The numbers of consumers of the other topic.
SCENES = {"rebuild": 0, "rebuild-busy": 24}
GOALS = [THROUGHPUT, READS]


def prepare(cluster: LimitedCluster) -> None:
    cluster.create(3, dirty_mib=[64, 32])
    for topic in (TOPIC, OTHER_TOPIC):
        cluster.create_topic(topic, ["1"] * PARTITIONS)
        fill(cluster.nodes[1], topic, PARTITIONS, 600)
    assign(cluster, [1, 2])


def assign(cluster: LimitedCluster, replicas: list[int]) -> None:
    partitions = [{"topic": TOPIC, "partition": it, "replicas": replicas} for it in range(PARTITIONS)]
    plan = cluster.folder / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": partitions}))
    cluster.tool("kafka-reassign-partitions", "--execute", "--additional", "--reassignment-json-file", plan)


def measure(cluster: LimitedCluster, scene: str) -> Figures:
    # Apache Kafka keeps the second replica if its unfinished reassignment is replaced.
    wait_until("the last copy ends", lambda: all(2 in it.isr for it in cluster.partitions(TOPIC)), pause_s=0.5)
    assign(cluster, [1])
    wait_until("the replica is deleted", lambda: not any(cluster.nodes[2].data.glob(f"{TOPIC}-*")), pause_s=0.5)
    for volume in cluster.volumes.values():
        volume.evict("data/o*/*")
        volume.cap(25, 600)
    assign(cluster, [1, 2])
    wait_until("the copy begins", lambda: cluster.stored_bytes(TOPIC, 2))
    earlier_bytes = cluster.stored_bytes(TOPIC, 2)
    earlier_reads = cluster.volumes[1].reads()
    with LaggingConsumers(cluster.nodes[1], OTHER_TOPIC, PARTITIONS, SCENES[scene]) as lagging:
        time.sleep(MEASURED_S)
        reads = cluster.volumes[1].reads() - earlier_reads
        copied = cluster.stored_bytes(TOPIC, 2) - earlier_bytes
        sent = copied + sum(lagging.received_bytes)
        cluster.remove_caps()
    return {"rate": copied / 1e6 / MEASURED_S, "reads": reads / (sent / 1e6)}
