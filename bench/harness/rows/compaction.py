"""The throughput of the log cleaner, from enabling compaction until the closed segments are cleaned."""

import os

from .. import tools
from ..row import CPU_PER_GB, GB, THROUGHPUT, Figures, Row, Session
from .throughput import JSON_RECORD_BYTES

RECORDS, KEYS = 1_000_000, 100_000
SEGMENT_BYTES_MIN = 1 << 20
ALL_BROKERS = ("--alter", "--entity-type", "brokers", "--entity-default")


def cleaned_offset(session: Session, topic: str) -> int:
    checkpoint = session.cluster.data(1) / "cleaner-offset-checkpoint"
    entries = [line.split() for line in checkpoint.read_text().splitlines()] if checkpoint.exists() else []
    return next((int(entry[2]) for entry in entries if entry[:2] == [topic, "0"]), 0)


def compact(session: Session) -> Figures:
    """Fills a topic, enables compaction, and waits until all segments but the active one are cleaned."""
    cluster = session.cluster
    records = session.scaled(RECORDS, least=20_000)
    segment_bytes = max(SEGMENT_BYTES_MIN, records * JSON_RECORD_BYTES // 4 - 200_000)
    topic = session.topic(1, f"segment.bytes={segment_bytes}", "min.cleanable.dirty.ratio=0.01")
    session.generate("replay", topic=topic, count=records, keys=session.scaled(KEYS))
    *closed, active = sorted((cluster.data(1) / f"{topic}-0").glob("*.log"))
    size = sum(segment.stat().st_size for segment in closed)
    os.sync()

    def work() -> None:
        cluster.tool("kafka-configs", "--alter", "--topic", topic, "--add-config", "cleanup.policy=compact")
        tools.wait_until("the log is compacted", lambda: cleaned_offset(session, topic) >= int(active.stem), 120, 0.01)

    figures = session.timed(work)
    return {**figures, "cpu_per_gb": figures["cpu"] / size * GB, "MBps": size / 1e6 / figures["secs"]}


def shorten_backoff(session: Session) -> None:
    session.cluster.tool("kafka-configs", *ALL_BROKERS, "--add-config", "log.cleaner.backoff.ms=20")


def restore_backoff(session: Session) -> None:
    session.cluster.tool("kafka-configs", *ALL_BROKERS, "--delete-config", "log.cleaner.backoff.ms")


ROWS = [
    Row(
        "compaction",
        "Compaction",
        "Compact ten records per key",
        (THROUGHPUT, CPU_PER_GB),
        compact,
        prepare=shorten_backoff,
        finish=restore_backoff,
        seconds=45,
    ),
]
