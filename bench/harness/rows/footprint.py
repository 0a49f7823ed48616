"""Startup, memory, and the cost of many partitions and connections."""

import contextlib
import dataclasses
import re
import resource
import signal
import socket
import struct
import time
from functools import partial

import offsets

from .. import BenchError, tools
from ..cluster import API_VERSIONS, Setup
from ..row import (
    CPU,
    CPU_PER_GB,
    DURATION,
    READY,
    RESIDENT,
    Figures,
    Metric,
    Row,
    Session,
)
from .throughput import produce_small_batches

SECTION = "Startup and memory"
# A large heap that is touched in advance would distort these figures.
DEFAULT_JVM = Setup(production_jvm=False)
IDLE_S = 5


def cold_start(session: Session) -> Figures:
    session.cluster.erase()
    ready = session.cluster.start()
    figures = produce_small_batches(session, 0.1)
    session.topics.clear()  # The next round erases them.
    return {**figures, "ready_s": ready}


def first_record(session: Session) -> Figures:
    """Includes the creation of the topic and of the 50 partitions of `__consumer_offsets`, and the first rebalance."""
    cluster = session.cluster
    cluster.erase()
    begun = time.time()
    for node in cluster.nodes:
        cluster.launch(node)
    for node in cluster.nodes:
        cluster.await_node(node)
    return {"secs": session.generate("first-record", topic=session.name())["at"] - begun}


def used_kib(session: Session) -> float:
    """Milena's resident memory, or a JVM's live heap, since its resident memory does not show what is in use."""
    cluster = session.cluster
    if not cluster.broker.is_kafka:
        return cluster.resident_mib() * 1024
    histograms = (tools.run(["jcmd", pid, "GC.class_histogram"]) for pid in cluster.pids)
    return sum(int(re.findall(r"^Total\s+\d+\s+(\d+)", text, re.MULTILINE)[0]) for text in histograms) / 1024


def idle_connections(session: Session) -> Figures:
    """Each connection sends one request and then stays open."""
    cluster, count = session.cluster, session.scaled(10_000, least=100)
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    if not cluster.broker.is_kafka:
        # Memory that earlier rounds have freed would be reused without changing the resident size.
        cluster.stop()
        cluster.start()
    before = used_kib(session)
    with contextlib.ExitStack() as connections:
        for _ in range(count):
            connection = connections.enter_context(socket.create_connection(("127.0.0.1", cluster.base_port + 1), 30))
            # Closing resets the connection, so that it does not occupy a port in TIME_WAIT.
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            connection.sendall(API_VERSIONS)
            if not connection.recv(4096):
                raise BenchError("the broker closed a connection")
        after = used_kib(session)
    time.sleep(0.5)  # The broker closes its ends before the next round's first measurement.
    return {"kib": (after - before) / count}


def connect_clients(session: Session) -> Figures:
    count = session.scaled(2000)
    figures = session.load("conns", conns=count, secs=2)
    if figures["ok"] < count:
        raise BenchError(f"only {figures['ok']} of {count} connections were served")
    return figures


def create_topics(session: Session, topics: int, partitions: int) -> Figures:
    return session.load("topics", topic=session.name(), topics=session.scaled(topics), partitions=partitions)


def create_partitions(session: Session) -> None:
    """Creates 10,000 partitions on an empty cluster."""
    cluster, prefix, topics = session.cluster, session.name(), session.scaled(50)
    cluster.erase()
    cluster.start()
    session.generate("topics", topic=prefix, topics=topics, partitions=200)
    session.prepared = f"{prefix}-{topics - 1}:199"
    tools.run([tools.probe(), "ready", cluster.address(1), 280, session.prepared])


def idle(session: Session) -> Figures:
    figures = session.timed(lambda: time.sleep(session.seconds(IDLE_S)))
    return {**figures, "percent": figures["cpu"] / figures["secs"] * 100}


def restart(session: Session, how: signal.Signals) -> Figures:
    session.cluster.stop(how)
    return {"ready_s": session.cluster.start("ready:0", session.prepared), "rss_mb": session.cluster.resident_mib()}


def commit_offsets(session: Session) -> None:
    if len(session.cluster.nodes) > 1:
        raise BenchError("this row needs a single node")
    session.prepared = session.topic(offsets.PARTITIONS)
    offsets.commit(session.cluster.base_port + 1, session.prepared)


def load_offsets(session: Session) -> Figures:
    cluster = session.cluster
    cluster.stop()
    watch, begun = offsets.Watch(cluster.base_port + 1, session.prepared), time.time()
    ready = cluster.start()
    watch.join()
    if watch.wrong:
        raise BenchError(watch.wrong)
    return {"ready_s": ready, "loaded_s": watch.at - begun, "cpu": cluster.cpu(), "rss_mb": cluster.resident_mib()}


def topics_row(topics: int, partitions: int) -> Row:
    title = f"Create {topics:,} topics of {partitions} partitions"
    run = partial(create_topics, topics=topics, partitions=partitions)
    name = f"topics-{topics}x{partitions}"
    return Row(name, SECTION, title, (DURATION, CPU, RESIDENT), run, DEFAULT_JVM, warm_up=False, rounds_max=1)


def restart_row(name: str, title: str, how: signal.Signals) -> Row:
    run = partial(restart, how=how)
    return Row(name, SECTION, title, (READY, RESIDENT), run, DEFAULT_JVM, create_partitions, warm_up=False)


ROWS = [
    Row(
        "cold-start",
        SECTION,
        "Cold start on an empty directory",
        (
            READY,
            Metric(CPU_PER_GB.key, "CPU per GB for the first 100 MB", "s"),
            Metric(RESIDENT.key, "memory after 100 MB", "MiB"),
        ),
        cold_start,
        DEFAULT_JVM,
        warm_up=False,
        seconds=40,
    ),
    Row(
        "first-record",
        SECTION,
        "Cold start until a consumer group has read its first record",
        (dataclasses.replace(DURATION, needs_warm_up=False),),
        first_record,
        DEFAULT_JVM,
        warm_up=False,
        seconds=40,
    ),
    Row(
        "idle-connections",
        SECTION,
        "10,000 idle connections",
        (Metric("kib", "memory for each", "KiB"),),
        idle_connections,
        warm_up=False,
    ),
    Row("conns-2000", SECTION, "Connect 2,000 clients", (CPU, DURATION), connect_clients),
    Row(
        "idle",
        SECTION,
        "Idle with 10,000 partitions",
        (Metric("percent", "CPU", "% of a core"), RESIDENT),
        idle,
        DEFAULT_JVM,
        create_partitions,
    ),
    topics_row(200, 10),
    topics_row(1000, 10),
    topics_row(40, 200),
    restart_row("restart-clean", "Restart with 10,000 partitions", signal.SIGTERM),
    restart_row("restart-kill9", "Restart with 10,000 partitions after `kill -9`", signal.SIGKILL),
    Row(
        "offsets-1m",
        SECTION,
        "Restart with a million committed offsets",
        (Metric("loaded_s", "time until all are loaded", "s", needs_warm_up=False), READY, CPU, RESIDENT),
        load_offsets,
        DEFAULT_JVM,
        commit_offsets,
        warm_up=False,
    ),
]
