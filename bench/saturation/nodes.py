"""A cluster whose nodes have a memory limit, and links and disks that can be capped."""

import contextlib
from collections.abc import Sequence
from pathlib import Path

from launcher import (
    Cluster,
    LaunchError,
    Partition,
    Server,
    replication_settings,
    run,
    wait_until,
)

from .volume import MIB, Volume

MEMORY_MIB = 256
# Apache Kafka gets this much on top for its JVM, so that the page caches are about equal.
JVM_MIB = 750
JVM_FLAGS = ("-Xms512m", "-Xmx512m", "-XX:+AlwaysPreTouch", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20")
SETTINGS = {
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 3,
    "auto.create.topics.enable": "false",
    "log.segment.delete.delay.ms": 1000,
}


class LimitedCluster(Cluster):
    def __init__(self, folder: Path, server: Server, cleanup: contextlib.ExitStack) -> None:
        super().__init__(folder, SETTINGS, server)
        self.cleanup = cleanup
        self.volumes: dict[int, Volume] = {}

    def create(self, count: int, dirty_mib: Sequence[int] = ()) -> None:
        """Starts combined nodes. The first ones get a volume for each entry of `dirty_mib`."""
        self.settings |= {**replication_settings(count), "min.insync.replicas": min(count, 2)}
        for node_id in range(1, count + 1):
            self.add(node_id, prefix=self._memory_limit(node_id))
        for node_id, mib in enumerate(dirty_mib, 1):
            volume = self.volumes[node_id] = Volume(self.folder / f"disk{node_id}", mib, self.cleanup)
            self.nodes[node_id].log_dirs = [volume.root / "data"]
        self.cleanup.callback(self.stop)
        self.cleanup.callback(self.remove_caps)
        self.format_all()
        self.start()

    def _memory_limit(self, node_id: int) -> list[str]:
        """The prefix of a command that runs in a new child of this process's control group."""
        own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
        if "memory" not in own:
            raise LaunchError("the memory controller of cgroup v1 is required")
        group = Path(f"/sys/fs/cgroup/memory{own['memory']}") / f"{self.folder.name}.{node_id}"
        group.mkdir()
        self.cleanup.callback(group.rmdir)
        mib = MEMORY_MIB + (0 if self.server.is_milena else JVM_MIB)
        (group / "memory.limit_in_bytes").write_text(str(mib * MIB))
        return ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(group / "cgroup.procs")]

    def cap_links(self, sent_mb: float, received_mb: float) -> None:
        """Caps the MB/s that each node sends from its port to followers and consumers, and that it receives there."""
        run(["ip", "link", "set", "lo", "mtu", 9000, "gso_max_size", 16384])
        commands = ["qdisc replace dev lo root handle 1: htb"]
        sides = {"sport": sent_mb, "dport": received_mb}
        caps = ((f"{side} {node.port}", rate) for side, rate in sides.items() for node in self.nodes.values())
        for flow, (port, megabytes) in enumerate(caps, 1):
            commands += [
                f"class add dev lo parent 1: classid 1:{flow} htb rate {megabytes}mbps burst 128k cburst 128k",
                f"filter add dev lo parent 1: protocol ip u32 match ip {port} 0xffff flowid 1:{flow}",
            ]
        run(["tc", "-batch", "-"], stdin="\n".join(commands))

    def remove_caps(self) -> None:
        if "htb" in run(["tc", "qdisc", "show", "dev", "lo"]):
            run(["tc", "qdisc", "del", "dev", "lo", "root"])
        for volume in self.volumes.values():
            volume.cap()

    def create_topic(self, name: str, assignment: list[str]) -> None:
        self.tool("kafka-topics", "--create", "--topic", name, "--replica-assignment", ",".join(assignment))
        wait_until(f"{name} exists", lambda: all(self.partitions(name, it) for it in self.nodes), pause_s=0.5)

    def partitions(self, topic: str, node_id: int = 1) -> list[Partition]:
        return [it for it in self.nodes[node_id].partitions() if it.topic == topic]

    def segments(self, topic: str, node_id: int) -> list[Path]:
        folders = self.nodes[node_id].data.glob(f"{topic}-*[0-9]")
        return [path for folder in folders for path in folder.glob("*.log")]

    def stored_bytes(self, topic: str, node_id: int) -> int:
        return sum(path.stat().st_size for path in self.segments(topic, node_id))
