"""Starts, observes and stops the nodes of one broker implementation on loopback."""

import contextlib
import os
import re
import shutil
import signal
import socket
import struct
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import secure

from . import PROJECT, BenchError, tools
from .conditions import Proxy, SyncDelay
from .processes import ProcessGroup

CLUSTER_ID = "AAAAAAAAQACAAAAAAAAAAQ"
# The offsets of a node's ports from the cluster's base port plus the node id.
SCRAM_PORT, TLS_PORT, PROXIED_PORT, PROXY_PORT, CONTROLLER_PORT = 10, 20, 30, 40, 50
PORT_OFFSETS = (0, SCRAM_PORT, TLS_PORT, PROXIED_PORT, PROXY_PORT, CONTROLLER_PORT)
PROTOCOLS = "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PROXIED:PLAINTEXT,TLS:SSL,SCRAM:SASL_SSL"
SCRAM_MECHANISM, SCRAM_MODULE = "SCRAM-SHA-512", "org.apache.kafka.common.security.scram.ScramLoginModule"
API_VERSIONS = struct.pack(">ihhih", 10, 18, 0, 1, -1)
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
    """`name` is `milena`, `kafka`, or `before` with another build of Milena as `binary`."""

    name: str
    binary: str = ""

    @property
    def is_kafka(self) -> bool:
        return self.name == "kafka"


@dataclass(frozen=True)
class Setup:
    """The configuration of a cluster. Consecutive rows with equal setups share running brokers."""

    nodes: int = 1
    inter_broker_tls: bool = False
    # If true, the nodes have a further listener with TLS and SCRAM.
    scram: bool = False
    # If false, the JVM gets only the flags and the 1 GiB heap of Kafka's start scripts.
    production_jvm: bool = True
    # Further lines of the properties file. `{root}` stands for the cluster's directory.
    properties: str = ""
    # Further environment variables of the nodes.
    variables: tuple[tuple[str, str], ...] = ()
    # The release of Apache Kafka, unless the command line names one.
    kafka: str = "4.4.0"
    # If true, Apache Kafka cannot run with this setup, and only Milena is measured.
    milena_only: bool = False
    # If true, the nodes are Milena's also on Apache Kafka's side, because the rows compare a client of each project.
    milena_nodes: bool = False
    # If true, `Cluster.sync_delay` applies to the nodes.
    delays_syncs: bool = False
    # If true, the nodes replicate over a further listener, which they advertise with the address of `Cluster.proxy`.
    proxied: bool = False
    # Provides what a cluster depends on while it runs, in the given empty directory, and yields further properties.
    service: Callable[[Path], contextlib.AbstractContextManager[str]] | None = None


def heap_gib(nodes: int) -> int:
    """The recommended heap, reduced so that all heaps together take at most a third of the memory."""
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    return max(1, min(PRODUCTION_HEAP_GIB, memory // (3 * nodes) >> 30))


def kafka_classpath(release: str) -> list[str]:
    """The JVM's arguments for the jars of a release of Apache Kafka, and for their logging."""
    classpath = tools.run([tools.APACHE_KAFKA, release, "classpath"], 900).strip()
    return [f"-Dlog4j2.configurationFile={Path(classpath).parents[1]}/log4j2.properties", "-cp", classpath]


def free_base_port(nodes: int, taken: set[int]) -> int:
    for base in range(21000, 32000, 100):
        ports = [base + offset + node for offset in PORT_OFFSETS for node in range(1, nodes + 1)]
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


def _shortest_round_trip_ms(port: int) -> float:
    times = []
    with socket.create_connection(("127.0.0.1", port), 30) as connection:
        for _ in range(3):
            begun = time.monotonic()
            connection.sendall(API_VERSIONS)
            connection.recv(int.from_bytes(connection.recv(4, socket.MSG_WAITALL)), socket.MSG_WAITALL)
            times.append(time.monotonic() - begun)
    return min(times) * 1000


class Cluster(ProcessGroup):
    """Combined broker and controller nodes with ids from 1. With `pem`, they also have a TLS listener."""

    def __init__(
        self, broker: Broker, setup: Setup, base_port: int, root: Path, pem: str = "", cluster_id: str = CLUSTER_ID
    ) -> None:
        super().__init__()
        self.broker, self.setup, self.base_port, self.root, self.pem = broker, setup, base_port, root, pem
        self.nodes = range(1, setup.nodes + 1)
        self.sync_delay = SyncDelay(root / "sync-delay")
        # What runs beside the nodes until `close`.
        self.resources = contextlib.ExitStack()
        self._runs_kafka = broker.is_kafka and not setup.milena_nodes
        self._environment = self.sync_delay.environment if setup.delays_syncs else dict(os.environ)
        self._environment.update(setup.variables)
        if broker.name == "before":
            self._environment["MILENA_BIN"] = broker.binary
        root.mkdir(parents=True)
        self._server = self._server_command()
        for node in self.nodes:
            self._format(node, cluster_id)
        if setup.proxied:
            routes = {self.address(node, PROXY_PORT): self.address(node, PROXIED_PORT) for node in self.nodes}
            self.proxy = Proxy(routes)
            self.resources.callback(self.proxy.close)

    def _listeners(self, node: int, proxied_offset: int) -> str:
        offsets = {"PLAINTEXT": 0, "CONTROLLER": CONTROLLER_PORT}
        if self.pem:
            offsets["TLS"] = TLS_PORT
        if self.setup.scram:
            offsets["SCRAM"] = SCRAM_PORT
        if self.setup.proxied:
            offsets["PROXIED"] = proxied_offset
        return ",".join(f"{name}://{self.address(node, offset)}" for name, offset in offsets.items())

    def _properties(self, node: int) -> str:
        replicas = self.setup.nodes
        voters = ",".join(f"{voter}@{self.address(voter, CONTROLLER_PORT)}" for voter in self.nodes)
        settings = {
            "process.roles": "broker,controller",
            "node.id": node,
            "controller.quorum.voters": voters,
            "listeners": self._listeners(node, PROXIED_PORT),
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": PROTOCOLS,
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
        if self.setup.proxied:
            settings["advertised.listeners"] = self._listeners(node, PROXY_PORT)
            settings["inter.broker.listener.name"] = "PROXIED"
        if self.setup.inter_broker_tls:
            settings["listener.name.tls.ssl.truststore.type"] = "PEM"
            settings["listener.name.tls.ssl.truststore.location"] = Path(self.pem).with_name("certificate.pem")
        if self.setup.scram:
            settings["listener.name.scram.sasl.enabled.mechanisms"] = SCRAM_MECHANISM
            settings[f"listener.name.scram.{SCRAM_MECHANISM.lower()}.sasl.jaas.config"] = f"{SCRAM_MODULE} required;"
        text = "".join(f"{key}={value}\n" for key, value in settings.items())
        text += secure.listener(self.pem) if self.pem else ""
        text += secure.listener(self.pem, "scram") if self.setup.scram else ""
        return text + self.setup.properties.replace("{root}", str(self.root))

    def _format(self, node: int, cluster_id: str) -> None:
        path = self.root / f"{node}.properties"
        path.write_text(self._properties(node))
        if self._runs_kafka:
            tools.run([tools.APACHE_KAFKA, self.setup.kafka, "format", path, cluster_id])
        else:
            command = [f"{PROJECT}/bin/kafka-storage.sh", "format", "-t", cluster_id, "-c", str(path)]
            subprocess.run(command, check=True, stdout=subprocess.DEVNULL, env=self._environment)
        shutil.copytree(self.data(node), self.root / f"formatted{node}")

    def _server_command(self) -> list[str]:
        if not self._runs_kafka:
            return [f"{PROJECT}/bin/kafka-server-start.sh"]
        is_tuned = self.setup.production_jvm
        heap = heap_gib(self.setup.nodes) if is_tuned else 1
        flags = [f"-Xms{heap}g", f"-Xmx{heap}g", *JVM_FLAGS, *(PRODUCTION_JVM_FLAGS if is_tuned else [])]
        return ["java", *flags, *kafka_classpath(self.setup.kafka), "kafka.Kafka"]

    def address(self, node: int, offset: int = 0) -> str:
        return f"127.0.0.1:{self.base_port + offset + node}"

    def bootstrap(self, offset: int = 0) -> str:
        return ",".join(self.address(node, offset) for node in self.nodes)

    def data(self, node: int) -> Path:
        return self.root / f"data{node}"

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

    def close(self) -> None:
        self.stop(signal.SIGKILL)
        self.resources.close()

    @contextlib.contextmanager
    def delayed_network(self, round_trip_ms: float) -> Iterator[None]:
        """Adds this time to each round trip through the proxy."""
        with self.proxy.delaying(round_trip_ms):
            if _shortest_round_trip_ms(self.base_port + PROXY_PORT + 1) < round_trip_ms:
                raise BenchError(f"the proxy does not add {round_trip_ms} ms")
            yield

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

    def offsets(self, topic: str, timestamp: int = -1) -> dict[int, int]:
        """The offset of each partition for a timestamp of ListOffsets. By default, it is the high watermark."""
        listed = self.tool("kafka-get-offsets", "--topic", topic, "--time", timestamp)
        return {int(index): int(offset) for index, offset in re.findall(r":(\d+):(\d+)", listed)}

    def is_in_sync(self, topic: str, node: int = 0) -> bool:
        """Whether every node is in the ISR of every partition."""
        try:
            described = self.tool("kafka-topics", "--describe", "--topic", topic, node=node)
        except BenchError:
            return False
        isrs = re.findall(r"Isr: ([\d,]*)", described)
        return bool(isrs) and all(len(isr.split(",")) == len(self.nodes) for isr in isrs)
