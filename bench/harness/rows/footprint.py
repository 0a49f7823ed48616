"""Startup, memory, and the cost of many connections."""

import contextlib
import re
import resource
import socket
import struct
import time

from .. import BenchError, tools
from ..cluster import API_VERSIONS, Setup
from ..row import (
    CPU_PER_GB,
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


def cold_start(session: Session) -> Figures:
    session.cluster.erase()
    ready = session.cluster.start()
    figures = produce_small_batches(session, 0.1)
    session.topics.clear()  # The next round erases them.
    return {**figures, "ready_s": ready}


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
        "idle-connections",
        SECTION,
        "10,000 idle connections",
        (Metric("kib", "memory for each", "KiB"),),
        idle_connections,
        warm_up=False,
    ),
]
