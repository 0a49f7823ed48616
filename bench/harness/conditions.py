"""Slower disks and longer distances. Both can change while a broker runs, so that rows share one warm-up."""

import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from . import BenchError, tools


class SyncDelay:
    """Delays the syncs of the processes that have `environment` or `prefix`.

    The first adds no overhead, but affects only `fsync` and `fdatasync` in libc. The second also traps `msync` and
    `syncfs`, but each call then waits for another process, even without a delay.
    """

    def __init__(self, path: Path) -> None:
        self.path = path

    @property
    def environment(self) -> dict[str, str]:
        return {**os.environ, "LD_PRELOAD": str(tools.slow_sync()), "SYNC_DELAY_FILE": str(self.path)}

    @property
    def prefix(self) -> tuple[str, ...]:
        return sys.executable, "-I", str(Path(__file__).with_name("sync_trap.py")), str(self.path)

    def trapped_calls(self) -> list[str]:
        """The names of the calls that `prefix` has delayed."""
        log = self.path.with_suffix(".log")
        return log.read_text().split() if log.exists() else []

    @contextlib.contextmanager
    def applied(self, delay_ms: float) -> Iterator[None]:
        self.path.write_text(str(round(delay_ms * 1000)))
        try:
            yield
        finally:
            self.path.unlink()


@dataclass(frozen=True)
class Traffic:
    """What Kafka clients have sent through a proxy."""

    # The Unix time of the first new connection, or 0 if there was none.
    connected_at: float
    # The number of requests by the name of their API.
    requests: dict[str, int]
    # The length of the longest chain in which each request was sent after the response to the previous one.
    round_trips: int


class Proxy:
    """Forwards each listening address in `routes` to its target, with half of the round trip in each direction."""

    def __init__(self, routes: dict[str, str]) -> None:
        pairs = ",".join(f"{address}={target}" for address, target in routes.items())
        command = [str(tools.load()), "-mode=proxy", f"-routes={pairs}"]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1)
        self._set_round_trip(0)

    def _call(self, line: str) -> str:
        assert self.process.stdin and self.process.stdout
        self.process.stdin.write(f"{line}\n")
        if not (response := self.process.stdout.readline()):
            raise BenchError("the proxy has exited")
        return response

    def _set_round_trip(self, round_trip_ms: float) -> None:
        self._call(f"{round_trip_ms}ms")

    def forwarded_bytes(self) -> int:
        return int(self._call("bytes"))

    def take_traffic(self) -> Traffic:
        """Returns the traffic since the last call. Connections from before the first call are never counted."""
        return Traffic(**json.loads(self._call("traffic")))

    @contextlib.contextmanager
    def delaying(self, round_trip_ms: float) -> Iterator[None]:
        self._set_round_trip(round_trip_ms)
        try:
            yield
        finally:
            self._set_round_trip(0)

    def close(self) -> None:
        self.process.kill()
        self.process.communicate()
