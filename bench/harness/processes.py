"""Observes the resource usage of running processes."""

import contextlib
import re
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path


class ProcessGroup:
    """Processes that are measured together. Each figure is their total."""

    def __init__(self) -> None:
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    @property
    def pids(self) -> list[int]:
        return [process.pid for process in self.processes.values()]

    def cpu(self) -> float:
        """The CPU seconds in user and kernel mode."""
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


@contextlib.contextmanager
def suspended(process: subprocess.Popen) -> Iterator[None]:
    process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        process.send_signal(signal.SIGCONT)
