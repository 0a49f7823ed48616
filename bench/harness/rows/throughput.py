"""The cost of producing and consuming on one node.

In `json-*`, a raw client repeats prepared batches of 64 KiB before compression, to one partition, with five requests in
flight. The other rows use franz-go. The floor omits parsing, checking records, indexes and responses.
"""

from functools import partial

from .. import BenchError, tools
from ..row import (
    CPU_PER_GB,
    CPU_PER_MILLION,
    GB,
    RECORD_RATE,
    THROUGHPUT,
    Figures,
    Row,
    Session,
)

JSON, LARGE = "Small JSON records", "Records of 1 KiB"
RECORD_BYTES = 1024
JSON_RECORD_BYTES = 215
PER_GB = (CPU_PER_GB, THROUGHPUT)
SMALL_BATCH_PARTITIONS, SMALL_BATCHES = 32, {"batch": 16384, "linger": "0s"}


def produce(session: Session, size_gb: float, partitions: int = 6, tls: bool = False, **flags: object) -> Figures:
    """Produces incompressible records with franz-go, acks=all and idempotence."""
    topic, size = session.topic(partitions), session.scaled(size_gb * GB)
    tools.touch_memory(size * len(session.cluster.nodes))
    return session.produce("produce", topic, partitions, tls, bytes=size, **flags)


def produce_small_batches(session: Session, size_gb: float) -> Figures:
    return produce(session, size_gb, SMALL_BATCH_PARTITIONS, False, **SMALL_BATCHES)


def fill(session: Session, size_gb: float) -> None:
    session.prepared = session.topic(6)
    session.generate("produce", topic=session.prepared, bytes=session.scaled(size_gb * GB), size=RECORD_BYTES)


def consume(session: Session, size_gb: float, tls: bool = False) -> Figures:
    expected = session.scaled(size_gb * GB) // RECORD_BYTES * RECORD_BYTES
    figures = session.load("consume", tls, topic=session.prepared, bytes=expected, size=RECORD_BYTES)
    if figures["gb"] * GB < expected - RECORD_BYTES:
        raise BenchError(f"only {figures['gb']} GB of {expected / GB} GB arrived")
    return figures


def replay(session: Session, codec: str, records: int) -> Figures:
    topic, count = session.topic(), session.scaled(records)
    tools.touch_memory(count * JSON_RECORD_BYTES // (1 if codec == "none" else 2))
    return session.load("replay", topic=topic, compression=codec, count=count)


def json_row(codec: str, records: int) -> Row:
    title = "200-byte JSON, " + ("uncompressed" if codec == "none" else codec)
    run = partial(replay, codec=codec, records=records)
    metrics = (CPU_PER_MILLION, RECORD_RATE)
    return Row(f"json-{codec}", JSON, title, metrics, run, floor=Session.floor)


ROWS = [
    json_row("none", 2_000_000),
    json_row("lz4", 2_000_000),
    json_row("snappy", 2_000_000),
    json_row("zstd", 1_500_000),
    json_row("gzip", 1_000_000),
    Row(
        "produce-smallbatch",
        LARGE,
        "Produce 16 KiB batches to 32 partitions",
        PER_GB,
        partial(produce_small_batches, size_gb=0.25),
        # It is the first row of its cluster, so it also warms up the code that all rows share.
        seconds=75,
        floor=Session.floor,
    ),
    Row(
        "produce-1k",
        LARGE,
        "Produce 1 MiB batches",
        PER_GB,
        partial(produce, size_gb=0.5),
        floor=Session.floor,
    ),
    Row(
        "consume-1k",
        LARGE,
        "Consume with one client",
        PER_GB,
        partial(consume, size_gb=0.5),
        prepare=partial(fill, size_gb=0.5),
    ),
    Row(
        "produce-tls",
        LARGE,
        "Produce over TLS",
        PER_GB,
        partial(produce, size_gb=0.4, tls=True),
        seconds=50,
        floor=partial(Session.floor, tls=True),
    ),
    Row(
        "consume-tls",
        LARGE,
        "Consume over TLS",
        PER_GB,
        partial(consume, size_gb=0.4, tls=True),
        prepare=partial(fill, size_gb=0.4),
    ),
]
