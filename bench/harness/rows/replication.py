"""Three nodes with replication factor 3 and acks=all. CPU time is the total of all nodes."""

import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from .. import tools
from ..cluster import Setup
from ..row import GB, P50, P99, Figures, Metric, Row, Session
from . import latency
from .throughput import PER_GB, produce_small_batches

SECTION = "Three nodes"
THREE = Setup(nodes=3)
# Apache Kafka handles one request of a connection at a time, so it cannot keep up with a much higher rate.
PROBE_RATE = 500
RESUMED = Metric("resumed_s", "time until writes resume", "s")


def failover(session: Session, kills_controller: bool, kills_leader: bool) -> Figures:
    """Kills a node, and measures the time until a partition acknowledges a record and returns it."""
    cluster, topic = session.cluster, session.topic(6)
    tools.wait_until("all replicas are in sync", lambda: cluster.is_in_sync(topic))
    active = cluster.active_controller()
    victim = active if kills_controller else active % len(cluster.nodes) + 1
    survivor = victim % len(cluster.nodes) + 1
    # The probe would try to create the topic for partition 0.
    leaders = {index: leader for index, leader in cluster.leaders(topic).items() if index > 0}
    partition = next(index for index, leader in leaders.items() if (leader == victim) == kills_leader)
    killed = time.time()
    cluster.processes[victim].kill()
    resumed = float(tools.run([tools.probe(), "ready", cluster.address(survivor), 60, f"{topic}:{partition}"]))
    cluster.processes[victim].wait()
    cluster.launch(victim)
    cluster.await_node(victim)
    tools.wait_until("the node is in sync again", lambda: cluster.is_in_sync(topic, survivor), pause_s=0.2)
    return {"resumed_s": resumed - killed}


def failover_row(name: str, title: str, kills_controller: bool, kills_leader: bool, headline: bool = False) -> Row:
    run = partial(failover, kills_controller=kills_controller, kills_leader=kills_leader)
    keys = (RESUMED.key,) if headline else ()
    return Row(name, SECTION, title, (RESUMED,), run, THREE, warm_up=False, seconds=110, headline=keys)


def catch_up(session: Session) -> Figures:
    """A follower misses a gigabyte, and then replicates it while the probe runs."""
    cluster, topic = session.cluster, session.topic(6)
    leader = cluster.leaders(session.prepared)[0]
    needed = (leader, cluster.active_controller())
    follower = cluster.processes[next(node for node in cluster.nodes if node not in needed)]
    follower.send_signal(signal.SIGSTOP)
    try:
        session.generate("produce", topic=topic, bytes=session.scaled(GB), bootstrap=cluster.address(leader))
        os.sync()
    finally:
        follower.send_signal(signal.SIGCONT)
    resumed = time.monotonic()
    with ThreadPoolExecutor() as pool:
        probing = pool.submit(latency.probe, session, PROBE_RATE)
        # The follower's own metadata is out of date for a moment.
        tools.wait_until("the follower is in sync", lambda: cluster.is_in_sync(topic, leader), 300, 0.2)
        caught_up = time.monotonic() - resumed
    return {**probing.result(), "caught_up_s": caught_up}


ROWS = [
    Row(
        "replicated",
        SECTION,
        "Three nodes, 16 KiB batches",
        PER_GB,
        partial(produce_small_batches, size_gb=0.15),
        THREE,
        seconds=110,
        headline=("cpu_per_gb",),
    ),
    Row(
        "replicated-tls",
        SECTION,
        "Three nodes with TLS between them",
        PER_GB,
        partial(produce_small_batches, size_gb=0.15),
        Setup(nodes=3, inter_broker_tls=True),
        seconds=115,
        headline=("cpu_per_gb",),
    ),
    Row(
        "replicated-latency",
        SECTION,
        f"Three nodes, {PROBE_RATE} single records per second",
        (P50, P99),
        partial(latency.probe, rate=PROBE_RATE),
        THREE,
        prepare=latency.create_topic,
        seconds=70,
        headline=("e2e_p99",),
    ),
    failover_row("failover-leader", "A partition's leader is killed", False, True, headline=True),
    failover_row("failover-controller", "The active controller is killed", True, False),
    failover_row("failover-both", "A node that is leader and active controller is killed", True, True),
    Row(
        "catch-up",
        SECTION,
        "A follower replicates a missed gigabyte",
        (Metric("caught_up_s", "time until in sync", "s"), P50, P99),
        catch_up,
        THREE,
        prepare=latency.create_topic,
        warm_up=False,
    ),
]
