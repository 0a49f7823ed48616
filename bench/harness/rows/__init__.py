"""The catalog of rows. To add rows, put a module with a list `ROWS` into this directory."""

import importlib
import pkgutil
from dataclasses import dataclass

from .. import published
from ..row import Row

WARM_UP_S = 90
PUBLISHED_SUITE = "published"


@dataclass(frozen=True)
class Suite:
    """If the rows must finish within `minutes`, their warm-ups are cut short as necessary."""

    minutes: float | None
    rows: tuple[str, ...]
    # The longest warm-up of one broker for one row.
    warm_up_s: float = WARM_UP_S


# Rows with the same setup are adjacent, so that they share running brokers.
SUITES = {
    PUBLISHED_SUITE: Suite(minutes=None, rows=tuple(published.BY_ROW), warm_up_s=1200),
    "small": Suite(
        minutes=22,
        rows=("small-1000", "small-200", "small-counts", "small-streams", "small-secure"),
        warm_up_s=600,
    ),
    "readme": Suite(
        minutes=14,
        rows=(
            "cold-start",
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
        ),
    ),
    # Three JVMs on two cores need over four minutes to warm up.
    "replicated": Suite(
        minutes=13,
        rows=(
            "replicated",
            "replicated-counts",
            "replicated-latency",
            "replicated-1000",
            "failover-leader",
            "failover-silent",
        ),
        warm_up_s=280,
    ),
    "replicated-tls": Suite(minutes=6.5, rows=("replicated-tls",), warm_up_s=280),
    "distant": Suite(minutes=8.5, rows=("distant-2ms", "distant-50ms"), warm_up_s=280),
    "zones": Suite(minutes=8, rows=("zones-0ms", "zones-2ms", "zones-50ms", "zones-bytes")),
    "sustained": Suite(minutes=11, rows=("sustained-none", "sustained-lz4"), warm_up_s=45),
    "synced": Suite(minutes=5, rows=("synced", "synced-2ms")),
    "mirror": Suite(minutes=5, rows=("mirror-memory", "mirror-lz4", "mirror-50ms")),
    # The rows with a warm-up of Apache Kafka are last, so that they get all the remaining time.
    "tiered": Suite(
        minutes=4.5,
        rows=("tiered-s3", "tiered-s3-50ms", "tiered-memory", "tiered-catch-up", "tiered-latency", "tiered-reader"),
    ),
}
# The order of the tables. Other sections follow.
SECTIONS = (
    "Replicated volume",
    "Many small requests",
    "Small JSON records",
    "Records of 1 KiB",
    "Sustained writes",
    "Synced writes",
    "Java clients",
    "Latency",
    "Three nodes",
    "Distance between brokers",
)


def catalog() -> list[Row]:
    modules = (importlib.import_module(f"{__name__}.{module.name}") for module in pkgutil.iter_modules(__path__))
    rows: list[Row] = [row for module in modules for row in module.ROWS]
    return sorted(rows, key=lambda row: SECTIONS.index(row.section) if row.section in SECTIONS else len(SECTIONS))
