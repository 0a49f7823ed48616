"""End-to-end latency at a fixed rate, measured from the time at which each record was due."""

import os
from concurrent.futures import ThreadPoolExecutor

from .. import BenchError
from ..row import CPU_PER_MILLION, GB, P50, P99, Figures, Metric, Row, Session
from .throughput import JSON_RECORD_BYTES

SECTION = "Latency"
PROBE_RATE, PROBE_S = 2000, 2
COLD_MB_PER_S = 100


def create_topic(session: Session) -> None:
    session.prepared = session.topic()


def probe(session: Session, rate: int = PROBE_RATE) -> Figures:
    return session.probe(session.prepared, rate, session.seconds(PROBE_S))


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
]
