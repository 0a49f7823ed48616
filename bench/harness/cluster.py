"""The clusters that the benchmark measures: the setups, the JVM's tuning, and what the rows ask of a cluster."""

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
from typing import Protocol, cast

import launcher
import secure
from launcher import CLUSTER_ID, KAFKA_RELEASE

from . import PROJECT, BenchError, instructions, tools
from .conditions import Proxy, SyncDelay
from .processes import ProcessGroup

# The offsets of a node's ports from the cluster's base port plus the node id.
SCRAM_PORT, TLS_PORT, PROXIED_PORT, PROXY_PORT, CONTROLLER_PORT = 10, 20, 30, 40, 50
EXPORTER_PORT, METRICS_PORT = 60, 70
PORT_OFFSETS = (0, SCRAM_PORT, TLS_PORT, PROXIED_PORT, PROXY_PORT, CONTROLLER_PORT, EXPORTER_PORT, METRICS_PORT)
FIRST_CONTROLLER = 2001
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

    # With no nodes, the rounds start their own.
    nodes: int = 1
    # If positive, this many further nodes are the controllers. Each node then has a loopback address of its own instead
    # of ports of its own, so that there can be hundreds.
    controllers: int = 0
    inter_broker_tls: bool = False
    # If true, the nodes have a further listener with TLS and SCRAM.
    scram: bool = False
    # If false, the JVM gets only the flags and the 1 GiB heap of Kafka's start scripts.
    production_jvm: bool = True
    # Further lines of the properties file.
    properties: str = ""
    # Returns further lines for one node of a cluster.
    node_properties: Callable[[Cluster, int], str] | None = None
    # Returns the options that users would put into KAFKA_OPTS for one node.
    java_options: Callable[[Cluster, int], str] | None = None
    # Further environment variables of the nodes.
    variables: tuple[tuple[str, str], ...] = ()
    # The release of Apache Kafka, unless the command line names one.
    kafka: str = KAFKA_RELEASE
    # If true, Apache Kafka cannot run with this setup, and only Milena is measured.
    milena_only: bool = False
    # If true, the nodes are Milena's also on Apache Kafka's side, because the rows compare a client of each project.
    milena_nodes: bool = False
    # If true, `Cluster.sync_delay` applies to the nodes through its environment.
    delays_syncs: bool = False
    # If true, it applies through its prefix.
    traps_syncs: bool = False
    # If true, Milena's nodes run under Valgrind, for `instructions.count`.
    counts_instructions: bool = False
    # If true, the nodes replicate over a further listener, which they advertise with the address of `Cluster.proxy`.
    proxied: bool = False
    # Provides what a cluster depends on while it runs, in the given empty directory, and yields further properties.
    service: Callable[[Path], contextlib.AbstractContextManager[str]] | None = None


class Client(Protocol):
    """A client that keeps running between rounds."""

    def disconnect(self) -> None: ...


def heap_gib(nodes: int) -> int:
    """The recommended heap, reduced so that all heaps together take at most a third of the memory."""
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    return max(1, min(PRODUCTION_HEAP_GIB, memory // (3 * nodes) >> 30))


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


def _parse_properties(text: str) -> dict[str, object]:
    return {key: value for key, _, value in (line.partition("=") for line in text.splitlines()) if key}


def _shortest_round_trip_ms(endpoint: tuple[str, int]) -> float:
    times = []
    with socket.create_connection(endpoint, 30) as connection:
        for _ in range(3):
            begun = time.monotonic()
            connection.sendall(API_VERSIONS)
            connection.recv(int.from_bytes(connection.recv(4, socket.MSG_WAITALL)), socket.MSG_WAITALL)
            times.append(time.monotonic() - begun)
    return min(times) * 1000


class Cluster(ProcessGroup):
    """Brokers with ids from 1, which are also the controllers unless the setup has others. With `pem`, they also have
    a TLS listener."""

    def __init__(
        self, broker: Broker, setup: Setup, base_port: int, root: Path, pem: str = "", cluster_id: str = CLUSTER_ID
    ) -> None:
        super().__init__()
        self.broker, self.setup, self.base_port, self.root, self.pem = broker, setup, base_port, root, pem
        self.nodes = range(1, setup.nodes + 1)
        self.controllers = range(FIRST_CONTROLLER, FIRST_CONTROLLER + setup.controllers)
        self.sync_delay = SyncDelay(root / "sync-delay")
        # What runs beside the nodes until `close`.
        self.resources = contextlib.ExitStack()
        self._clients: dict[object, Client] = {}
        self._variables = {**(self.sync_delay.environment if setup.delays_syncs else {}), **dict(setup.variables)}
        if broker.name == "before":
            self._variables["MILENA_BIN"] = broker.binary
        root.mkdir(parents=True)
        self._cluster = launcher.Cluster(root, self._settings(), self._server(), cluster_id)
        for node in (*self.controllers, *self.nodes):
            self._add(node)
        for node in (*self.controllers, *self.nodes):
            self._format(node)
        if setup.proxied:
            routes = {self.address(node, PROXY_PORT): self.address(node, PROXIED_PORT) for node in self.nodes}
            self.proxy = Proxy(routes)
            self.resources.callback(self.proxy.close)

    def add_broker(self) -> int:
        """Formats a further broker of a cluster with separate controllers, and returns its id."""
        self.nodes = range(1, len(self.nodes) + 2)
        self._add(self.nodes[-1])
        self._format(self.nodes[-1])
        return self.nodes[-1]

    def _listener_offsets(self) -> dict[str, int]:
        """The further listeners of a broker."""
        offsets = {"TLS": TLS_PORT} if self.pem else {}
        if self.setup.scram:
            offsets["SCRAM"] = SCRAM_PORT
        if self.setup.proxied:
            offsets["PROXIED"] = PROXIED_PORT
        return offsets

    def _prefix(self) -> tuple[str, ...]:
        """There is usually none, because another program before the server would count towards the time of a start."""
        if self.setup.counts_instructions:
            return instructions.prefix(self.root)
        return self.sync_delay.prefix if self.setup.traps_syncs else ()

    def _add(self, node: int) -> None:
        host, port = self.endpoint(node)
        added = self._cluster.add(
            node,
            is_broker=node in self.nodes,
            is_controller=node in (self.controllers or self.nodes),
            host=host,
            port=port,
            controller_port=port + CONTROLLER_PORT,
            listeners={name: port + offset for name, offset in self._listener_offsets().items()},
            prefix=self._prefix(),
            variables=self._variables,
        )
        if self.setup.proxied and added.is_broker:
            offsets = {"PLAINTEXT": 0, **self._listener_offsets(), "PROXIED": PROXY_PORT}
            advertised = (f"{name}://{self.address(node, offset)}" for name, offset in offsets.items())
            added.settings["advertised.listeners"] = ",".join(advertised)
        if self.setup.node_properties:
            added.settings |= _parse_properties(self.setup.node_properties(self, node))
        if self.setup.java_options:
            # Apache Kafka is started without its script, which would pass KAFKA_OPTS to the JVM.
            variable = "KAFKA_OPTS" if added.server.is_milena else "JDK_JAVA_OPTIONS"
            added.variables = {**self._variables, variable: self.setup.java_options(self, node)}

    def _settings(self) -> dict[str, object]:
        settings = launcher.replication_settings(min(3, self.setup.nodes)) | {
            "listener.security.protocol.map": PROTOCOLS,
            "inter.broker.listener.name": "TLS" if self.setup.inter_broker_tls else "PLAINTEXT",
            "group.initial.rebalance.delay.ms": 0,
            # The files of deleted topics must be gone before the next round.
            "log.initial.task.delay.ms": 0,
            "log.segment.delete.delay.ms": 100,
        }
        if self.setup.proxied:
            settings["inter.broker.listener.name"] = "PROXIED"
        if self.setup.inter_broker_tls:
            settings["listener.name.tls.ssl.truststore.type"] = "PEM"
            settings["listener.name.tls.ssl.truststore.location"] = Path(self.pem).with_name("certificate.pem")
        if self.setup.scram:
            settings["listener.name.scram.sasl.enabled.mechanisms"] = SCRAM_MECHANISM
            settings[f"listener.name.scram.{SCRAM_MECHANISM.lower()}.sasl.jaas.config"] = f"{SCRAM_MODULE} required;"
        text = secure.listener(self.pem) if self.pem else ""
        text += secure.listener(self.pem, "scram") if self.setup.scram else ""
        return settings | _parse_properties(text + self.setup.properties)

    def _format(self, node: int) -> None:
        self._cluster.format(self._cluster.nodes[node])
        shutil.copytree(self.data(node), self.root / f"formatted{node}")

    def _server(self) -> launcher.Server:
        if self.broker.is_kafka and not self.setup.milena_nodes:
            is_tuned = self.setup.production_jvm
            heap = heap_gib(self.setup.nodes) if is_tuned else 1
            flags = [f"-Xms{heap}g", f"-Xmx{heap}g", *JVM_FLAGS, *(PRODUCTION_JVM_FLAGS if is_tuned else [])]
            return launcher.apache_kafka(self.setup.kafka, flags)
        milena = launcher.milena(self.broker.binary)
        if self.setup.counts_instructions:
            return milena
        # Users start Milena with the script, so its time is measured too.
        return launcher.Server((f"{PROJECT}/bin/kafka-server-start.sh",), milena.storage, is_milena=True)

    def endpoint(self, node: int, offset: int = 0) -> tuple[str, int]:
        if self.controllers:
            return f"127.1.{node // 250}.{node % 250 + 1}", self.base_port + offset + 1
        return "127.0.0.1", self.base_port + offset + node

    def address(self, node: int, offset: int = 0) -> str:
        host, port = self.endpoint(node, offset)
        return f"{host}:{port}"

    def bootstrap(self, offset: int = 0) -> str:
        return ",".join(self.address(node, offset) for node in self.nodes)

    def data(self, node: int) -> Path:
        return self._cluster.nodes[node].data

    def launch(self, node: int) -> None:
        self.processes[node] = self._cluster.nodes[node].launch()

    def await_node(self, node: int) -> None:
        def responds() -> bool:
            self._cluster.nodes[node].require_alive()
            return bool(self._cluster.nodes[node].brokers())

        tools.wait_until(f"node {node} of {self.broker.name} responds", responds, 300, 0.01)

    def start(self) -> float:
        """Returns the seconds until a record is acknowledged and fetched."""
        command = [str(tools.probe()), "ready", self.address(1), "300", "ready:0"]
        probe = subprocess.Popen(command, stdout=subprocess.PIPE)
        try:
            begun = time.time()
            for node in self.nodes:
                self.launch(node)
            for node in self.nodes:
                self.await_node(node)
            ready_at = probe.communicate()[0]
        finally:
            probe.kill()
            probe.wait()
        if not ready_at:
            raise BenchError(f"{self.broker.name} accepted no record within 300 s; its logs are in {self.root}")
        return float(ready_at) - begun

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        self._cluster.stop(how)
        self.processes.clear()

    def client[AnyClient: Client](self, kind: Callable[[Cluster], AnyClient]) -> AnyClient:
        """Returns the cluster's only client of this kind, which runs from its first use until `close`."""
        if kind not in self._clients:
            self._clients[kind] = kind(self)
        return cast(AnyClient, self._clients[kind])

    def close(self) -> None:
        try:
            for kind in list(self._clients):
                self._clients.pop(kind).disconnect()
        finally:
            self.stop(signal.SIGKILL)
            self.resources.close()

    @contextlib.contextmanager
    def delayed_network(self, round_trip_ms: float) -> Iterator[None]:
        """Adds this time to each round trip through the proxy."""
        with self.proxy.delaying(round_trip_ms):
            if _shortest_round_trip_ms(self.endpoint(1, PROXY_PORT)) < round_trip_ms:
                raise BenchError(f"the proxy does not add {round_trip_ms} ms")
            yield

    def erase(self) -> None:
        """Kills the nodes and returns their directories to the state after formatting."""
        self.stop(signal.SIGKILL)
        for node in (*self.controllers, *self.nodes):
            shutil.rmtree(self.data(node))
            shutil.copytree(self.root / f"formatted{node}", self.data(node))

    def tool(self, name: str, *arguments: object, node: int = 0) -> str:
        """Runs one of Milena's tools, which start fast, against one node or all."""
        address = self.address(node) if node else self.bootstrap()
        return tools.run([PROJECT / "bin" / f"{name}.sh", "--bootstrap-server", address, *arguments], 120)

    def metric(self, node: int, name: str) -> dict[str, float]:
        """The values of one of Milena's metrics by their labels. The setup must have `metrics.listener`."""
        return self._cluster.nodes[node].metric(name)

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
