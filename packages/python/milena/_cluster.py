"""Runs `milena --json`, which owns the nodes, their ports and their directory."""

import contextlib
import json
import math
import os
import shutil
import subprocess
import sys
import threading
import warnings
import weakref
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from typing import Self

BIN = Path(__file__).parent / "bin"
FLAGS = ("--temporary", "--port=0", "--json", "--exit-on-stdin-close", "--schema-registry")
# This is longer than the time after which the process kills its nodes.
STOP_TIMEOUT_SECONDS = 60
# Longer waits, such as infinite ones, would overflow a timer.
WAIT_SECONDS_MAX = 10**9

_processes: weakref.WeakSet[subprocess.Popen[str]] = weakref.WeakSet()
_running: weakref.WeakSet[Cluster] = weakref.WeakSet()


def _release_pipes() -> None:
    """Runs in a forked child, whose copies of the pipes would keep the clusters alive after the parent has died."""
    for process in _processes:
        if process.stdin and not process.stdin.closed:
            # close() could wait for a lock that another thread held at the time of the fork.
            with open(os.devnull, "wb") as null:
                os.dup2(null.fileno(), process.stdin.fileno(), inheritable=False)


os.register_at_fork(after_in_child=_release_pipes)


class MilenaError(RuntimeError):
    """The cluster could not start, or could not execute a command."""


class MilenaWarning(UserWarning):
    """An override has no effect, for example because its key is misspelled."""


@dataclass(frozen=True)
class Node:
    """One broker. Its address stays the same across restarts, and its `pid` is `None` while it is down."""

    id: int
    address: str
    pid: int | None
    metrics_url: str
    log_file: Path


class Cluster:
    """A running cluster, as `start` returns it. Leaving its `with` block stops it, and an error prints its log."""

    def __init__(self, arguments: list[str], timeout: float) -> None:
        self._timeout = timeout
        self._owner_pid = os.getpid()
        self._lock = threading.Lock()
        # The responses to the start and to interrupted calls, as by pytest-timeout, that have not been read.
        self._responses_due = 1
        self._ready: dict[str, Any] = {}
        try:
            # In a session of its own, the process survives a signal to this process group and can still clean up.
            self._process = subprocess.Popen(
                [str(BIN / "milena"), *FLAGS, *arguments],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                start_new_session=True,
                encoding="utf-8",
                errors="replace",
            )
        except OSError as error:
            raise MilenaError(f"cannot run milena: {error}") from error
        _processes.add(self._process)
        try:
            self._ready = self._request(None)
            for warning in self._ready["warnings"]:
                warnings.warn(warning, MilenaWarning, stacklevel=3)
        except BaseException:
            self.stop()
            raise
        _running.add(self)

    @property
    def bootstrap_servers(self) -> str:
        """The addresses of all nodes, separated by commas."""
        return str(self._ready["bootstrap_servers"])

    @property
    def schema_registry_url(self) -> str:
        """The schema registry, which runs in node 1."""
        return self._url("schema_registry_url")

    @property
    def console_url(self) -> str:
        """The web console, which runs in node 1."""
        return self._url("console_url")

    @property
    def directory(self) -> Path:
        """The temporary directory with the nodes' data and logs."""
        return Path(self._ready["directory"])

    @property
    def nodes(self) -> list[Node]:
        """The nodes in the order of their ids, which start at 1. A single node takes the override `node.id`."""
        return [
            Node(node["id"], node["address"], node["pid"], node["metrics_url"], Path(node["log_file"]))
            for node in self._ready["nodes"]
        ]

    def kill(self, node: int | None = None, *more: int) -> None:
        """Kills nodes, by default the first, with SIGKILL, and waits for their exit. Their data and ports are kept."""
        self._end("kill", self._ids(node, more))

    def stop_node(self, node: int | None = None, *more: int) -> None:
        """Like `kill`, but with a controlled shutdown, which first moves the leaders to other nodes."""
        self._end("stop", self._ids(node, more))

    def restart(self, node: int | None = None, *more: int) -> None:
        """Starts nodes again, and waits until they serve clients. A node that is running is killed first.

        A node serves clients only while a majority of the controllers runs, so restart such nodes in one call.
        """
        self._ready = self._request(_command("restart", self._ids(node, more)))

    def pause(self, node: int | None = None, *more: int) -> None:
        """Freezes nodes with SIGSTOP. Their connections stay open, but they do not respond."""
        self._request(_command("pause", self._ids(node, more)))

    def resume(self, node: int | None = None, *more: int) -> None:
        """Lets paused nodes continue."""
        self._request(_command("resume", self._ids(node, more)))

    def create_topic(
        self,
        name: str,
        partitions: int | None = None,
        *,
        replication_factor: int | None = None,
        configs: Mapping[str, str | int | float | bool] | None = None,
    ) -> None:
        """Creates a topic, and waits until all serving nodes know its leaders. It fails if the topic exists."""
        fields = {"name": name, "partitions": partitions, "replication_factor": replication_factor}
        self._await("create-topic", {**fields, "configs": dict(configs or {})}, None)

    def wait_until_assigned(self, group: str, *, members: int = 1, timeout: float | None = None) -> None:
        """Waits until a group is stable with partitions and at least `members`, which must poll on other threads."""
        self._await("wait-until-assigned", {"group": group, "members": members}, timeout)

    def wait_until_caught_up(self, group: str, *, topics: Iterable[str] = (), timeout: float | None = None) -> None:
        """Waits until a group has committed all records of these topics, by default of all its topics."""
        names = [topics] if isinstance(topics, str) else list(topics)
        self._await("wait-until-caught-up", {"group": group, "topics": names}, timeout)

    def log(self) -> str:
        """The last 100 lines of each node's log."""
        return str(self._request(json.dumps({"command": "log"}))["text"])

    def stop(self) -> None:
        """Stops all nodes and deletes the directory. A second call, or one in a forked child, does nothing."""
        if os.getpid() != self._owner_pid:
            return
        _running.discard(self)
        # Closing the pipe would not be enough, because a process that native code forked may have inherited it.
        self._process.terminate()
        try:
            self._process.wait(STOP_TIMEOUT_SECONDS)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        for pipe in filter(None, (self._process.stdin, self._process.stdout)):
            with contextlib.suppress(BrokenPipeError):
                pipe.close()
        if self._ready and self._process.returncode != 0:
            shutil.rmtree(self.directory, ignore_errors=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _type: object, error: object, _traceback: object) -> None:
        try:
            if isinstance(error, Exception):
                print(log_or_reason(self), file=sys.stderr)
        finally:
            self.stop()

    def _ids(self, node: int | None, more: Iterable[int]) -> list[int]:
        return [self.nodes[0].id if node is None else node, *more]

    def _end(self, verb: str, ids: list[int]) -> None:
        self._request(_command(verb, ids))
        for described in self._ready["nodes"]:
            if described["id"] in ids:
                described["pid"] = None

    def _await(self, command: str, fields: Mapping[str, object], timeout: float | None) -> None:
        """Sends a command that the process ends after the timeout, so that the cluster survives it."""
        seconds = min(self._timeout if timeout is None else timeout, WAIT_SECONDS_MAX)
        line = json.dumps({"command": command, **fields, "timeout_ms": math.ceil(seconds * 1000)})
        self._request(line, max(seconds, 0) + STOP_TIMEOUT_SECONDS)

    def _url(self, key: str) -> str:
        if self._ready[key] is None:
            raise MilenaError(f"there is no {key}, because its listener is disabled or did not start")
        return str(self._ready[key])

    def _request(self, command: str | None, timeout: float | None = None) -> dict[str, Any]:
        """Returns the response to a command, or to the start. A timeout stops the cluster."""
        if os.getpid() != self._owner_pid:
            raise MilenaError("only the process that started a cluster can control it")
        timeout = timeout or self._timeout
        timed_out = threading.Event()

        def expire() -> None:
            timed_out.set()
            self._process.terminate()

        with self._lock:
            timer = threading.Timer(timeout, expire)
            timer.daemon = True
            timer.start()
            try:
                response = self._exchange(command)
            finally:
                timer.cancel()
        if timed_out.is_set():
            self.stop()
            raise MilenaError(f"timed out after {timeout} s: {response.get('message', 'the cluster is stopped')}")
        if response["event"] == "error":
            raise MilenaError(response["message"])
        return response

    def _exchange(self, command: str | None) -> dict[str, Any]:
        stdin, stdout = self._process.stdin, self._process.stdout
        if stdin is None or stdout is None or stdout.closed:
            raise MilenaError("the cluster is stopped")
        if command is not None:
            # The process could otherwise continue the wait of an interrupted call for a long time.
            lines = f"cancel\n{command}" if self._responses_due else command
            self._responses_due += 1
            # If the process has exited, the end of its output reports that below.
            with contextlib.suppress(BrokenPipeError):
                print(lines, file=stdin, flush=True)
        diagnostics = ""
        for line in stdout:
            if not line.startswith("{"):
                diagnostics += line
                continue
            self._responses_due -= 1
            if self._responses_due == 0:
                return dict(json.loads(line))
        return {"event": "error", "message": f"milena exited with status {self._process.wait()}. {diagnostics}".strip()}


def running_clusters() -> list[Cluster]:
    return list(_running)


def log_or_reason(cluster: Cluster) -> str:
    """The log for the report of a failure, which another error must not hide."""
    try:
        return cluster.log()
    except MilenaError as error:
        return f"Milena's log is not available: {error}"


def _command(verb: str, nodes: Iterable[int]) -> str:
    return " ".join([verb, *(f"{node:d}" for node in nodes)])


def start(
    *,
    nodes: int = 1,
    topics: Iterable[str] | Mapping[str, int] = (),
    port: int = 0,
    overrides: Mapping[str, str | int | float | bool] | None = None,
    timeout: float = 60,
) -> Cluster:
    """Starts a cluster on loopback, and returns when all its nodes serve clients and the topics exist.

    `topics` are names, or a mapping from names to partition counts. `port` is the client port of node 1, after which
    those of the other nodes follow; 0 selects free ports.

    `nodes` is from 1 to 9, and `overrides` are broker properties. `timeout` limits the start and each method, in
    seconds. The cluster ends with this process at the latest. Raises `MilenaError` with the broker's message.
    """
    if isinstance(topics, str):
        topics = [topics]
    elif isinstance(topics, Mapping):
        topics = [f"{name}:{partitions}" for name, partitions in topics.items()]
    arguments = [f"--nodes={nodes}", *(f"--topic={topic}" for topic in topics)]
    if port:
        arguments.append(f"--client-port={port}")
    for key, value in (overrides or {}).items():
        if value is None:
            raise MilenaError(f"the override {key} has no value")
        arguments.append(f"--override={key}={str(value).lower() if isinstance(value, bool) else value}")
    return Cluster(arguments, timeout)
