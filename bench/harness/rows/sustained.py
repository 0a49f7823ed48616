"""Writes that last long enough for the kernel to write them to disk and for retention to delete them.

The batches are those of `json-*`. Writeback is the CPU time of the kernel's worker, journal and reclaim threads on the
whole machine, including a final `sync`.
"""

import os
from functools import partial

from .. import BenchError, counters
from ..cluster import Setup
from ..row import GB, Figures, Metric, Row, Session
from .throughput import JSON_RECORD_BYTES

SECTION = "Sustained writes"
SETUP = Setup(properties="log.retention.check.interval.ms=1000\n")
DURATION_S, DURATION_S_MIN, WARM_UP_ROUND_S = 120, 4, 4
# Records are kept for 48 s of the 120. By default, Linux writes a page back after 30 to 35 s.
RETAINED_SHARE = 0.4
PARTITIONS, SEGMENTS_RETAINED = 6, 4
BATCH_BYTES, BATCHES_PER_S = 64 << 10, 1500
RECORD_RATE = BATCHES_PER_S * BATCH_BYTES / JSON_RECORD_BYTES
# The bytes on disk for each uncompressed byte.
STORED_SHARES = {"none": 1, "lz4": 0.55}
EARLIEST = -2

METRICS = (
    Metric("total_per_million", "CPU per million records, with writeback", "s"),
    Metric("cpu_per_million", "of which in the broker", "s"),
    Metric("ack_p99", "producer p99", "ms"),
    Metric("rps", f"records per second (at most about {round(RECORD_RATE, -4):,.0f})", "", higher_is_better=True),
    Metric("written_share", "bytes written to disk per byte produced", "", is_compared=False),
)


def create_topic(session: Session, codec: str, seconds: float) -> str:
    retained = BATCHES_PER_S * BATCH_BYTES * STORED_SHARES[codec] * seconds * RETAINED_SHARE / PARTITIONS
    configs = (f"retention.bytes={retained:.0f}", f"segment.bytes={retained / SEGMENTS_RETAINED:.0f}")
    return session.topic(PARTITIONS, *configs)


def write(session: Session, codec: str, seconds: float) -> Figures:
    seconds = max(DURATION_S_MIN, seconds * session.scale)
    topic = create_topic(session, codec, seconds)
    pace = {"clients": PARTITIONS, "interval": f"{PARTITIONS / BATCHES_PER_S}s", "duration": f"{seconds}s"}
    os.sync()
    kernel, written = counters.writeback_cpu(), counters.written_back_bytes()
    figures = session.produce("spread", topic, PARTITIONS, compression=codec, batch=BATCH_BYTES, **pace)
    # The last records must be charged for their writeback too.
    os.sync()
    kernel_s = counters.increase(kernel, counters.writeback_cpu())
    figures["total_per_million"] = (figures["cpu"] + kernel_s) / figures["records"] * 1e6
    figures["written_share"] = (counters.written_back_bytes() - written) / (figures["gb"] * GB)
    return figures


def write_and_check_retention(session: Session, codec: str) -> Figures:
    figures = write(session, codec, DURATION_S)
    if min(session.cluster.offsets(session.topics[-1], EARLIEST).values()) == 0:
        raise BenchError(f"retention deleted nothing in a partition, at {figures['rps']:.0f} records per second")
    return figures


def sustained_row(codec: str) -> Row:
    return Row(
        f"sustained-{codec}",
        SECTION,
        "Two minutes of JSON with retention, " + ("uncompressed" if codec == "none" else codec),
        METRICS,
        partial(write_and_check_retention, codec=codec),
        SETUP,
        warm_up_round=partial(write, codec=codec, seconds=WARM_UP_ROUND_S),
        rounds_max=1,
        seconds=320,
    )


ROWS = [sustained_row(codec) for codec in STORED_SHARES]
