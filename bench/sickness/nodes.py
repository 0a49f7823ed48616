"""Three nodes, each with a network namespace and a loop-mounted disk. The network has no route to any other."""

import re
import shutil
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Self

from harness import tools
from harness.cluster import JVM_FLAGS
from launcher import (
    KAFKA_RELEASE,
    Cluster,
    apache_kafka,
    kafka_classpath,
    machines,
    milena,
)

NODES = (1, 2, 3)
TOPICS = ("probe", "librdkafka", "java")
ASSIGNMENT = "1:2:3,2:3:1,3:1:2,1:3:2,2:1:3,3:2:1"
PARTITIONS = 6
BROKER_PORT, CONTROLLER_PORT = 9092, 9093
SETTINGS: dict[str, object] = {
    "min.insync.replicas": 2,
    "offsets.topic.num.partitions": 3,
    # A saturating load must not fill the disk.
    "log.retention.check.interval.ms": 1000,
    "log.initial.task.delay.ms": 0,
}
host = machines.Network.host
SERVERS = ",".join(f"{host(node)}:{BROKER_PORT}" for node in NODES)


def shell(command: str) -> str:
    return tools.run(["sh", "-ec", command])


def create_network(kafka: str | None, needs_java: bool) -> None:
    """Restarts this program in namespaces of its own, and connects one for each node."""
    # Downloads are not possible later.
    for release in filter(None, (kafka, KAFKA_RELEASE if needs_java else None)):
        kafka_classpath(release)
    machines.isolate()
    network = machines.Network()
    for node in NODES:
        network.add(node)


def tool(name: str, *arguments: object) -> str:
    return tools.run([tools.milena(), name, "--bootstrap-server", SERVERS, *arguments])


class Nodes:
    """With `shares_disk`, the metadata log is on the disk that can fall sick."""

    def __init__(self, kafka: str | None, shares_disk: bool, properties: Sequence[str], keeps_logs: bool) -> None:
        self.root = Path(tempfile.mkdtemp(prefix="sick-"))
        self.disks: dict[int, machines.Disk] = {}
        self._shares_disk = shares_disk
        self._keeps_logs = keeps_logs
        settings = SETTINGS | {key: value for key, _, value in (line.partition("=") for line in properties)}
        self.cluster = Cluster(self.root, settings, apache_kafka(kafka, ["-Xmx1g", *JVM_FLAGS]) if kafka else milena())

    def __enter__(self) -> Self:
        try:
            for node in NODES:
                self._add(node)
            self.cluster.format_all()
            self.cluster.start()
            for topic in TOPICS:
                tool("kafka-topics", "--create", "--topic", topic, "--replica-assignment", ASSIGNMENT)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.cluster.stop()
        for disk in self.disks.values():
            disk.unmount()
            disk.image.unlink()
        if self._keeps_logs:
            print(f"    The nodes' logs are in {self.root}.", file=sys.stderr)
        else:
            shutil.rmtree(self.root)

    def _add(self, node: int) -> None:
        self.disks[node] = machines.Disk(self.root / f"disk{node}", size="4G")
        self.cluster.add(
            node,
            host=host(node),
            port=BROKER_PORT,
            controller_port=CONTROLLER_PORT,
            prefix=machines.Network.enter(node),
            log_dirs=[self.disks[node].root / "data"],
            metadata_dir=None if self._shares_disk else self.root / f"metadata{node}",
        )

    def demotions(self) -> list[str]:
        """The demotions in the controllers' logs."""
        logs = "".join(node.log.read_text() for node in self.cluster.nodes.values())
        return [f"{broker}: {evidence}" for broker, evidence in re.findall(r"broker (\d+) is demoted: (.*)", logs)]
