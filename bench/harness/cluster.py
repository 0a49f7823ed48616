"""Starts, observes and stops the nodes of one broker implementation on loopback."""

import os
import re
import shutil
import signal
import socket
import struct
import subprocess
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path

import secure

from . import PROJECT, BenchError, tools

CLUSTER_ID = "AAAAAAAAQACAAAAAAAAAAQ"
# The offsets of a node's ports from the cluster's base port plus the node id.
TLS_PORT, CONTROLLER_PORT = 20, 50
# The flags of Kafka's start scripts.
JVM_FLAGS = [
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-XX:MaxInlineLevel=15",
    "-Djava.awt.headless=true",
]
# The further flags that Kafka's operations guide recommends. AlwaysPreTouch is our addition: without it, the first use
# of each heap page would be charged to the load.
PRODUCTION_JVM_FLAGS = [
    "-XX:MetaspaceSize=96m",
    "-XX:G1HeapRegionSize=16M",
    "-XX:MinMetaspaceFreeRatio=50",
    "-XX:MaxMetaspaceFreeRatio=80",
    "-XX:+AlwaysPreTouch",
]
PRODUCTION_HEAP_GIB = 6


@dataclass(frozen=True)
class Broker:
    """`name` is `milena`, `kafka`, or `before` with another Milena binary as `build`."""

    name: str
    build: str = ""

    @property
    def is_kafka(self) -> bool:
        return self.name == "kafka"


@dataclass(frozen=True)
class Setup:
    """The configuration of a cluster. Consecutive rows with equal setups share running brokers."""

    nodes: int = 1
    inter_broker_tls: bool = False
    # If false, the JVM gets only the flags and the 1 GiB heap of Kafka's start scripts.
    production_jvm: bool = True
    # Further lines of the properties file. `{root}` stands for the cluster's directory.
    properties: str = ""
    # The release of Apache Kafka, unless the command line names one.
    kafka: str = "4.4.0"
    # If true, Apache Kafka cannot run with this setup, and only Milena is measured.
    milena_only: bool = False
    # Provides what a cluster depends on while it runs, in the given empty directory, and yields further properties.
    service: Callable[[Path], AbstractContextManager[str]] | None = None


def heap_gib(nodes: int) -> int:
    """The recommended heap, reduced so that all heaps together take at most a third of the memory."""
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    return max(1, min(PRODUCTION_HEAP_GIB, memory // (3 * nodes) >> 30))


def free_base_port(nodes: int, taken: set[int]) -> int:
    for base in range(21000, 32000, 100):
        ports = [base + offset + node for offset in (0, TLS_PORT, CONTROLLER_PORT) for node in range(1, nodes + 1)]
        if base not in taken and all(_is_free(port) for port in ports):
            return base
    raise BenchError("there are no free ports between 21000 and 32000")


def _is_free(port: int) -> bool:
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        return False
    return True


def _lists_brokers(port: int) -> bool:
    """Whether a Metadata response on this port has at least one broker."""
    request = struct.pack(">hhihi", 3, 1, 1, 0, 0)
    try:
        with socket.create_connection(("127.0.0.1", port), 5) as connection:
            connection.sendall(struct.pack(">i", len(request)) + request)
            return struct.unpack(">iii", connection.recv(12, socket.MSG_WAITALL))[2] > 0
    except (OSError, struct.error):
        return False


class Cluster:
    """Combined broker and controller nodes with ids from 1. With `pem`, they also have a TLS listener."""

    def __init__(self, broker: Broker, setup: Setup, base_port: int, root: Path, pem: str = "") -> None:
        self.broker, self.setup, self.base_port, self.root, self.pem = broker, setup, base_port, root, pem
        self.nodes = range(1, setup.nodes + 1)
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self._environment = {**os.environ, "MILENA_BIN": broker.build} if broker.name == "before" else None
        root.mkdir(parents=True)
        self._server = self._server_command()
        for node in self.nodes:
            self._format(node)

    def _properties(self, node: int) -> str:
        replicas = self.setup.nodes
        voters = ",".join(f"{voter}@{self.address(voter, CONTROLLER_PORT)}" for voter in self.nodes)
        listeners = f"PLAINTEXT://{self.address(node)},CONTROLLER://{self.address(node, CONTROLLER_PORT)}"
        settings = {
            "process.roles": "broker,controller",
            "node.id": node,
            "controller.quorum.voters": voters,
            "listeners": listeners + (f",TLS://{self.address(node, TLS_PORT)}" if self.pem else ""),
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,TLS:SSL",
            "inter.broker.listener.name": "TLS" if self.setup.inter_broker_tls else "PLAINTEXT",
            "log.dirs": self.data(node),
            "offsets.topic.replication.factor": replicas,
            "transaction.state.log.replication.factor": replicas,
            "transaction.state.log.min.isr": min(2, replicas),
            "share.coordinator.state.topic.replication.factor": replicas,
            "share.coordinator.state.topic.min.isr": min(2, replicas),
            "group.initial.rebalance.delay.ms": 0,
            # The files of deleted topics must be gone before the next round.
            "log.initial.task.delay.ms": 0,
            "log.segment.delete.delay.ms": 100,
        }
        if self.setup.inter_broker_tls:
            settings["listener.name.tls.ssl.truststore.type"] = "PEM"
            settings["listener.name.tls.ssl.truststore.location"] = Path(self.pem).with_name("certificate.pem")
        text = "".join(f"{key}={value}\n" for key, value in settings.items())
        text += secure.listener(self.pem) if self.pem else ""
        return text + self.setup.properties.replace("{root}", str(self.root))

    def _format(self, node: int) -> None:
        path = self.root / f"{node}.properties"
        path.write_text(self._properties(node))
        if self.broker.is_kafka:
            tools.run([tools.APACHE_KAFKA, self.setup.kafka, "format", path, CLUSTER_ID])
        else:
            command = [f"{PROJECT}/bin/kafka-storage.sh", "format", "-t", CLUSTER_ID, "-c", str(path)]
            subprocess.run(command, check=True, stdout=subprocess.DEVNULL, env=self._environment)
        shutil.copytree(self.data(node), self.root / f"formatted{node}")

    def _server_command(self) -> list[str]:
        if not self.broker.is_kafka:
            return [f"{PROJECT}/bin/kafka-server-start.sh"]
        classpath = tools.run([tools.APACHE_KAFKA, self.setup.kafka, "classpath"], 900).strip()
        logging = f"-Dlog4j2.configurationFile={Path(classpath).parents[1]}/log4j2.properties"
        is_tuned = self.setup.production_jvm
        heap = heap_gib(self.setup.nodes) if is_tuned else 1
        flags = [f"-Xms{heap}g", f"-Xmx{heap}g", *JVM_FLAGS, *(PRODUCTION_JVM_FLAGS if is_tuned else [])]
        return ["java", *flags, logging, "-cp", classpath, "kafka.Kafka"]

    def address(self, node: int, offset: int = 0) -> str:
        return f"127.0.0.1:{self.base_port + offset + node}"

    def bootstrap(self, offset: int = 0) -> str:
        return ",".join(self.address(node, offset) for node in self.nodes)

    def data(self, node: int) -> Path:
        return self.root / f"data{node}"

    @property
    def pids(self) -> list[int]:
        return [process.pid for process in self.processes.values()]

    def launch(self, node: int) -> None:
        with open(self.root / f"{node}.log", "a") as log:
            self.processes[node] = subprocess.Popen(
                [*self._server, str(self.root / f"{node}.properties")],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                start_new_session=True,
                env=self._environment,
            )

    def await_node(self, node: int) -> None:
        def responds() -> bool:
            if self.processes[node].poll() is not None:
                raise BenchError(f"node {node} of {self.broker.name} has exited; its log is in {self.root}")
            return _lists_brokers(self.base_port + node)

        tools.wait_until(f"node {node} of {self.broker.name} responds", responds, 300, 0.01)

    def start(self, *partitions: str) -> float:
        """Returns the seconds until a record is acknowledged and fetched on each `TOPIC:PARTITION`."""
        command = [str(tools.probe()), "ready", self.address(1), "300"]
        probes = [subprocess.Popen([*command, name], stdout=subprocess.PIPE) for name in partitions or ["ready:0"]]
        try:
            begun = time.time()
            for node in self.nodes:
                self.launch(node)
            for node in self.nodes:
                self.await_node(node)
            times = [probe.communicate()[0] for probe in probes]
        finally:
            for probe in probes:
                probe.kill()
                probe.wait()
        if not all(times):
            raise BenchError(f"{self.broker.name} accepted no record within 300 s; its logs are in {self.root}")
        return max(map(float, times)) - begun

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        for process in self.processes.values():
            process.send_signal(how)
        for process in self.processes.values():
            try:
                process.wait(300)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
        self.processes.clear()

    def erase(self) -> None:
        """Kills the nodes and returns their directories to the state after formatting."""
        self.stop(signal.SIGKILL)
        for node in self.nodes:
            shutil.rmtree(self.data(node))
            shutil.copytree(self.root / f"formatted{node}", self.data(node))

    def tool(self, name: str, *arguments: object, node: int = 0) -> str:
        """Runs one of Milena's tools, which start fast, against one node or all."""
        address = self.address(node) if node else self.bootstrap()
        return tools.run([PROJECT / "bin" / f"{name}.sh", "--bootstrap-server", address, *arguments], 120)

    def active_controller(self) -> int:
        status = self.tool("kafka-metadata-quorum", "describe", "--status")
        return int(re.findall(r"LeaderId:\s+(\d+)", status)[0])

    def leaders(self, topic: str) -> dict[int, int]:
        described = self.tool("kafka-topics", "--describe", "--topic", topic)
        return {int(index): int(leader) for index, leader in re.findall(r"Partition: (\d+)\s+Leader: (\d+)", described)}

    def is_in_sync(self, topic: str, node: int = 0) -> bool:
        """Whether every node is in the ISR of every partition."""
        try:
            described = self.tool("kafka-topics", "--describe", "--topic", topic, node=node)
        except BenchError:
            return False
        isrs = re.findall(r"Isr: ([\d,]*)", described)
        return bool(isrs) and all(len(isr.split(",")) == len(self.nodes) for isr in isrs)

    def cpu(self) -> float:
        """The CPU seconds of all nodes, in user and kernel mode."""
        # This is the clock id that clock_getcpuclockid(3) returns. Its resolution is finer than that of /proc.
        return sum(time.clock_gettime((~pid << 3) | 2) for pid in self.pids)

    def jit_cpu(self) -> float:
        """The CPU seconds of the JVMs' running compiler threads."""
        nanoseconds = 0
        for thread in (thread for pid in self.pids for thread in Path(f"/proc/{pid}/task").iterdir()):
            try:
                if "CompilerThre" in (thread / "comm").read_text():
                    nanoseconds += int((thread / "schedstat").read_text().split()[0])
            except OSError:
                continue  # The thread has exited.
        return nanoseconds / 1e9

    def _counter(self, file: str, name: str) -> int:
        texts = (Path(f"/proc/{pid}/{file}").read_text() for pid in self.pids)
        return sum(int(re.findall(rf"^{name}:\s+(\d+)", text, re.MULTILINE)[0]) for text in texts)

    def resident_mib(self) -> float:
        return self._counter("status", "VmRSS") / 1024

    def peak_mib(self) -> float:
        """The highest resident memory since `reset_peak`."""
        return self._counter("status", "VmHWM") / 1024

    def reset_peak(self) -> None:
        for pid in self.pids:
            Path(f"/proc/{pid}/clear_refs").write_text("5")

    def disk_read_bytes(self) -> int:
        return self._counter("io", "read_bytes")
