"""Processes on loopback: nodes, clusters and buckets."""

import base64
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

import launcher
from launcher import Node, free_port
from launcher.scan import FAST_SCAN, findings

MILENA = launcher.milena().start[0]
TIMEOUT_S = float(os.environ.get("WALK_TIMEOUT_S", "90"))
"""The seconds after which something that has to happen counts as a failure."""
SETTINGS = [
    *(f"{key}={value}" for key, value in FAST_SCAN.items()),
    "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS",
    "auto.create.topics.enable=true",
    "offsets.topic.num.partitions=2",
    "transaction.state.log.num.partitions=1",
    "transaction.state.log.min.isr=1",
    "share.coordinator.state.topic.min.isr=1",
    "share.coordinator.state.topic.num.partitions=1",
    "group.share.min.heartbeat.interval.ms=500",
    "group.share.heartbeat.interval.ms=500",
    "broker.demotion.mode=off",
    "rlmm.config.remote.log.metadata.topic.num.partitions=2",
    "broker.heartbeat.interval.ms=500",
    "broker.session.timeout.ms=6000",
    "log.initial.task.delay.ms=200",
    "log.retention.check.interval.ms=500",
    "log.retention.ms=-1",
    "log.roll.ms=700",
    "log.segment.delete.delay.ms=1000",
    "log.cleaner.backoff.ms=500",
    "log.cleaner.min.cleanable.ratio=0.01",
    "log.cleaner.delete.retention.ms=600000",
    "log.flush.start.offset.checkpoint.interval.ms=500",
    "remote.log.manager.task.interval.ms=500",
    "remote.log.manager.task.retry.backoff.max.ms=2000",
    "remote.storage.upload.max.age.ms=1000",
    "remote.storage.backup.interval.ms=1500",
]
_processes: list[subprocess.Popen[bytes]] = []
_clusters: list[launcher.Cluster] = []


class Failure(Exception):
    """A promise is broken, or a command of the manual has failed."""


def until(problem: Callable[[], str | None], seconds: float = TIMEOUT_S) -> None:
    """Waits until `problem` returns nothing, and fails with what it returned last."""
    deadline, pause = time.monotonic() + seconds, 0.2
    while found := problem():
        if time.monotonic() > deadline:
            raise Failure(found)
        time.sleep(pause := min(pause * 1.3, 3))


def spawn(log: Path, *command: str) -> subprocess.Popen[bytes]:
    process = launcher.spawn([*launcher.DIES_WITH_CALLER, *command], log)
    _processes.append(process)
    return process


def end(process: subprocess.Popen[bytes] | None, how: signal.Signals = signal.SIGKILL) -> None:
    if process:
        process.send_signal(how)
        try:
            process.wait(2 * TIMEOUT_S)
        except subprocess.TimeoutExpired:
            raise Failure(f"{process.args!r} does not stop") from None


def require_no_false_alarm() -> None:
    """No step damages a segment, so no broker may report one."""
    if lines := findings(log for cluster in _clusters for log in cluster.folder.glob("[0-9]*.log")):
        raise Failure(f"a false alarm: {lines[0]}")


def end_all() -> None:
    while _clusters:
        _clusters.pop().stop()
    while _processes:
        end(_processes.pop())


@dataclass
class Shell:
    """Runs Milena's commands, and keeps a transcript."""

    folder: Path
    has_metrics: bool = False
    """Whether the nodes of its clusters serve metrics."""

    def note(self, text: str) -> None:
        with (self.folder / "transcript").open("a") as transcript:
            transcript.write(f"{time.strftime('%T', time.gmtime())} {text}\n")

    def attempt(self, *args: str | Path) -> tuple[bool, str]:
        command = [MILENA, *map(str, args)]
        try:
            result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=3 * TIMEOUT_S, check=False)
        except subprocess.TimeoutExpired:
            raise Failure(f"milena {' '.join(command[1:])} does not end") from None
        self.note(f"$ milena {' '.join(command[1:])}\n{result.stdout}{result.stderr}[{result.returncode}]")
        return result.returncode == 0, result.stdout if "--json" in command else result.stdout + result.stderr

    def run(self, *args: str | Path) -> str:
        succeeded, output = self.attempt(*args)
        if not succeeded:
            raise Failure(f"milena {' '.join(map(str, args))} failed: {output.strip()[-600:]}")
        return output

    def insist(self, *args: str | Path) -> None:
        """Repeats a command that fails while the cluster is still catching up."""
        def problem() -> str | None:
            succeeded, output = self.attempt(*args)
            return None if succeeded else f"milena {' '.join(map(str, args))} keeps failing: {output.strip()[-600:]}"
        until(problem)


class Bucket:
    """A directory that can be unmounted, or the S3 mock, which can hang."""

    def __init__(self, path: Path, is_s3: bool) -> None:
        self.path, self.is_up, self.mock = path, True, None
        path.mkdir()
        self.settings = [f"remote.storage.url=file://{path}"]
        if is_s3:
            self.port = free_port()
            self.mock = spawn(path / "log", sys.executable, str(Path(__file__).with_name("s3.py")), str(self.port))
            options = {"endpoint": f"http://127.0.0.1:{self.port}", "region": "us-east-1", "access_key_id": "walk",
                       "secret_access_key": "walk", "attempt_timeout_ms": 4000, "timeout_ms": 12000}
            self.settings = ["remote.storage.url=s3://bucket/kafka", *(f"remote.storage.option.{k}={v}" for k, v in options.items())]
            until(lambda: None if accepts(self.port) else "the S3 mock does not start")

    def set_up(self, is_up: bool) -> None:
        away = self.path.with_suffix(".away")
        if is_up != self.is_up and self.mock:
            self.mock.send_signal(signal.SIGCONT if is_up else signal.SIGSTOP)
        elif is_up and not self.is_up:
            self.path.rename(self.path.with_suffix(f".mountpoint{time.time_ns()}"))
            away.rename(self.path)
        elif self.is_up and not is_up:
            self.path.rename(away)
            self.path.mkdir(exist_ok=True)
        self.is_up = is_up

    def keys(self) -> list[str]:
        if not self.mock:
            return [os.path.relpath(f"{at}/{name}", self.path) for at, _, names in os.walk(self.path) for name in names]
        with socket.create_connection(("127.0.0.1", self.port), TIMEOUT_S) as connection:
            connection.sendall(b"GET /bucket?prefix=kafka/ HTTP/1.0\r\n\r\n")
            listing = connection.makefile().read()
        return [part.partition("</Key>")[0] for part in listing.split("<Key>kafka/")[1:]]


def accepts(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Cluster(launcher.Cluster):
    """A cluster with a bucket, a schema registry on each node, and a dynamic quorum that the manual's commands change."""

    def __init__(self, shell: Shell, name: str, voters: int, bucket: Bucket, settings: Sequence[str], has_metadata_disks: bool = False) -> None:
        cluster_id = base64.urlsafe_b64encode(b"\x10" + os.urandom(15)).decode()[:22]
        super().__init__(shell.folder / f"{name}-{len(_clusters)}", cluster_id=cluster_id, has_dynamic_quorum=True)
        _clusters.append(self)
        self.shell = shell
        self.bucket = bucket
        self.has_metadata_disks = has_metadata_disks
        replicated = ("offsets.topic", "transaction.state.log", "default", "schema.registry.topic", "rlmm.config.remote.log.metadata.topic", "share.coordinator.state.topic")
        for node_id in range(1, voters + 1):
            self.add_node(node_id, is_controller=True)
        self.reconfigure([*(f"{prefix}.replication.factor={voters}" for prefix in replicated), *SETTINGS, *bucket.settings, *settings])

    def add_node(self, node_id: int, is_controller: bool) -> Node:
        metadata_dir = self.folder / f"metadata{node_id}" if self.has_metadata_disks else None
        settings = {"schema.registry.listener": f"127.0.0.1:{free_port()}"}
        if self.shell.has_metrics:
            settings["metrics.listener"] = f"127.0.0.1:{free_port()}"
        return self.add(node_id, is_controller=is_controller, metadata_dir=metadata_dir, settings=settings)

    def reconfigure(self, lines: Sequence[str]) -> None:
        self.settings |= dict(line.split("=", 1) for line in lines)
        for node in self.nodes.values():
            self.configure(node)

    @property
    def connect(self) -> tuple[str, str]:
        return "--bootstrap-server", self.bootstrap

    @property
    def registry(self) -> str:
        return registry_of((self.running() or self.controllers())[0])

    def found(self) -> None:
        self.format(self.nodes[1], "--standalone")
        self.join(self.nodes[1])

    def join(self, first: Node) -> None:
        """Starts the only voter with all other nodes, formats those that are empty, and adds the voters."""
        others = [node for node in self.nodes.values() if node is not first]
        for node in others:
            if not node.data.exists():
                self.format(node, "--ignore-formatted")
        self.start(first, *others)
        for node in others:
            if node.is_controller:
                self.add_voter(node)

    def add_voter(self, node: Node) -> None:
        self.shell.insist("kafka-metadata-quorum", *self.connect, "--command-config", node.properties, "add-controller")


def registry_of(node: Node) -> str:
    return f"http://{node.settings['schema.registry.listener']}"


def encryption_settings(pairs: int) -> list[str]:
    """The last key pair is the current one. They differ only in their ids."""
    keys = launcher.programs.PROJECT / "crates/storage/tiered/testdata"
    ids = [f"pair{number}" for number in range(pairs)]
    files = [f"key.pairs.{id}.{half}.key.file={keys}/{half}.pem" for id in ids for half in ("public", "private")]
    return [f"rsm.config.encryption.{it}" for it in ("enabled=true", f"key.pair.id={ids[-1]}", f"key.pairs={','.join(ids)}", *files)]
