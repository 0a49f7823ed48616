"""The memory of a node with the Helm chart's budget, while its clients and its follower make it buffer all they can.

These rows need `ss`.
"""

import contextlib
import re
import signal
import socket
import ssl
import struct
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from .. import BenchError, tools
from ..cluster import TLS_PORT, Cluster, Setup
from ..row import Figures, Metric, Row, Session

CLIENTS = 500
# The defaults of Kafka's Java clients.
REQUESTS_IN_FLIGHT, SEND_BUFFER_BYTES, RECEIVE_BUFFER_BYTES = 5, 128 << 10, 64 << 10
RECORD_BYTES = 990_000
BACKLOG_PARTITIONS = 20
# A consumer reads this much each second.
READ_BYTES = 16 << 10
TIMEOUT_S, QUIET_S = 180, 3
PRODUCE, FETCH = (0, 7), (1, 4)
SETUP = Setup(
    nodes=3,
    milena_only=True,
    # The paused follower stays in the ISR.
    properties=f"broker.session.timeout.ms={TIMEOUT_S}000\nreplica.lag.time.max.ms={TIMEOUT_S}000\n",
    variables=(("MILENA_MEMORY_BYTES", str(512 << 20)),),
)
METRICS = (
    Metric("total_mb", "peak of the process and its sockets", "MiB"),
    Metric("rss_mb", "peak resident memory", "MiB", is_compared=False),
    Metric("sockets_mb", "peak of the sockets", "MiB", is_compared=False),
)


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def request(api: tuple[int, int], body: bytes) -> bytes:
    frame = struct.pack(">hhi", *api, 1) + string("bench") + body
    return struct.pack(">i", len(frame)) + frame


def produce_request(topic: str, partition: int, batch: bytes, acks: int) -> bytes:
    header = struct.pack(">hhii", -1, acks, TIMEOUT_S * 1000, 1) + string(topic)
    return request(PRODUCE, header + struct.pack(">iii", 1, partition, len(batch)) + batch)


def fetch_request(topic: str) -> bytes:
    header = struct.pack(">iiiibi", -1, 500, 1, 50 << 20, 0, 1) + string(topic) + struct.pack(">i", BACKLOG_PARTITIONS)
    return request(FETCH, header + b"".join(struct.pack(">iqi", it, 0, 1 << 20) for it in range(BACKLOG_PARTITIONS)))


def fill(session: Session, topic: str) -> bytes:
    """Writes a batch without a producer id to each partition, and returns it."""
    cluster = session.cluster
    session.generate("produce", topic=topic, partitions=1, size=RECORD_BYTES, bytes=RECORD_BYTES, idempotent=False)
    batch = max((path.read_bytes() for path in cluster.data(1).glob(f"{topic}-*/*.log")), key=len)
    # The readiness probe's record may precede it.
    while len(batch) > (first_bytes := 12 + int.from_bytes(batch[8:12])):
        batch = batch[first_bytes:]
    before = session.record_count(topic, BACKLOG_PARTITIONS)
    with socket.create_connection(("127.0.0.1", cluster.base_port + 1), TIMEOUT_S) as connection:
        for partition in range(BACKLOG_PARTITIONS):
            connection.sendall(produce_request(topic, partition, batch, acks=1))
            connection.recv(int.from_bytes(connection.recv(4, socket.MSG_WAITALL)), socket.MSG_WAITALL)
    session.await_records(topic, BACKLOG_PARTITIONS, before + BACKLOG_PARTITIONS)
    return batch


@contextlib.contextmanager
def connections(port: int, tls: ssl.SSLContext | None) -> Iterator[list[socket.socket]]:
    with contextlib.ExitStack() as stack:
        opened = []
        for _ in range(CLIENTS):
            connection = socket.socket()
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SEND_BUFFER_BYTES)
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
            connection.settimeout(TIMEOUT_S)
            connection.connect(("127.0.0.1", port))
            if tls:
                connection = tls.wrap_socket(connection, server_hostname="localhost")
            opened.append(stack.enter_context(connection))
        yield opened


def read_slowly(consumers: list[socket.socket], is_over: threading.Event) -> None:
    while not is_over.wait(1):
        if not all(consumer.recv(READ_BYTES) for consumer in consumers):
            raise BenchError("the node has closed a consumer's connection")


def sample(pid: int, port: int) -> Figures:
    """A socket is charged for its receive queue, its send queue and what it has reserved for them."""
    listed = tools.run(["ss", "-tmnH", f"sport = :{port}"])
    sockets = re.findall(r"skmem:\(r(\d+),rb\d+,t\d+,tb\d+,f(\d+),w(\d+)", listed)
    sockets_mb = sum(int(size) for sizes in sockets for size in sizes) / 2**20
    rss_mb = int(re.findall(r"VmRSS:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) / 1024
    return {"total_mb": rss_mb + sockets_mb, "rss_mb": rss_mb, "sockets_mb": sockets_mb}


def sample_until_quiet(cluster: Cluster, port: int, topic: str, bytes_min: int) -> list[Figures]:
    """Not all batches are stored: a node may stop reading from a producer until it has responded."""
    samples, stored, grown_at = [], 0, time.monotonic()

    def is_quiet() -> bool:
        nonlocal stored, grown_at
        samples.append(sample(cluster.pids[0], port))
        size = sum(path.stat().st_size for path in cluster.data(1).glob(f"{topic}-0/*.log"))
        if size > stored:
            stored, grown_at = size, time.monotonic()
        return stored >= bytes_min and time.monotonic() - grown_at > QUIET_S

    tools.wait_until("the node has stored the producers' batches", is_quiet, TIMEOUT_S, pause_s=0.1)
    return samples


def overload(session: Session, is_tls: bool) -> Figures:
    cluster = session.cluster
    follower = 3 if cluster.active_controller() == 2 else 2
    backlog, target = session.topic(BACKLOG_PARTITIONS, replicas=[1]), session.topic(replicas=[1, follower])
    batch, is_over = fill(session, backlog), threading.Event()
    requests = produce_request(target, 0, batch, acks=-1) * session.scaled(REQUESTS_IN_FLIGHT)
    port = cluster.base_port + 1 + (TLS_PORT if is_tls else 0)
    tls = ssl.create_default_context(cafile=cluster.pem) if is_tls else None
    with (
        connections(port, tls) as consumers,
        connections(port, tls) as producers,
        ThreadPoolExecutor(CLIENTS + 1) as threads,
    ):
        try:
            cluster.processes[follower].send_signal(signal.SIGSTOP)
            for consumer in consumers:
                consumer.sendall(fetch_request(backlog))
            tasks = [threads.submit(read_slowly, consumers, is_over)]
            time.sleep(QUIET_S)
            tasks += [threads.submit(producer.sendall, requests) for producer in producers]
            samples = sample_until_quiet(cluster, port, target, CLIENTS * len(batch))
            errors = [task.exception() for task in tasks if task.done() and task.exception()]
        finally:
            is_over.set()
            # This also ends the writes that still wait.
            cluster.erase()
    if errors:
        raise BenchError(f"{len(errors)} clients have failed: {errors[0]!r}")
    cluster.start()
    session.topics.clear()
    return {metric.key: max(figures[metric.key] for figures in samples) for metric in METRICS}


ROWS = [
    Row(
        name,
        "Isolation",
        f"A budget of 512 MiB with 500 producers, 500 slow consumers and a paused follower, {title}",
        METRICS,
        partial(overload, is_tls=is_tls),
        SETUP,
        warm_up=False,
        rounds_max=1,
    )
    for name, title, is_tls in (("memory-budget", "in plaintext", False), ("memory-budget-tls", "with TLS", True))
]
