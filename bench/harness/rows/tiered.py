"""Reads from remote storage, and what uploads and such reads cost other clients.

Both brokers use the filesystem backend with chunks of 4 MiB, and the page cache holds the objects. Apache Kafka is the
last release that runs Aiven's plugin, with a memory cache of 128 MiB and 16 MiB of prefetching. In `tiered-latency`, a
second producer writes 33 MB/s: first to a local topic, and then to a tiered one beside a remote reader.

The rows `tiered-s3*` measure Milena alone, because the plugin's S3 backend is not on Maven Central. MinIO runs on the
same cores, and a proxy adds the delay and counts the bytes. They need `micromamba`, or MinIO's path in `MINIO_BIN`.
"""

import dataclasses
import os
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from .. import BenchError, stores, tools
from ..cluster import Setup
from ..row import CPU_PER_GB, GB, THROUGHPUT, Fairness, Figures, Metric, Row, Session
from .latency import COLD_MB_PER_S, PROBE_S, probe
from .throughput import JSON_RECORD_BYTES

SECTION = "Tiered storage"
MIB = 1 << 20
# Several times the cache of either broker, so that a repeated read goes to the store again.
BACKLOG_GB = 0.5
# The second producer of the latency row.
WRITER_RATE, WRITER_RECORD_BYTES, WRITER_SEGMENT_MIB = 500, 64 << 10, 16
UNLIMITED_MB_PER_S = 10**6
EARLIEST_LOCAL, LATEST_TIERED, LATEST = -4, -5, -1

PROPERTIES = """\
remote.log.manager.task.interval.ms=200
log.retention.check.interval.ms=200
rlmm.config.remote.log.metadata.topic.num.partitions=1
rlmm.config.remote.log.metadata.topic.replication.factor=1
rlmm.config.remote.log.metadata.topic.min.isr=1
"""
FILESYSTEM = Setup(properties=PROPERTIES, kafka=stores.PLUGIN_KAFKA, service=stores.filesystem)


def offset(session: Session, topic: str, time: int) -> int:
    return session.cluster.offsets(topic, time).get(0, -1)


def write_backlog(session: Session, segment_mib: int = 64, size_gb: float = BACKLOG_GB) -> None:
    """Fills a topic, and waits until none of its records is on the broker's disk."""
    topic = session.prepared = session.topic(1, "remote.storage.enable=true", f"segment.bytes={segment_mib * MIB}")
    session.generate("replay", topic=topic, count=session.scaled(size_gb * GB / JSON_RECORD_BYTES))
    session.cluster.tool("kafka-configs", "--alter", "--topic", topic, "--add-config", "local.retention.ms=1")
    end = offset(session, topic, LATEST)
    tools.wait_until(f"{topic} is only remote", lambda: offset(session, topic, EARLIEST_LOCAL) == end, pause_s=0.2)


def read_backlog(session: Session) -> Figures:
    figures = session.generate("drain", topic=session.prepared, rate=UNLIMITED_MB_PER_S, secs=60)
    if figures["offset"] != figures["high_watermark"]:
        raise BenchError(f"only {figures['offset']} of {figures['high_watermark']} records arrived within a minute")
    return figures


def catch_up(session: Session) -> Figures:
    return session.measure(partial(read_backlog, session))


def catch_up_counting_downloads(session: Session) -> Figures:
    before = stores.DOWNLOADS.bytes
    figures = catch_up(session)
    return {**figures, "downloaded": (stores.DOWNLOADS.bytes - before) / (figures["gb"] * GB)}


def memory(session: Session) -> Figures:
    def work() -> Figures:
        write_backlog(session, segment_mib=256)
        return read_backlog(session)

    idle = session.cluster.resident_mib()
    figures = session.measure(work)
    return {**figures, "above_idle_mb": figures["peak_mb"] - idle}


def create_latency_topics(session: Session) -> None:
    """The session's topics become the backlog, the second producer's two topics, and the probe's topic."""
    write_backlog(session, size_gb=(PROBE_S + 1) * COLD_MB_PER_S / 1000)
    for is_tiered in ("false", "true"):
        session.topic(1, f"remote.storage.enable={is_tiered}", f"segment.bytes={WRITER_SEGMENT_MIB * MIB}")
    session.prepared = session.topic()


def probe_beside_writer(session: Session, topic: str) -> Figures:
    load = [WRITER_RATE, session.seconds(PROBE_S), WRITER_RECORD_BYTES, -1]
    with ThreadPoolExecutor() as pool:
        writer = pool.submit(tools.run, [tools.probe(), session.cluster.address(1), topic, *load])
        figures = probe(session)
    writer.result()
    return figures


def latency(session: Session) -> Figures:
    backlog, local, tiered, _ = session.topics
    without = probe_beside_writer(session, local)["ack_p99"]
    uploaded = offset(session, tiered, LATEST_TIERED)
    with ThreadPoolExecutor() as pool:
        reader = pool.submit(session.generate, "drain", topic=backlog, rate=COLD_MB_PER_S, secs=PROBE_S + 1)
        figures = probe_beside_writer(session, tiered)
    if offset(session, tiered, LATEST_TIERED) <= uploaded:
        raise BenchError("no segment was uploaded during the round")
    factor = figures["ack_p99"] / without
    return {**figures, "without_p99": without, "factor": factor, "MBps": reader.result()["MBps"]}


def create_reader_topics(session: Session) -> None:
    """The session's topics become a remote backlog, a local one of the same size, and the probe's topic."""
    size_gb = (PROBE_S + 2) * COLD_MB_PER_S / 1000
    write_backlog(session, size_gb=size_gb)
    session.generate("replay", topic=session.topic(), count=session.scaled(size_gb * GB / JSON_RECORD_BYTES))
    session.prepared = session.topic()
    os.sync()


def probe_beside_reader(session: Session, topic: str) -> Figures:
    with ThreadPoolExecutor() as pool:
        reader = pool.submit(session.generate, "drain", topic=topic, rate=COLD_MB_PER_S, secs=PROBE_S + 1)
        figures = probe(session)
    if not reader.result()["offset"]:
        raise BenchError(f"the reader of {topic} received no record")
    return {**figures, "MBps": reader.result()["MBps"]}


def compare_readers(session: Session) -> Figures:
    remote_topic, local_topic, _ = session.topics
    local, remote = (probe_beside_reader(session, topic) for topic in (local_topic, remote_topic))
    factor = remote["ack_p99"] / local["ack_p99"]
    return {**remote, "local_p99": local["ack_p99"], "factor": factor, "local_MBps": local["MBps"]}


def s3_row(name: str, title: str, delay_s: float) -> Row:
    setup = Setup(properties=PROPERTIES, milena_only=True, service=partial(stores.minio, delay_s=delay_s))
    metrics, prepare = (THROUGHPUT, CPU_PER_GB), partial(write_backlog, size_gb=0.3)
    return Row(name, SECTION, title, metrics, catch_up, setup, prepare, warm_up=False, rounds_max=3, seconds=10)


ROWS = [
    Row(
        "tiered-catch-up",
        SECTION,
        "Catch up from the filesystem backend",
        (THROUGHPUT, CPU_PER_GB),
        catch_up,
        FILESYSTEM,
        prepare=write_backlog,
        seconds=50,
    ),
    Row(
        "tiered-latency",
        SECTION,
        "2,000 per second beside uploads and a catch-up read",
        (
            Metric("ack_p99", "producer p99", "ms"),
            Metric("without_p99", "producer p99 without them", "ms"),
            Metric("factor", "p99 with them, divided by p99 without", ""),
            Metric("MBps", f"read rate (at most {COLD_MB_PER_S})", "MB/s", higher_is_better=True),
        ),
        latency,
        FILESYSTEM,
        prepare=create_latency_topics,
        rounds_max=3,
        seconds=70,
        fairness=Fairness.WITH_SPARE_CPU,
    ),
    Row(
        "tiered-reader",
        SECTION,
        "2,000 per second beside a remote reader",
        (
            Metric("ack_p99", "producer p99", "ms"),
            Metric("local_p99", "producer p99 beside a local reader", "ms"),
            Metric("factor", "the first divided by the second", "", is_compared=False),
            Metric("MBps", f"remote read rate (at most {COLD_MB_PER_S})", "MB/s", higher_is_better=True),
            Metric("local_MBps", f"local read rate (at most {COLD_MB_PER_S})", "MB/s", is_compared=False),
        ),
        compare_readers,
        FILESYSTEM,
        prepare=create_reader_topics,
        seconds=100,
        fairness=Fairness.WITH_SPARE_CPU,
    ),
    Row(
        "tiered-memory",
        SECTION,
        "Upload and read segments of 256 MiB",
        (Metric("above_idle_mb", "peak memory above idle", "MiB"),),
        memory,
        dataclasses.replace(FILESYSTEM, production_jvm=False),
        warm_up=False,
        rounds_max=1,
        seconds=15,
    ),
    s3_row("tiered-s3", "Catch up from MinIO", 0),
    dataclasses.replace(
        s3_row("tiered-s3-50ms", "Catch up from MinIO with 50 ms added to each request", 0.05),
        metrics=(THROUGHPUT, CPU_PER_GB, Metric("downloaded", "bytes downloaded per byte consumed", "")),
        round=catch_up_counting_downloads,
        baseline="tiered-s3",
    ),
]
