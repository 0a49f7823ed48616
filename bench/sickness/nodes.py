"""Three nodes, each with a network namespace and a loop-mounted disk. The network has no route to any other."""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Self

from harness import tools
from harness.cluster import CLUSTER_ID, JVM_FLAGS, kafka_classpath

NODES = (1, 2, 3)
TOPICS = ("probe", "librdkafka", "java")
ASSIGNMENT = "1:2:3,2:3:1,3:1:2,1:3:2,2:1:3,3:2:1"
PARTITIONS = 6
BROKER_PORT, CONTROLLER_PORT = 9092, 9093
# The release of Java's producer.
CLIENT_RELEASE = "4.4.0"
_IS_INSIDE = "MILENA_BENCH_NAMESPACES"


def host(node: int) -> str:
    return f"10.99.0.{node}"


SERVERS = ",".join(f"{host(node)}:{BROKER_PORT}" for node in NODES)


def shell(command: str) -> str:
    return tools.run(["sh", "-ec", command])


def create_network(kafka: str | None, needs_java: bool) -> None:
    """Restarts this program in network and mount namespaces of its own, and connects one for each node."""
    if _IS_INSIDE not in os.environ:
        # Downloads are not possible later.
        for release in filter(None, (kafka, CLIENT_RELEASE if needs_java else None)):
            kafka_classpath(release)
        command = ["unshare", "--net", "--mount", sys.executable, "-B", *sys.argv]
        os.execvpe("unshare", command, {**os.environ, _IS_INSIDE: "1"})
    shell("mkdir -p /run/netns; mount -t tmpfs none /run/netns; ip link set lo up")
    shell(f"ip link add name br0 up type bridge; ip addr add {host(9)}/24 dev br0")
    for node in NODES:
        shell(f"ip netns add n{node}; ip link add v{node} up master br0 type veth peer name eth0 netns n{node}")
        shell(f"ip -n n{node} addr add {host(node)}/24 dev eth0; ip -n n{node} link set eth0 up; ip -n n{node} link set lo up")


def tool(name: str, *arguments: object) -> str:
    return tools.run([tools.milena(), name, "--bootstrap-server", SERVERS, *arguments])


class Nodes:
    """With `shares_disk`, the metadata log is on the disk that can fall sick."""

    def __init__(self, kafka: str | None, shares_disk: bool, properties: Sequence[str], keeps_logs: bool) -> None:
        self.root = Path(tempfile.mkdtemp(prefix="sick-"))
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self._shares_disk, self._properties, self._keeps_logs = shares_disk, properties, keeps_logs
        self._server = [tools.milena(), "kafka-server-start"]
        if kafka:
            self._server = ["java", "-Xmx1g", *JVM_FLAGS, *kafka_classpath(kafka), "kafka.Kafka"]

    def __enter__(self) -> Self:
        try:
            for node in NODES:
                self._format(node)
            for node in NODES:
                self.launch(node)
            tools.wait_until("all brokers serve", self._all_serve, pause_s=0.5)
            for topic in TOPICS:
                tool("kafka-topics", "--create", "--topic", topic, "--replica-assignment", ASSIGNMENT)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()
        for node in NODES:
            if self.disk(node).is_mount():
                shell(f"umount --lazy {self.disk(node)}")
            (self.root / f"image{node}").unlink(missing_ok=True)
        if self._keeps_logs:
            print(f"    The nodes' logs are in {self.root}.", file=sys.stderr)
        else:
            shutil.rmtree(self.root)

    def disk(self, node: int) -> Path:
        return self.root / f"disk{node}"

    def _format(self, node: int) -> None:
        disk, image = self.disk(node), self.root / f"image{node}"
        shell(f"mkdir {disk}; truncate -s 4G {image}; mkfs.ext4 -q -m 0 {image}; mount -o loop {image} {disk}")
        settings = {
            "process.roles": "broker,controller",
            "node.id": node,
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": ",".join(f"{voter}@{host(voter)}:{CONTROLLER_PORT}" for voter in NODES),
            "listeners": f"PLAINTEXT://{host(node)}:{BROKER_PORT},CONTROLLER://{host(node)}:{CONTROLLER_PORT}",
            "min.insync.replicas": 2,
            "offsets.topic.num.partitions": 3,
            "log.dirs": disk / "data",
            "metadata.log.dir": disk / "data" if self._shares_disk else self.root / f"metadata{node}",
            # A saturating load must not fill the disk.
            "log.retention.check.interval.ms": 1000,
            "log.initial.task.delay.ms": 0,
        }
        path = self.root / f"{node}.properties"
        path.write_text("\n".join([*(f"{key}={value}" for key, value in settings.items()), *self._properties]))
        tools.run([tools.milena(), "kafka-storage", "format", "-t", CLUSTER_ID, "-c", path])

    def launch(self, node: int) -> None:
        command = ["nsenter", f"--net=/run/netns/n{node}", *self._server, str(self.root / f"{node}.properties")]
        with open(self.root / f"{node}.log", "a") as log:
            self.processes[node] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def _all_serve(self) -> bool:
        command = [tools.milena(), "kafka-cluster", "list-endpoints", "--bootstrap-server", SERVERS]
        listed = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False).stdout
        return listed.count(str(BROKER_PORT)) == len(NODES)

    def active_controller(self) -> int:
        return int(re.findall(r"LeaderId:\s+(\d+)", tool("kafka-metadata-quorum", "describe", "--status"))[0])

    def demotions(self) -> list[str]:
        """The demotions in the controllers' logs."""
        logs = "".join((self.root / f"{node}.log").read_text() for node in NODES)
        return [f"{broker}: {evidence}" for broker, evidence in re.findall(r"broker (\d+) is demoted: (.*)", logs)]
