"""The catalog of rows. To add rows, put a module with a list `ROWS` into this directory."""

import importlib
import pkgutil
from dataclasses import dataclass

from ..row import Row


@dataclass(frozen=True)
class Suite:
    """Rows that finish within `minutes`, because their warm-ups are cut short if necessary."""

    minutes: float
    rows: tuple[str, ...]


# Rows with the same setup are adjacent, so that they share running brokers.
SUITES = {
    "readme": Suite(
        minutes=19,
        rows=(
            "cold-start",
            "first-record",
            "produce-smallbatch",
            "json-none",
            "json-lz4",
            "json-zstd",
            "json-snappy",
            "json-gzip",
            "produce-1k",
            "consume-1k",
            "produce-tls",
            "consume-tls",
            "probe-2k",
            "cold-reader",
            "java-producer",
            "java-consumer",
            "compaction",
            "idle-connections",
            "replicated",
            "replicated-latency",
            "failover-leader",
            "replicated-tls",
        ),
    ),
    "coordinators": Suite(minutes=5, rows=("transactions-10x1000", "commits-5k", "shares-10", "handshakes-tls")),
    # The rows with a warm-up of Apache Kafka are last, so that they get all the remaining time.
    "tiered": Suite(
        minutes=2.9, rows=("tiered-s3", "tiered-s3-50ms", "tiered-memory", "tiered-catch-up", "tiered-latency")
    ),
}
# The order of the tables. Other sections follow.
SECTIONS = ("Small JSON records", "Records of 1 KiB", "Java clients", "Latency", "Three nodes")


def catalog() -> list[Row]:
    modules = (importlib.import_module(f"{__name__}.{module.name}") for module in pkgutil.iter_modules(__path__))
    rows: list[Row] = [row for module in modules for row in module.ROWS]
    return sorted(rows, key=lambda row: SECTIONS.index(row.section) if row.section in SECTIONS else len(SECTIONS))
