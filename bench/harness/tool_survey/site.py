"""A cluster of Milena with many items, which the tools of both projects reach through the delaying proxy.

Broker 1 has all partitions and coordinators. Broker 2 serves the console, which reaches its own broker directly.
"""

import contextlib
import http.client
import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from functools import cached_property
from pathlib import Path
from typing import Any

import launcher
import secure

from .. import BenchError, tools
from ..cluster import METRICS_PORT, PROXY_PORT, Broker, Cluster, Setup, free_base_port
from ..conditions import Traffic
from ..results import rounded
from ..survey.plan import Generator
from .cases import Case, input_files

ROUND_TRIP_MS = 50
CONSOLE_NODE, CONSOLE_PORT = 2, METRICS_PORT
TARGET_CLUSTER_ID = "AAAAAAAAQACAAAAAAAAAAg"
# These have the option `--bootstrap-server` in their subcommands.
TOOLS_WITH_LATE_SERVER = ("kafka-cluster",)
# With this status, the doctor reports findings, such as topics with a single replica.
DOCTOR_FINDINGS = 1


def _console(cluster: Cluster, node: int) -> str:
    if node != CONSOLE_NODE:
        return ""
    return f"console.listener={cluster.address(node, CONSOLE_PORT)}\nconsole.login.listener=PROXIED\n"


SETTINGS = {
    **launcher.replication_settings(1),
    # The brokers' own requests must bypass the proxy, which would count them.
    "inter.broker.listener.name": "PLAINTEXT",
    "super.users": "User:ANONYMOUS",
}
SETUP = Setup(
    nodes=2,
    controllers=1,
    proxied=True,
    properties=secure.authorizer() + "".join(f"{key}={value}\n" for key, value in SETTINGS.items()),
    node_properties=_console,
)


class Site:
    def __init__(self, cluster: Cluster, size: int, limit_s: float) -> None:
        self._cluster = cluster
        self._size = size
        self._limit_s = limit_s

    @cached_property
    def _mirror_target(self) -> str:
        """An empty cluster without a delay."""
        port = free_base_port(1, {self._cluster.base_port})
        setup = Setup(properties=secure.authorizer())
        target = Cluster(Broker("milena"), setup, port, self._cluster.root / "target", cluster_id=TARGET_CLUSTER_ID)
        self._cluster.resources.callback(target.close)
        target.launch(1)
        target.await_node(1)
        return target.bootstrap()

    def _command(self, case: Case, project: str) -> list[str]:
        tool, *arguments = case.words(self._size)
        server = self._cluster.address(1, PROXY_PORT)
        if tool == "mirror":
            arguments += ["--from", server, "--to", self._mirror_target]
        elif tool in TOOLS_WITH_LATE_SERVER:
            arguments += ["--bootstrap-server", server]
        else:
            arguments = ["--bootstrap-server", server, *arguments]

        if project == "kafka":
            return [str(tools.APACHE_KAFKA), launcher.KAFKA_RELEASE, "tool", tool, *arguments]
        return [launcher.milena().start[0], tool, *arguments]

    def _run(self, command: list[str]) -> str:
        root = self._cluster.root
        done = subprocess.run(
            command, cwd=root, input="", capture_output=True, text=True, timeout=self._limit_s, check=False
        )
        if done.returncode and (command[1], done.returncode) != ("doctor", DOCTOR_FINDINGS):
            raise BenchError(f"it exited with status {done.returncode}: {(done.stderr or done.stdout).strip()[-300:]}")
        return done.stdout + done.stderr

    def _load(self, path: str) -> str:
        host, port = self._cluster.endpoint(CONSOLE_NODE, CONSOLE_PORT)
        with contextlib.closing(http.client.HTTPConnection(host, port, timeout=self._limit_s)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            if response.status != http.HTTPStatus.OK:
                raise BenchError(f"the page has the status {response.status}")
            return response.read().decode()

    def _attempt(self, case: Case, command: list[str]) -> bool:
        """Returns false if the time limit was reached."""
        try:
            output = self._load(case.line) if case.is_page else self._run(command)
        except subprocess.TimeoutExpired, TimeoutError:
            return False
        if not re.search(case.expected(self._size), output):
            raise BenchError(f"the output lacks {case.expected(self._size)}: {output.strip()[-300:]}")
        return True

    def measure(self, case: Case, project: str) -> dict[str, Any]:
        """Returns the figures of the tool of `kafka` or `milena`, or an `error`.

        A command's time begins with its first connection, which excludes the start of a JVM.
        """
        command = [] if case.is_page else self._command(case, project)
        self._cluster.proxy.take_traffic()
        begun = time.time()
        try:
            is_finished = self._attempt(case, command)
        except (BenchError, OSError, http.client.HTTPException) as error:
            return {"error": str(error)}
        ended = time.time()

        traffic = self._cluster.proxy.take_traffic()
        if not (case.is_page or traffic.connected_at):
            return {"error": "it did not connect"}
        return _figures(traffic, ended - (begun if case.is_page else traffic.connected_at), is_finished)


def _figures(traffic: Traffic, seconds: float, is_finished: bool) -> dict[str, Any]:
    return {
        "seconds": rounded(seconds),
        "round_trips": traffic.round_trips,
        "requests": traffic.requests,
        "is_finished": is_finished,
    }


def _populate(cluster: Cluster, size: int) -> None:
    """The console's broker starts last, so that it gets no partitions."""
    for node in (*cluster.controllers, 1):
        cluster.launch(node)
    cluster.await_node(1)
    Generator.of(cluster).call("populate", size)
    cluster.launch(CONSOLE_NODE)
    cluster.await_node(CONSOLE_NODE)
    for name, text in input_files(size).items():
        (cluster.root / name).write_text(text)


@contextlib.contextmanager
def populated(root: Path, size: int, limit_s: float) -> Iterator[Site]:
    """Keeps the nodes' logs in `root`, but not their data."""
    cluster = Cluster(Broker("milena"), SETUP, free_base_port(SETUP.nodes, set()), root)
    try:
        cluster.proxy.take_traffic()
        _populate(cluster, size)
        with cluster.delayed_network(ROUND_TRIP_MS):
            yield Site(cluster, size, limit_s)
    finally:
        cluster.close()
        for directory in filter(Path.is_dir, root.iterdir()):
            shutil.rmtree(directory, ignore_errors=True)
