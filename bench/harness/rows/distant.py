"""Three nodes with a delay between the brokers, as between zones or regions. Clients and the quorum are not delayed.

Latency is that of single records from 100 raw producers to one partition, and throughput that of four franz-go clients
with 1 MiB batches. For the catch-up, one follower is cut off while its leader takes 200 MB with acks=1.

The proxy runs on the same cores, and its CPU time is not counted. Each side has its own TCP connection on loopback, so
it does not model TCP's windows, handshakes, packet loss, jitter or a limited bandwidth.
"""

import dataclasses
import time
from collections.abc import Sequence
from functools import partial

from .. import BenchError
from ..cluster import Setup
from ..processes import suspended
from ..row import GB, Fairness, Figures, Metric, Row, Session
from .replication import ALL_IN_SYNC, PROBE_RATE
from .throughput import JSON_RECORD_BYTES

SECTION = "Distance between brokers"
SETUP = Setup(nodes=3, proxied=True)
# With this many connections, each has received its response before its next record is due, even at 50 ms.
LATENCY_CONNECTIONS, LATENCY_S = 100, 2
PARTITIONS, SIZE_GB = 6, 0.2
LEADER, FOLLOWER = 1, 2

METRICS = (
    Metric("ack_p50", f"acks=all p50 at {PROBE_RATE} records per second", "ms"),
    Metric("undelayed_p50", "the same without the delay", "ms"),
    Metric("round_trips", "the difference in round trips", "", is_compared=False),
    Metric("MBps", "throughput", "MB/s", higher_is_better=True),
    Metric("catch_up_MBps", "a follower's catch-up", "MB/s", higher_is_better=True),
)


def create_latency_topic(session: Session) -> None:
    session.prepared = session.topic(1, ALL_IN_SYNC)


def create_replicating_topic(session: Session, config: str, replicas: Sequence[int] = ()) -> str:
    """A follower backs off if it fetches a partition before its leader has it. That must not be measured."""
    topic = session.topic(PARTITIONS, config, replicas=replicas)
    session.produce("spread", topic, PARTITIONS, batch=1, keys=1, count=PARTITIONS)
    return topic


def latency(session: Session) -> Figures:
    pace = {"interval": f"{LATENCY_CONNECTIONS / PROBE_RATE}s", "duration": f"{session.seconds(LATENCY_S)}s"}
    return session.produce("spread", session.prepared, 1, clients=LATENCY_CONNECTIONS, batch=1, keys=100, **pace)


def throughput(session: Session) -> float:
    """Apache Kafka handles one request of a connection at a time, so a single client would be the limit."""
    topic = create_replicating_topic(session, ALL_IN_SYNC)
    return session.produce("produce", topic, PARTITIONS, bytes=session.scaled(SIZE_GB * GB), clients=4)["MBps"]


def catch_up(session: Session) -> float:
    """The proxy is suspended while the leader takes a backlog. The high watermarks then follow the follower."""
    topic = create_replicating_topic(session, "min.insync.replicas=2", (LEADER, FOLLOWER))
    before = session.record_count(topic, PARTITIONS)
    load = {"partitions": PARTITIONS, "batch": 64 << 10, "count": session.scaled(SIZE_GB * GB / JSON_RECORD_BYTES)}
    with suspended(session.cluster.proxy.process):
        backlog = session.generate("spread", False, topic=topic, acks=1, **load)
        if session.record_count(topic, PARTITIONS) != before:
            raise BenchError("the high watermark advanced while the follower was cut off")
    resumed = time.monotonic()
    session.await_records(topic, PARTITIONS, before + int(backlog["records"]))
    return backlog["gb"] * 1000 / (time.monotonic() - resumed)


def run_loads(session: Session, round_trip_ms: float) -> Figures:
    undelayed_p50 = latency(session)["ack_p50"]
    with session.cluster.delayed_network(round_trip_ms):
        delayed = latency(session)
        rates = {"MBps": throughput(session), "catch_up_MBps": catch_up(session)}
    if delayed["ack_p50"] < round_trip_ms:
        raise BenchError("records were acknowledged in less than a round trip, so replication bypasses the proxy")
    round_trips = (delayed["ack_p50"] - undelayed_p50) / round_trip_ms
    return {**rates, "ack_p50": delayed["ack_p50"], "undelayed_p50": undelayed_p50, "round_trips": round_trips}


def measure_loads(session: Session, round_trip_ms: float) -> Figures:
    return session.measure(partial(run_loads, session, round_trip_ms))


def distant_row(round_trip_ms: int, seconds: int) -> Row:
    name, title = f"distant-{round_trip_ms}ms", f"{round_trip_ms} ms per round trip"
    run = partial(measure_loads, round_trip_ms=round_trip_ms)
    row = Row(name, SECTION, title, METRICS, run, SETUP, create_latency_topic, rounds_max=3, seconds=seconds)
    return dataclasses.replace(row, fairness=Fairness.NEVER)


ROWS = [distant_row(2, seconds=340), distant_row(50, seconds=140)]
