"""Observes the resource usage of running processes."""

import contextlib
import ctypes
import os
import re
import signal
import socket
import struct
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from . import BenchError

COMPILER_PRIORITY_STEPS = 10
# Python's library has no names for these. A build for an old glibc also lacks `os.pidfd_open`.
PIDFD_OPEN, PIDFD_GETFD, SO_ATTACH_FILTER = 434, 438, 26
# A classic BPF program with the single instruction `ret #0`.
DROP_EVERY_PACKET = struct.pack("HBBI", 6, 0, 0, 0)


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

    def _compiler_threads(self) -> dict[int, int]:
        """The CPU nanoseconds of each running compiler thread of the JVMs, by its id."""
        threads = {}
        for thread in (thread for pid in self.pids for thread in Path(f"/proc/{pid}/task").iterdir()):
            try:
                if "CompilerThre" in (thread / "comm").read_text():
                    threads[int(thread.name)] = int((thread / "schedstat").read_text().split()[0])
            except OSError:
                continue  # The thread has exited.
        return threads

    def jit_cpu(self) -> float:
        """The CPU seconds of the JVMs' running compiler threads."""
        return sum(self._compiler_threads().values()) / 1e9

    def _renice_compilers(self, niceness: int) -> None:
        for thread in self._compiler_threads():
            with contextlib.suppress(PermissionError, ProcessLookupError):
                os.setpriority(os.PRIO_PROCESS, thread, niceness)

    @contextlib.contextmanager
    def preferring_compilers(self) -> Iterator[None]:
        """Raises the priority of the compiler threads, if that is permitted.

        A cold JVM saturates the cores, and its compilers then get only about a quarter of its CPU time.
        """
        normal = os.getpriority(os.PRIO_PROCESS, 0)
        self._renice_compilers(normal - COMPILER_PRIORITY_STEPS)
        try:
            yield
        finally:
            self._renice_compilers(normal)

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


def idle_cores_s() -> float:
    """The average time for which the cores that this process may use have been idle."""
    cores = {f"cpu{core}" for core in os.sched_getaffinity(0)}
    lines = (line.split() for line in Path("/proc/stat").read_text().splitlines())
    ticks = sum(int(fields[4]) + int(fields[5]) for fields in lines if fields[0] in cores)
    return ticks / os.sysconf("SC_CLK_TCK") / len(cores)


def _new_descriptor(system_call: int, *arguments: int) -> int:
    """Makes a system call whose last argument is its flags, and sets none."""
    descriptor = ctypes.CDLL(None, use_errno=True).syscall(system_call, *arguments, 0)
    if descriptor < 0:
        raise BenchError(f"cannot access a node's sockets: {os.strerror(ctypes.get_errno())}")
    return descriptor


def _copy_sockets(pid: int) -> Iterator[socket.socket]:
    pidfd = _new_descriptor(PIDFD_OPEN, pid)
    try:
        for path in Path(f"/proc/{pid}/fd").iterdir():
            if path.is_socket():
                yield socket.socket(fileno=_new_descriptor(PIDFD_GETFD, pidfd, int(path.name)))
    finally:
        os.close(pidfd)


def silence(process: subprocess.Popen) -> None:
    """Makes a child process behave like a machine that has lost power, until it is killed.

    The kernel would still accept connections and acknowledge data for a process that is merely suspended, so each of
    its sockets also gets a filter that drops all packets.
    """
    process.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, process.pid, os.WSTOPPED)
    program = ctypes.create_string_buffer(DROP_EVERY_PACKET)
    for copy in _copy_sockets(process.pid):
        with copy:
            if copy.family in (socket.AF_INET, socket.AF_INET6):
                copy.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", 1, ctypes.addressof(program)))


@contextlib.contextmanager
def suspended(process: subprocess.Popen) -> Iterator[None]:
    process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        process.send_signal(signal.SIGCONT)
