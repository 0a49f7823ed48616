"""`milena mirror` against MirrorMaker 2. Both copy between Milena nodes, and only the mirror's process is measured.

Milena has its defaults. MirrorMaker has its default heap, a task for each core, lz4 and batches of 64 KiB. The mirror
is suspended while a backlog is written, and reads the source through a proxy. A GB is one of compressed batches.
"""

import functools
import time

from .. import BenchError
from ..cluster import Cluster, Setup
from ..mirrors import Mirror, mirroring
from ..processes import suspended
from ..row import CPU_PER_GB, THROUGHPUT, Figures, Metric, Row, Session

SECTION = "Mirroring, against MirrorMaker 2"
# The last release whose MirrorMaker is on Maven Central.
MIRROR_MAKER_KAFKA = "4.3.1"
SETUP = Setup(
    properties="log.retention.check.interval.ms=1000\n",
    kafka=MIRROR_MAKER_KAFKA,
    proxied=True,
    milena_nodes=True,
)
PARTITIONS, MANY_PARTITIONS = 16, 1000
# About 240 MB with lz4.
RECORDS = 2_000_000
# Each partition keeps at least twice the records of a round, so retention never overtakes the mirror.
SEGMENT_BYTES = 32 << 20
ROUND_TRIP_MS = 50
ATTRIBUTES_LOW_BYTE, CODEC_MASK, LZ4 = 22, 7, 3


def write_backlog(session: Session, topic: str, partitions: int) -> Figures:
    load = {"compression": "lz4", "batch": 64 << 10, "clients": 4, "count": session.scaled(RECORDS)}
    return session.produce("spread", topic, partitions, **load)


def await_copy(mirror: Mirror, partitions: int, records: int) -> None:
    Session(mirror.target, 1).await_records(mirror.topic, partitions, records)


def check_copy(mirror: Mirror) -> None:
    if mirror.source.offsets(mirror.topic) != mirror.target.offsets(mirror.topic):
        raise BenchError("the end offsets of the target differ from those of the source")
    # Retention can delete older segments at any time.
    segments = sorted(mirror.target.data(1).glob(f"{mirror.topic}-0/*.log"), reverse=True)
    with next(segment for segment in segments if segment.stat().st_size).open("rb") as newest:
        if newest.read(ATTRIBUTES_LOW_BYTE + 1)[-1] & CODEC_MASK != LZ4:
            raise BenchError("the target's records are not compressed with lz4")


def create_topic(session: Session, partitions: int, *configs: str) -> str:
    """Creates a topic that stays until the cluster stops, because deleting it would stop its mirror."""
    session.topic(partitions, *configs)
    return session.topics.pop()


@functools.cache
def shared_mirror(source: Cluster, scale: float) -> Mirror:
    """The mirror that runs until the cluster stops, so that MirrorMaker stays warm from one row to the next."""
    retention = (f"segment.bytes={SEGMENT_BYTES}", f"retention.bytes={round(SEGMENT_BYTES * max(1, scale))}")
    topic = create_topic(Session(source, scale), PARTITIONS, *retention)
    return source.resources.enter_context(mirroring(source, topic, PARTITIONS))


def start_shared_mirror(session: Session) -> None:
    mirror = shared_mirror(session.cluster, session.scale)
    await_copy(mirror, PARTITIONS, session.record_count(mirror.topic, PARTITIONS))


def copy_backlog(session: Session, round_trip_ms: float) -> Figures:
    """The mirror is suspended while the backlog is written, so that the producer neither limits nor disturbs it."""
    mirror = shared_mirror(session.cluster, session.scale)

    def work() -> Figures:
        with suspended(mirror.process):
            size_gb = write_backlog(session, mirror.topic, PARTITIONS)["gb"]
            records = session.record_count(mirror.topic, PARTITIONS)
        resumed = time.monotonic()
        await_copy(mirror, PARTITIONS, records)
        return {"gb": size_gb, "MBps": size_gb * 1000 / (time.monotonic() - resumed)}

    with session.cluster.delayed_network(round_trip_ms):
        figures = session.measure(work, mirror)
    check_copy(mirror)
    return figures


def peak_memory(session: Session) -> Figures:
    partitions = session.scaled(MANY_PARTITIONS, least=PARTITIONS)
    topic = session.topic(partitions)
    write_backlog(session, topic, partitions)
    with mirroring(session.cluster, topic, partitions) as mirror:
        await_copy(mirror, partitions, session.record_count(topic, partitions))
        check_copy(mirror)
        return {"peak_mb": mirror.peak_mib()}


ROWS = [
    Row(
        "mirror-lz4",
        SECTION,
        "Mirror a backlog of lz4 batches",
        (CPU_PER_GB, THROUGHPUT),
        functools.partial(copy_backlog, round_trip_ms=0),
        SETUP,
        start_shared_mirror,
        seconds=170,
    ),
    Row(
        f"mirror-{ROUND_TRIP_MS}ms",
        SECTION,
        f"Mirror with {ROUND_TRIP_MS} ms per round trip to the source",
        (THROUGHPUT, CPU_PER_GB),
        functools.partial(copy_backlog, round_trip_ms=ROUND_TRIP_MS),
        SETUP,
        start_shared_mirror,
        seconds=80,
    ),
    Row(
        "mirror-memory",
        SECTION,
        f"Mirror a backlog in {MANY_PARTITIONS:,} partitions",
        (Metric("peak_mb", "peak memory", "MiB"),),
        peak_memory,
        SETUP,
        warm_up=False,
        rounds_max=1,
        seconds=50,
    ),
]
