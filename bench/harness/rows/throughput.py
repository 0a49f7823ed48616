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
    Metric,
    Row,
    Session,
)

JSON, LARGE, OTHER = "Small JSON records", "Records of 1 KiB", "Other loads"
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


def fill(session: Session, size_gb: float, size: int = 1024) -> None:
    session.prepared = session.topic(6)
    session.generate("produce", topic=session.prepared, bytes=session.scaled(size_gb * GB), size=size)


def consume(session: Session, size_gb: float, size: int = 1024, tls: bool = False) -> Figures:
    expected = session.scaled(size_gb * GB) // size * size
    figures = session.load("consume", tls, topic=session.prepared, bytes=expected, size=size)
    if figures["gb"] * GB < expected - size:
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


def handshakes(session: Session, resumed: bool) -> Figures:
    count = session.scaled(1000)
    figures = session.load("handshakes", True, conns=count, resumed=resumed)
    return {**figures, "cpu_ms": figures["cpu"] / count * 1000, "rate": count / figures["secs"]}


HANDSHAKES = (Metric("cpu_ms", "CPU per connection", "ms"), Metric("rate", "connections per second", "", True))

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
    Row("produce-100b", OTHER, "Produce records of 100 bytes", PER_GB, partial(produce, size_gb=0.125, size=100)),
    Row(
        "consume-100b",
        OTHER,
        "Consume records of 100 bytes",
        PER_GB,
        partial(consume, size_gb=0.125, size=100),
        prepare=partial(fill, size_gb=0.125, size=100),
    ),
    Row(
        "produce-8-clients",
        OTHER,
        "Produce 64 KiB batches with 8 clients",
        PER_GB,
        partial(produce, size_gb=0.5, partitions=24, clients=8, batch=65536),
    ),
    Row(
        "produce-lz4",
        OTHER,
        "Produce one repeated value with lz4",
        PER_GB,
        partial(produce, size_gb=1, compression="lz4"),
    ),
    Row("handshakes-tls", OTHER, "Full TLS handshakes", HANDSHAKES, partial(handshakes, resumed=False), seconds=60),
    Row("resumed-tls", OTHER, "TLS handshakes that try to resume", HANDSHAKES, partial(handshakes, resumed=True)),
]
