"""Counts that the kernel keeps, so that they mean the same for both brokers."""

import contextlib
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

from . import BenchError, tools
from .cluster import Cluster

SYSTEM_CALL_EVENT = "raw_syscalls:sys_enter"
# The kernel's threads that write pages back, commit the file system's journal, complete writes and reclaim memory.
WRITEBACK_THREADS = ("kworker", "jbd2", "xfs", "btrfs", "ksoftirqd", "kswapd", "kcompactd")
KERNEL_THREAD_FLAG = 0x200000


def increase(before: dict[str, float], after: dict[str, float]) -> float:
    """The total increase of counters. One that is new counts from zero, and one that has disappeared is omitted."""
    return sum(value - before.get(name, 0) for name, value in after.items())


def _read_files(paths: Iterator[Path]) -> Iterator[tuple[str, str]]:
    for path in paths:
        try:
            yield str(path), path.read_text(errors="replace")
        except OSError:
            continue  # The thread has exited.


def _thread_counters(cluster: Cluster, key: str) -> dict[str, float]:
    paths = (path for pid in cluster.pids for path in Path(f"/proc/{pid}/task").glob("*/status"))
    pattern = re.compile(rf"^{key}:\s+(\d+)", re.MULTILINE)
    return {name: sum(map(int, pattern.findall(status))) for name, status in _read_files(paths)}


def wake_ups(cluster: Cluster) -> dict[str, float]:
    """How often each thread of the nodes has blocked, and therefore had to be woken up."""
    return _thread_counters(cluster, "voluntary_ctxt_switches")


def context_switches(cluster: Cluster) -> dict[str, float]:
    """How often each thread of the nodes has blocked or was preempted."""
    return _thread_counters(cluster, "(?:non)?voluntary_ctxt_switches")


def replica_fetches(cluster: Cluster) -> dict[str, float]:
    """The requests on each connection from a node to a broker. On loopback, each is one TCP segment."""
    ports = " or ".join(f"dport = :{cluster.base_port + node}" for node in cluster.nodes)
    return sent_segments(tools.run(["ss", "-HOtinp", "state", "established", f"( {ports} )"]), cluster.pids)


def sent_segments(sockets: str, pids: list[int]) -> dict[str, float]:
    """Parses the output of `ss`, and returns the TCP segments with data that each socket of the processes has sent."""
    matches = re.findall(r"^\d+\s+\d+\s+(\S+\s+\S+).*?pid=(\d+).*?data_segs_out:(\d+)", sockets, re.MULTILINE)
    return {" ".join(ends.split()): int(segments) for ends, pid, segments in matches if int(pid) in pids}


@contextlib.contextmanager
def counting_system_calls(cluster: Cluster) -> Iterator[list[int]]:
    """Yields a list that afterwards holds the number of the nodes' system calls."""
    if not shutil.which("perf"):
        raise BenchError("this row needs perf")
    pids, pipe = ",".join(map(str, cluster.pids)), subprocess.PIPE
    # perf counts while its command runs: from before the empty line until the input of `cat` is closed.
    command = ["perf", "stat", "-x,", "-e", SYSTEM_CALL_EVENT, "-p", pids, "--", "sh", "-c", "echo; exec cat"]
    counts: list[int] = []
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as perf:
        assert perf.stdout
        perf.stdout.readline()
        yield counts
        output = perf.communicate(timeout=60)[1]
    counts.extend(map(int, re.findall(rf"^(\d+),,{SYSTEM_CALL_EVENT}", output, re.MULTILINE)))
    if not counts:
        raise BenchError(f"perf counted no system calls; it needs root or CAP_PERFMON: {output.strip()[-200:]}")


def writeback_cpu() -> dict[str, float]:
    """The CPU seconds of each of the kernel's threads for writeback, on the whole machine."""
    seconds: dict[str, float] = {}
    for name, stat in _read_files(Path("/proc").glob("[0-9]*/stat")):
        command, _, rest = stat.partition("(")[2].rpartition(")")
        fields = rest.split()
        if command.startswith(WRITEBACK_THREADS) and int(fields[6]) & KERNEL_THREAD_FLAG:
            seconds[name] = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
    if not seconds:
        raise BenchError("the kernel's threads are not visible; run this row outside a container")
    return seconds


def written_back_bytes() -> int:
    """The bytes that the whole machine has written from the page cache to disks."""
    pages = re.findall(r"^nr_written (\d+)", Path("/proc/vmstat").read_text(), re.MULTILINE)[0]
    return int(pages) * os.sysconf("SC_PAGE_SIZE")
