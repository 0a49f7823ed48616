"""Speeds up the brokers' scan for damaged files, and reads its results.

A test that damages no file runs with `FAST_SCAN`, and fails on any of the `findings`, because a false alarm
would discard a sound replica.
"""

import re
from collections.abc import Iterable
from pathlib import Path

FAST_SCAN: dict[str, object] = {"log.scan.interval.ms": 1000, "log.scan.max.bytes.per.second": 100_000_000}
_FINDING = re.compile(r"damaged-files\.md|Rebuilt \S+ from its segment|Repaired segment ")


def findings(logs: Iterable[Path]) -> list[str]:
    """The lines of these nodes' logs that report damage, a rebuilt index or a repair."""
    lines = ((log, line) for log in logs for line in log.read_text(errors="replace").splitlines())
    return [f"{log.name}: {line}" for log, line in lines if _FINDING.search(line)]
