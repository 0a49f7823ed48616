"""Three nodes with replication factor 3 and acks=all. CPU time is the total of all nodes.

- `replicated-counts` needs `ss`, and `perf` with permission to read tracepoints. Fetches are the TCP segments that
  followers send to leaders, and wake-ups are voluntary context switches.
- In `replicated-1000`, twelve raw producers send 2,000 requests per second, with one batch for one partition each.
- `failover-silent` needs Linux 5.6, and permission to trace a child process.
"""

import time
from collections.abc import Callable
from functools import partial

from .. import BenchError, counters, tools
from ..cluster import Setup
from ..processes import silence
from ..row import (
    CPU_PER_MILLION,
    GB,
    P50,
    P99,
    Fairness,
    Figures,
    Metric,
    Row,
    Session,
)
from . import latency
from .throughput import (
    PER_GB,
    SMALL_BATCH_PARTITIONS,
    SMALL_BATCHES,
    produce_small_batches,
)

SECTION = "Three nodes"
THREE = Setup(nodes=3)
# Apache Kafka handles one request of a connection at a time, so it cannot keep up with a much higher rate.
PROBE_RATE = 500
# With this config, a follower that is not in sync causes errors instead of making the writes cheaper.
ALL_IN_SYNC = "min.insync.replicas=3"
SIZE_GB = 0.15
MANY_PARTITIONS, SPARSE_CONNECTIONS_PER_NODE = 1000, 4
SPARSE_BATCH_BYTES, SPARSE_BATCHES_PER_S, SPARSE_RECORDS = 4096, 2000, 100_000
COUNTS = (
    Metric("fetches", "replica fetches per MB", ""),
    Metric("system_calls", "system calls per MB", ""),
    Metric("wake_ups", "wake-ups per MB", ""),
)
RESUMED = Metric("resumed_s", "time until writes resume", "s", needs_warm_up=False)


def count_events(session: Session) -> Figures:
    """The load of `replicated`. It is a separate row, because counting makes each system call more expensive."""
    cluster, topic = session.cluster, session.topic(SMALL_BATCH_PARTITIONS, ALL_IN_SYNC)
    before = session.record_count(topic, SMALL_BATCH_PARTITIONS)
    with counters.counting_system_calls(cluster) as system_calls:
        fetches, wake_ups = counters.replica_fetches(cluster), counters.wake_ups(cluster)
        figures = session.load("produce", False, topic=topic, bytes=session.scaled(SIZE_GB * GB), **SMALL_BATCHES)
        counts = {
            "fetches": counters.increase(fetches, counters.replica_fetches(cluster)),
            "wake_ups": counters.increase(wake_ups, counters.wake_ups(cluster)),
        }
    counts["system_calls"] = sum(system_calls)
    if not all(counts.values()):
        raise BenchError(f"a count is zero: {counts}")
    session.await_records(topic, SMALL_BATCH_PARTITIONS, before + int(figures["records"]))
    return {**figures, **{key: count / (figures["gb"] * 1000) for key, count in counts.items()}}


def many_partitions(session: Session) -> int:
    return session.scaled(MANY_PARTITIONS, least=12)


def create_many_partitions(session: Session) -> None:
    session.prepared = session.topic(many_partitions(session), ALL_IN_SYNC)


def produce_sparsely(session: Session) -> Figures:
    """Each request has one batch, so there are at most as many active partitions as connections."""
    interval_s = SPARSE_CONNECTIONS_PER_NODE * len(session.cluster.nodes) / SPARSE_BATCHES_PER_S
    batches = {"compression": "lz4", "batch": SPARSE_BATCH_BYTES, "count": session.scaled(SPARSE_RECORDS)}
    pace = {"clients": SPARSE_CONNECTIONS_PER_NODE, "interval": f"{interval_s}s"}
    return session.produce("spread", session.prepared, many_partitions(session), **batches, **pace)


def failover(session: Session, is_silent: bool = False) -> Figures:
    """Kills or silences a node, and measures the time until a partition acknowledges a record and returns it."""
    cluster, topic = session.cluster, session.topic(6)
    tools.wait_until("all replicas are in sync", lambda: cluster.is_in_sync(topic))
    active = cluster.active_controller()
    victim = active % len(cluster.nodes) + 1
    survivor = victim % len(cluster.nodes) + 1
    # The probe would try to create the topic for partition 0.
    leaders = {index: leader for index, leader in cluster.leaders(topic).items() if index > 0}
    partition = next(index for index, leader in leaders.items() if leader == victim)
    probe = [tools.probe(), "ready", cluster.address(survivor), 60, f"{topic}:{partition}"]
    failed = time.time()
    if is_silent:
        silence(cluster.processes[victim])
        probe.append(cluster.address(victim))
    else:
        cluster.processes[victim].kill()
    resumed = float(tools.run(probe))
    cluster.processes[victim].kill()
    cluster.processes[victim].wait()
    cluster.launch(victim)
    cluster.await_node(victim)
    tools.wait_until("the node is in sync again", lambda: cluster.is_in_sync(topic, survivor), pause_s=0.2)
    return {"resumed_s": resumed - failed}


def failover_row(name: str, title: str, run: Callable[[Session], Figures]) -> Row:
    return Row(name, SECTION, title, (RESUMED,), run, THREE, warm_up=False, rounds_max=3, seconds=80)


ROWS = [
    Row(
        "replicated",
        SECTION,
        "Three nodes, 16 KiB batches",
        PER_GB,
        partial(produce_small_batches, size_gb=SIZE_GB),
        THREE,
        seconds=160,
        fairness=Fairness.NEVER,
        floor=Session.floor,
    ),
    Row(
        "replicated-counts",
        SECTION,
        "Three nodes, 16 KiB batches",
        COUNTS,
        count_events,
        THREE,
        rounds_max=3,
        seconds=45,
        fairness=Fairness.NEVER,
    ),
    Row(
        f"replicated-{MANY_PARTITIONS}",
        SECTION,
        f"Three nodes, small lz4 batches to {MANY_PARTITIONS:,} mostly idle partitions",
        (
            CPU_PER_MILLION,
            Metric("ack_p50", "producer p50", "ms"),
            Metric("rps", "records per second (at most about 37,000)", "", higher_is_better=True),
        ),
        produce_sparsely,
        THREE,
        prepare=create_many_partitions,
        seconds=130,
        fairness=Fairness.WITH_SPARE_CPU,
    ),
    Row(
        "replicated-tls",
        SECTION,
        "Three nodes with TLS between them",
        PER_GB,
        partial(produce_small_batches, size_gb=SIZE_GB),
        Setup(nodes=3, inter_broker_tls=True),
        seconds=115,
        fairness=Fairness.NEVER,
    ),
    Row(
        "replicated-latency",
        SECTION,
        f"Three nodes, {PROBE_RATE} single records per second",
        (P50, P99),
        partial(latency.probe, rate=PROBE_RATE),
        THREE,
        prepare=latency.create_topic,
        # It is the first row of its suite that can have a ratio, so it gets most of the warm-up.
        seconds=270,
        fairness=Fairness.WITH_SPARE_CPU,
    ),
    failover_row("failover-leader", "A partition's leader is killed", failover),
    failover_row("failover-silent", "A leader's machine goes silent", partial(failover, is_silent=True)),
]
