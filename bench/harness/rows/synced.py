"""Writes that are synced before they are acknowledged. One round runs all loads, because they are compared.

Each raw producer has one request with one JSON record in flight. The neighbour sends a record to an unsynced topic
every 5 ms. For the disk's own rate, each thread appends to its own file and calls `fdatasync`.

A preloaded library delays `fsync` and `fdatasync`. It delays neither `syncfs`, with which Milena flushes many logs in
the background, nor `msync`, with which Apache Kafka flushes indexes. Delays overlap without limit, so it models a
disk's latency but not its limit of operations per second.
"""

import os
import tempfile
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from .. import BenchError, tools
from ..cluster import Setup
from ..row import Figures, Metric, Row, Session

SECTION = "Synced writes"
SETUP = Setup(delays_syncs=True)
PRODUCERS = 32
LOAD_S, LOAD_S_MIN = 1, 0.2
NEIGHBOUR_INTERVAL = "5ms"

METRICS = (
    Metric("one", "1 producer, records per second", "", higher_is_better=True),
    Metric("disk_one", "the disk with 1 writer, syncs per second", "", is_compared=False),
    Metric("shared", f"{PRODUCERS} producers to one partition, records per second", "", higher_is_better=True),
    Metric("shared_factor", "as a multiple of 1 producer", "", is_compared=False),
    Metric("unsynced", "the same without syncing, records per second", "", higher_is_better=True),
    Metric("separate", f"{PRODUCERS} producers with a partition each, records per second", "", higher_is_better=True),
    Metric("disk", f"the disk with {PRODUCERS} writers, syncs per second", "", is_compared=False),
    Metric("disk_share", "the producers' rate as a share of the disk's", "%", is_compared=False),
    Metric("alone_p50", "an unsynced neighbour's p50, alone", "ms"),
    Metric("shared_p50", "beside the producers to one partition", "ms"),
    Metric("separate_p50", "beside the producers with a partition each", "ms"),
    Metric("neighbour_factor", "the higher of the two, divided by alone", "", is_compared=False),
)


def create_topics(session: Session) -> None:
    """The session's topics become the synced topic, the unsynced topic, and the neighbour's topic."""
    session.topic(PRODUCERS, "flush.messages=1")
    session.topic()
    session.topic()


def load_seconds(session: Session) -> float:
    return max(LOAD_S_MIN, LOAD_S * session.scale)


def produce(session: Session, topic: str, producers: int, partitions: int, interval: str = "0s") -> Figures:
    """Each producer has one request with one record in flight."""
    load = {"clients": producers, "batch": 1, "keys": 100, "interval": interval}
    return session.produce("spread", topic, partitions, duration=f"{load_seconds(session)}s", **load)


def neighbour_median(session: Session) -> float:
    return produce(session, session.topics[2], 1, 1, NEIGHBOUR_INTERVAL)["ack_p50"]


def produce_beside_neighbour(session: Session, partitions: int) -> Figures:
    with ThreadPoolExecutor() as pool:
        neighbour = pool.submit(neighbour_median, session)
        figures = produce(session, session.topics[0], PRODUCERS, partitions)
    return {**figures, "neighbour_p50": neighbour.result()}


def disk_rate(session: Session, writers: int, delay_ms: float) -> float:
    cluster = session.cluster
    with tempfile.TemporaryDirectory(dir=cluster.root) as scratch:
        command = [tools.syncs(), scratch, writers, load_seconds(session)]
        rate = float(tools.run(command, environment=cluster.sync_delay.environment))
    if rate * delay_ms > writers * 1000:
        raise BenchError(f"the delay of {delay_ms} ms has no effect on the disk's rate")
    return rate


def run_loads(session: Session, delay_ms: float) -> Figures:
    synced, unsynced, _ = session.topics
    # Otherwise, the first syncs could wait for the unsynced records of the previous round.
    os.sync()
    with session.cluster.sync_delay.applied(delay_ms):
        alone_p50 = neighbour_median(session)
        one = produce(session, synced, 1, 1)
        shared, separate = (produce_beside_neighbour(session, partitions) for partitions in (1, PRODUCERS))
        disk_one, disk = (disk_rate(session, writers, delay_ms) for writers in (1, PRODUCERS))
        unsynced_rate = produce(session, unsynced, PRODUCERS, 1)["rps"]
    fastest_ms = min(figures["ack_min"] for figures in (one, shared, separate))
    if fastest_ms < delay_ms:
        raise BenchError(f"a record was acknowledged after {fastest_ms:.2f} ms, so it did not wait for a delayed sync")
    return {
        "one": one["rps"],
        "disk_one": disk_one,
        "shared": shared["rps"],
        "shared_factor": shared["rps"] / one["rps"],
        "unsynced": unsynced_rate,
        "separate": separate["rps"],
        "disk": disk,
        "disk_share": separate["rps"] / disk * 100,
        "alone_p50": alone_p50,
        "shared_p50": shared["neighbour_p50"],
        "separate_p50": separate["neighbour_p50"],
        "neighbour_factor": max(shared["neighbour_p50"], separate["neighbour_p50"]) / alone_p50,
    }


def measure_loads(session: Session, delay_ms: float) -> Figures:
    return session.measure(partial(run_loads, session, delay_ms))


def synced_row(name: str, title: str, delay_ms: float, seconds: int) -> Row:
    run = partial(measure_loads, delay_ms=delay_ms)
    return Row(name, SECTION, title, METRICS, run, SETUP, create_topics, seconds=seconds)


ROWS = [
    synced_row("synced", "Synced on this disk", 0, seconds=170),
    synced_row("synced-2ms", "Synced with 2 ms added to each sync", 2, seconds=120),
]
