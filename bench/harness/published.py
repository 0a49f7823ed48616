"""The lines that the manual publishes, and the conditions under which a row's results may be published."""

from dataclasses import dataclass
from typing import Any

from . import fairness, rounds
from .results import Comparison, Summary
from .row import Metric, Row

# The profile of `cargo run --release`, which every reader can build.
PROFILE = "release"


@dataclass(frozen=True)
class Entry:
    """`metrics` are the keys of the row's lines in bench/README.md, and `summary` of those in README.md.

    A row without lines is measured without Apache Kafka, and appears only in the table of floors.
    """

    row: str
    title: str
    metrics: tuple[str, ...] = ()
    summary: tuple[str, ...] = ()


CPU_PER_RECORD, CPU_PER_GB = "cpu_per_million", "cpu_per_gb"
VOLUME = ("MBps", CPU_PER_GB)
ROUTINE_EVENTS = (
    "retention",
    "rolling",
    "compaction",
    "delete-records",
    "create-topics",
    "delete-topics",
    "broker-moves",
    "directory-moves",
    "leader-change",
)
# The rows are measured in this order. Those with the same setup are adjacent, so that they share warm brokers.
ENTRIES = (
    Entry("replicated-java", "Three nodes, Java's default producer at full speed", VOLUME),
    Entry("replicated-java-256k", "Three nodes, Java's producer with 256 KiB batches", VOLUME),
    Entry("replicated-java-fixed", "Three nodes, Java's default producer at 5 MB/s", (CPU_PER_GB, "e2e_p99")),
    Entry(
        "small-100",
        "Three nodes, Java clients, 100 records per second",
        (CPU_PER_RECORD, "e2e_p50", "e2e_p99"),
        ("e2e_p99",),
    ),
    Entry("small-200", "Three nodes, Java clients, 200 records per second"),
    Entry("small-1000", "Three nodes, Java clients, 1,000 records per second"),
    Entry("replicated", "Three nodes, 16 KiB batches"),
    # They restart a node, so they are the last rows of their cluster.
    Entry("failover-leader", "A leader's process is killed", ("resumed_s",)),
    Entry("failover-silent", "A leader's machine goes silent", ("resumed_s",), ("resumed_s",)),
    Entry(
        "typical",
        "Three monitored nodes, librdkafka, TLS, 1,000 partitions",
        ("core_percent", "unmonitored_core_percent"),
    ),
    Entry("cold-start", "A new node", ("ready_s", "rss_mb"), ("ready_s", "rss_mb")),
    Entry("replicated-java-2ms", "Three nodes 2 ms apart, Java's default producer at full speed", VOLUME, VOLUME),
    Entry("replicated-java-256k-2ms", "Three nodes 2 ms apart, Java's producer with 256 KiB batches", VOLUME),
    Entry("pipelining-50ms", "50 ms between brokers, 1 producer with five requests in flight", ("small", "large")),
    Entry("remote-transactions-2ms", "2 ms between brokers, 1 producer", ("rate",)),
    Entry("remote-transactions-50ms", "50 ms between brokers, 24 producers", ("rate",)),
    Entry("remote-acks-2ms", "2 ms between brokers, 1 queue consumer", ("rate",)),
    Entry("remote-acks-50ms", "50 ms between brokers, 24 queue consumers", ("rate",)),
    Entry("sick-disk-slow", "One of three nodes has a slow disk for 20 s", ("bad_s",)),
    Entry("sick-packet-loss", "With demotion on, a node loses a fifth of its packets for 20 s", ("bad_s",)),
    Entry("slow-syncs", "Routine events of two nodes whose syncs take 80 ms", ("wait", *ROUTINE_EVENTS)),
    Entry("json-lz4", "One node, producing 200-byte JSON with lz4", (CPU_PER_RECORD,)),
    Entry("produce-smallbatch", "One node, producing 16 KiB batches", (CPU_PER_GB,)),
    Entry("consume-1k", "One node, one consumer", (CPU_PER_GB, "MBps")),
    Entry("consume-tls", "One node, one consumer with TLS", (CPU_PER_GB,)),
    Entry("probe-2k", "One node, 2,000 single records per second", ("e2e_p50", "e2e_p99")),
    # It is last, because the brokers' tables of connections stay large afterwards.
    Entry("idle-connections", "10,000 idle connections", ("kib",)),
)
BY_ROW = {entry.row: entry for entry in ENTRIES}


def metrics(row: Row, keys: tuple[str, ...]) -> list[Metric]:
    return [metric for metric in row.metrics if metric.key in keys]


def objection(row: Row, brokers: dict[str, Any]) -> str | None:
    """The reason why these results may not be published, if there is one."""
    if any("error" in measured for measured in brokers.values()):
        return "a broker has failed"
    for metric in metrics(row, BY_ROW[row.name].metrics):
        kafka = brokers["kafka"]
        if not fairness.is_warm("kafka", kafka, metric):
            return f"Apache Kafka was not warm: it kept improving, or its JIT took over {rounds.JIT_SHARE_MAX:.0%}"
        if not fairness.permits_ratio(row, brokers, metric):
            return f"the cores were over {fairness.BUSY_SHARE_MAX:.0%} busy"
        if not Comparison.of(Summary.of(kafka, metric), Summary.of(brokers["milena"], metric), metric):
            return f"a median of the {metric.title} is zero, so there is no ratio"
    return None
