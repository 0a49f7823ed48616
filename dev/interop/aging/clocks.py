"""A wall clock that can be stepped. Only the processes that run under its prefix see it."""

import mmap
import time
from pathlib import Path

from launcher import DIES_WITH_CALLER, milena, run

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS
FILE_BYTES = 1 << 20
# The kernel takes file times from this clock.
CLOCK_REALTIME_COARSE = 5


class Clock:
    def __init__(self, folder: Path) -> None:
        library = folder / "clock.so"
        run(["cc", "-std=c23", "-O1", "-shared", "-fPIC", Path(__file__).with_name("clock.c"), "-o", library, "-ldl"])
        steps = folder / "clock"
        steps.write_bytes(bytes(FILE_BYTES))
        with steps.open("r+b") as file:
            self.words = memoryview(mmap.mmap(file.fileno(), FILE_BYTES)).cast("q")
        self.offset_ms = 0
        self.prefix = [*DIES_WITH_CALLER, "env", f"LD_PRELOAD={library}", f"CLOCK_FILE={steps}"]

    def step(self, ms: int) -> None:
        self.offset_ms += ms
        index = 1 + 2 * self.words[0]
        self.words[index] = time.clock_gettime_ns(CLOCK_REALTIME_COARSE)
        self.words[index + 1] = self.offset_ms * 1_000_000
        self.words[0] += 1

    def now_ms(self) -> int:
        return time.time_ns() // 1_000_000 + self.offset_ms

    def command(self, *arguments: object) -> list[object]:
        """One of Milena's commands under this clock."""
        return [*self.prefix, milena().start[0], *arguments]
