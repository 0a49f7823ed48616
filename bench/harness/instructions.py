"""Counts a process's instructions with Valgrind, because most virtual machines have no hardware counters.

The count omits the kernel's instructions. A process runs about five times slower, and fifty times while it is counted.
"""

import re
import shutil
from collections.abc import Callable
from pathlib import Path

from . import BenchError, tools


def check_requirements() -> None:
    if not all(map(shutil.which, ("valgrind", "vgdb"))):
        raise BenchError("instructions cannot be counted without Valgrind")


def prefix(directory: Path) -> tuple[str, ...]:
    """The words before a command whose instructions are to be counted. Valgrind keeps its files in `directory`."""
    check_requirements()
    files = (f"--callgrind-out-file={directory}/callgrind.%p", f"--vgdb-prefix={directory}/vgdb")
    # Without fair scheduling, a busy thread would keep the others from sending heartbeats.
    return "valgrind", "--tool=callgrind", "--instr-atstart=no", "--dump-line=no", "--fair-sched=yes", *files


def count[Result](directory: Path, pid: int, work: Callable[[], Result]) -> tuple[Result, int]:
    """Returns the result of `work`, and the instructions that all threads of the process have executed meanwhile."""

    def command(*words: str) -> None:
        tools.run(["vgdb", f"--vgdb-prefix={directory}/vgdb", f"--pid={pid}", *words], 120)

    command("instrumentation", "on")
    command("zero")
    result = work()
    command("dump")
    command("instrumentation", "off")

    instructions = 0
    for dump in directory.glob(f"callgrind.{pid}.*"):
        instructions += sum(map(int, re.findall(r"^totals: (\d+)", dump.read_text(errors="replace"), re.MULTILINE)))
        dump.unlink()
    if not instructions:
        raise BenchError("Valgrind has counted no instructions")
    return result, instructions
