"""End-to-end latency at a fixed rate, measured from the time at which each record was due."""

import os
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from .. import BenchError
from ..row import CPU_PER_MILLION, GB, P50, P99, Figures, Metric, Row, Session
from .throughput import JSON_RECORD_BYTES

SECTION = "Latency"
PROBE_RATE, PROBE_S = 2000, 2
COLD_MB_PER_S = 100
FULL_CLIENT_S = 10


def create_topic(session: Session) -> None:
    session.prepared = session.topic()


def probe(session: Session, rate: int = PROBE_RATE, size: int = 1024, acks: int = -1) -> Figures:
    return session.probe(session.prepared, rate, session.seconds(PROBE_S), size, acks)


def full_client(session: Session, rate: int, size: int) -> Figures:
    seconds = session.seconds(FULL_CLIENT_S)
    figures = session.load("latency", topic=session.topic(6), rate=rate, secs=seconds, size=size)
    if figures["received"] < rate * seconds:
        raise BenchError(f"{figures['received']} of {rate * seconds} records arrived")
    return figures


def write_backlog(session: Session) -> None:
    create_topic(session)
    size = (PROBE_S + 2) * COLD_MB_PER_S * 10**6
    session.generate("replay", topic=session.topic(), count=session.scaled(size / JSON_RECORD_BYTES))


def probe_beside_cold_reader(session: Session) -> Figures:
    cluster, backlog = session.cluster, session.topics[-1]
    for path in cluster.root.glob(f"data*/{backlog}-0/*.log"):
        with path.open("rb") as segment:
            os.fsync(segment.fileno())
            os.posix_fadvise(segment.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    before = cluster.disk_read_bytes()
    with ThreadPoolExecutor() as pool:
        reader = pool.submit(session.generate, "drain", topic=backlog, rate=COLD_MB_PER_S, secs=PROBE_S + 1)
        figures = probe(session)
    read = reader.result()
    if cluster.disk_read_bytes() - before < read["gb"] * GB / 2:
        raise BenchError("the records did not come from a disk; set TMPDIR to a directory on one")
    return {**figures, "MBps": read["MBps"]}


ACK_P99 = Metric("ack_p99", "producer p99", "ms")

ROWS = [
    Row(
        "probe-2k",
        SECTION,
        "2,000 single records per second",
        (P50, P99, ACK_P99, CPU_PER_MILLION),
        probe,
        prepare=create_topic,
        seconds=85,
    ),
    Row(
        "cold-reader",
        SECTION,
        "2,000 per second beside a reader from disk",
        (ACK_P99, P99, Metric("MBps", f"read rate (at most {COLD_MB_PER_S})", "MB/s", higher_is_better=True)),
        probe_beside_cold_reader,
        prepare=write_backlog,
        seconds=65,
    ),
    Row(
        "probe-10k-256b-acks1",
        SECTION,
        "10,000 single records per second, acks=1",
        (P50, P99, CPU_PER_MILLION),
        partial(probe, rate=10_000, size=256, acks=1),
        prepare=create_topic,
    ),
    Row(
        "latency-2k",
        SECTION,
        "2,000 records per second with franz-go",
        (P50, P99),
        partial(full_client, rate=2000, size=1024),
    ),
    Row(
        "latency-10k-256b",
        SECTION,
        "10,000 records per second with franz-go",
        (P50, P99),
        partial(full_client, rate=10_000, size=256),
    ),
]
