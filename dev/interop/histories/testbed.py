"""The cluster of a run: nodes in network namespaces, on loop-mounted disks, and the repairs that an operator would do.

The caller's own namespace routes between the nodes and the clients, and runs the tools.
"""

import json
import signal
import threading
import time
from pathlib import Path

import settings
from launcher import (
    KAFKA_RELEASE,
    Cluster,
    LaunchError,
    Node,
    Server,
    apache_kafka,
    machines,
    milena,
    run,
)
from launcher.programs import SMALL_JVM
from options import Options

# The number of the clients' host. The nodes use their ids.
CLIENTS = 9
# A private tmpfs, for the disk images, the clocks, and the shared memory of libfaketime.
SCRATCH = Path("/dev/shm")
STOP_TIMEOUT_S = 120


class Disk(machines.Disk):
    def __init__(self, name: str) -> None:
        super().__init__(SCRATCH / name)
        self.data = self.root / "data"
        # Held by the fault that uses the disk.
        self.busy = threading.Lock()


class Machine:
    """A node with its disks and its clock."""

    def __init__(self, testbed: Testbed, node_id: int) -> None:
        options, network = testbed.options, testbed.network
        self.id = node_id
        self.disks = [Disk(f"disk{node_id}{letter}") for letter in "ab"[: options.disks]]
        self.clock = SCRATCH / f"clock{node_id}"
        # Held by the thread that stops or starts the process.
        self.busy = threading.Lock()
        self._testbed = testbed
        self.clock.write_text("+0\n")
        network.add(node_id)
        self.node: Node = testbed.cluster.add(
            node_id,
            server=_kafka_server() if node_id in options.kafka else milena(),
            is_controller=node_id <= options.voters,
            host=network.host(node_id),
            port=settings.BROKER_PORT,
            controller_port=settings.CONTROLLER_PORT,
            listeners={"SSL": settings.TLS_PORT} if options.tls else {},
            log_dirs=[disk.data for disk in self.disks],
            settings={"broker.rack": f"rack{node_id}"},
            prefix=network.enter(node_id) + (_with_clock(self.clock) if "clock" in options.faults else []),
            variables={"MILENA_MEMORY_BYTES": str(options.memory_bytes)} if options.memory_bytes else {},
        )

    def stop(self, how: signal.Signals, may_fail: bool = False) -> None:
        began = time.time()
        sent = how.name if self.node.is_running else None
        status = self.node.stop(how, STOP_TIMEOUT_S)
        self._testbed.log("exit", node=self.id, signal=sent, status=status, began=began, may_fail=may_fail)


def _kafka_server() -> Server:
    """Milena's tool formats the node, because a JVM would take seconds."""
    logging = Path(__file__).with_name("java") / "log4j2.properties"
    kafka = apache_kafka(KAFKA_RELEASE, (*SMALL_JVM, f"-Dlog4j2.configurationFile={logging}"))
    return Server(kafka.start, milena().storage, is_milena=False)


def _with_clock(clock: Path) -> list[str]:
    library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
    return [
        "env",
        f"LD_PRELOAD={library}",
        f"FAKETIME_TIMESTAMP_FILE={clock}",
        "FAKETIME_CACHE_DURATION=1",
        "FAKETIME_DONT_FAKE_MONOTONIC=1",
        "FAKETIME_FORCE_MONOTONIC_FIX=0",
        "NO_FAKE_STAT=1",
    ]


class Testbed:
    def __init__(self, options: Options, folder: Path) -> None:
        self.options = options
        self.folder = folder
        # At most one node may have lost data or its vote at a time, because Kafka promises no more.
        self.damaging = threading.Lock()
        self.is_damaged = False
        self._events = (folder / "cluster.jsonl").open("w", buffering=1)
        self.network = machines.Network()
        run(["mount", "-t", "tmpfs", "scratch", SCRATCH])
        self.network.add(CLIENTS)
        self.bucket = Disk("bucket") if options.tiered else None
        self.cluster = Cluster(folder, self._node_settings(), has_dynamic_quorum=True)
        self.machines = [Machine(self, node_id) for node_id in range(1, options.nodes + 1)]

    def _node_settings(self) -> dict[str, object]:
        result = settings.node_settings(self.options)
        if self.bucket:
            self.bucket.data.mkdir()
            result |= settings.tiered_settings(self.options, self.bucket.data)
        if self.options.tls:
            hosts = [self.network.host(node_id) for node_id in range(1, self.options.nodes + 1)]
            result |= settings.create_tls_settings(self.folder, hosts)
        return {**result, **self.options.settings}

    @property
    def features(self) -> tuple[str, str]:
        return "--feature", f"transaction.version={self.options.transaction_version}"

    @property
    def client_bootstrap(self) -> str:
        port = settings.TLS_PORT if self.options.tls else settings.BROKER_PORT
        return ",".join(f"{machine.node.host}:{port}" for machine in self.machines)

    def log(self, op: str, **fields: object) -> None:
        self._events.write(json.dumps({"time": time.time(), "who": "cluster", "op": op, **fields}) + "\n")

    def tool(self, name: str, *arguments: object, timeout_s: float = 10) -> str | None:
        """The output of a tool, or None if it fails."""
        command = [name, *map(str, arguments)]
        try:
            output = self.cluster.tool(name, *arguments, timeout_s=timeout_s)
        except LaunchError as error:
            self.log("tool", command=command, output=str(error))
            return None
        self.log("tool", command=command, output=output[:600])
        return output

    def latest_leader(self) -> Machine:
        """The last active controller in the voters' files, which can be read even if no node responds."""
        states = [(0, 1)]
        for node in self.cluster.controllers():
            try:
                state = json.loads((node.metadata / "__cluster_metadata-0" / "quorum-state").read_text())
            except (OSError, ValueError):
                continue
            if state["leaderId"] > 0:
                states.append((state["leaderEpoch"], state["leaderId"]))
        _, leader = max(states)
        return self.machines[leader - 1]

    def out_of_sync(self) -> list[str]:
        """What keeps any broker from seeing a leader and a full ISR everywhere."""
        problems = []
        for node in self.cluster.nodes.values():
            partitions = node.partitions()
            if not partitions:
                problems.append(f"node {node.id} lists no partitions")
            for partition in partitions:
                if partition.leader < 0 or not len(partition.isr) == len(partition.replicas) == self.options.replicas:
                    problems.append(f"node {node.id}: {partition}")
        return problems

    def remove_voter(self, node_id: int, directory_id: str) -> None:
        voter = ("--controller-id", node_id, f"--controller-directory-id={directory_id}")
        self.tool("kafka-metadata-quorum", "remove-controller", *voter)

    def _restore_voters(self) -> bool:
        """Takes one step of the manual's replacement of a controller. Returns whether none was needed."""
        output = self.tool("kafka-metadata-quorum", "describe", "--replication") or ""
        rows = [line.split() for line in output.splitlines() if line.rstrip().endswith(("Leader", "Follower"))]
        voters = {int(node_id): directory_id for node_id, directory_id, *_ in rows}
        if not voters:
            return False
        for node in self.cluster.controllers():
            if node.id not in voters:
                self.tool("kafka-metadata-quorum", "--command-config", node.properties, "add-controller")
                return False
            if voters[node.id] != node.directory_id():
                self.remove_voter(node.id, voters[node.id])
                return False
        return True

    def supervise(self, ended: threading.Event) -> None:
        """Restarts the nodes that have exited by themselves, and repairs damage."""
        while not ended.wait(1):
            for machine in self.machines:
                if machine.busy.acquire(blocking=False):
                    if not machine.node.is_running:
                        machine.stop(signal.SIGKILL)
                        machine.node.launch()
                    machine.busy.release()
            if self.is_damaged and self.damaging.acquire(blocking=False):
                self.is_damaged = not self._restore_voters() or bool(self.out_of_sync())
                self.damaging.release()
