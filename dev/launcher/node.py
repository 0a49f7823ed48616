"""One node: its addresses, its files and its process."""

import shutil
import signal
import subprocess
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass, field
from http.client import HTTPConnection
from pathlib import Path

from . import pauses
from .metadata import Partition, fetch_metadata
from .ports import free_port
from .programs import DIES_WITH_CALLER, LaunchError, Server, spawn, wait_until


@dataclass(eq=False)
class Node:
    """A broker, a controller, or both. `Cluster.add` creates it.

    A change to `server`, `prefix` or `variables` applies to the next start. The other fields need `Cluster.configure`.
    """

    id: int
    folder: Path
    server: Server
    is_controller: bool = True
    is_broker: bool = True
    host: str = "127.0.0.1"
    port: int = field(default_factory=free_port)
    controller_port: int = field(default_factory=free_port)
    # By default, one directory in `folder`.
    log_dirs: list[Path] = field(default_factory=list)
    metadata_dir: Path | None = None
    # The ports of further listeners by their names.
    listeners: dict[str, int] = field(default_factory=dict)
    # These override the settings of the cluster.
    settings: dict[str, object] = field(default_factory=dict)
    # The command that the server runs under, such as `machines.Network.enter`.
    prefix: Sequence[str] = DIES_WITH_CALLER
    variables: dict[str, str] = field(default_factory=dict)
    # It is None before the first start and after `stop`.
    process: subprocess.Popen[bytes] | None = None

    def __post_init__(self) -> None:
        self.log_dirs = self.log_dirs or [self.folder / f"data{self.id}"]

    @property
    def properties(self) -> Path:
        return self.folder / f"{self.id}.properties"

    @property
    def log(self) -> Path:
        """The output of all its processes."""
        return self.folder / f"{self.id}.log"

    @property
    def data(self) -> Path:
        return self.log_dirs[0]

    @property
    def metadata(self) -> Path:
        """The directory that contains the metadata log."""
        return self.metadata_dir or self.data

    @property
    def address(self) -> str:
        return f"{self.host}:{self.port}"

    @property
    def controller_address(self) -> str:
        return f"{self.host}:{self.controller_port}"

    @property
    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    @property
    def pid(self) -> int:
        if self.process is None:
            raise LaunchError(f"node {self.id} is not running")
        return self.process.pid

    def directory_id(self) -> str:
        """The id with which the node votes."""
        return (self.metadata / "meta.properties").read_text().split("directory.id=")[1].split()[0]

    def launch(self) -> subprocess.Popen[bytes]:
        """Starts the process, and does not wait for it."""
        if self.is_running:
            raise LaunchError(f"node {self.id} is already running")
        pausing = pauses.prefix(self.server, self.folder / f"{self.id}.pauses")
        self.process = spawn([*self.prefix, *pausing, *self.server.start, self.properties], self.log, self.variables)
        return self.process

    def send_signal(self, how: signal.Signals) -> None:
        if self.process:
            self.process.send_signal(how)

    def stop(self, how: signal.Signals = signal.SIGKILL, timeout_s: float = 300) -> int | None:
        """Returns the exit status, or None without a process. A node that does not exit in time is killed."""
        self.send_signal(how)
        return self.await_exit(timeout_s)

    def await_exit(self, timeout_s: float = 300) -> int | None:
        if self.process is None:
            return None
        try:
            status = self.process.wait(timeout_s)
        except subprocess.TimeoutExpired:
            self.process.kill()
            status = self.process.wait()
        self.process = None
        return status

    def wipe(self) -> None:
        """Kills the node and deletes its directories."""
        self.stop()
        for directory in {*self.log_dirs, self.metadata}:
            if directory.exists():
                shutil.rmtree(directory)

    def require_alive(self) -> None:
        """Fails if the process has exited by itself."""
        if self.process and (status := self.process.poll()) is not None:
            last_lines = self.log.read_text(errors="replace")[-600:].strip()
            raise LaunchError(f"node {self.id} has exited with status {status}. {self.log} ends with: {last_lines}")

    def brokers(self) -> list[int]:
        """The unfenced brokers in this node's own view. There are none if it does not respond."""
        return fetch_metadata(self.host, self.port, with_topics=False).brokers

    def partitions(self) -> list[Partition]:
        """All partitions in this node's own view. There are none if it does not respond."""
        return fetch_metadata(self.host, self.port, with_topics=True).partitions

    def page(self, listener_key: str, path: str) -> str:
        """A page of the HTTP listener that this key of `settings` configures."""
        with closing(HTTPConnection(str(self.settings[listener_key]), timeout=60)) as connection:
            connection.request("GET", path)
            return connection.getresponse().read().decode()

    def metric(self, name: str) -> dict[str, float]:
        """The values of a metric by their labels. `settings` must have `metrics.listener`."""
        lines = self.page("metrics.listener", f"/metrics?name[]={name}").splitlines()
        series = (line.removeprefix(name).rpartition(" ") for line in lines if line.startswith(name))
        return {labels: float(value) for labels, _, value in series}

    def await_serving(self, timeout_s: float = 300, pause_s: float = 0.05) -> None:
        def serves() -> bool:
            self.require_alive()
            return self.id in self.brokers()

        wait_until(f"node {self.id} serves; its log is {self.log}", serves, timeout_s, pause_s)
