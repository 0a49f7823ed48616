"""The clients that write old records, that lag behind, and that use a quiet topic meanwhile."""

import socket
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from struct import pack, unpack, unpack_from
from typing import BinaryIO, Self

from confluent_kafka import Consumer, Message, Producer, TopicPartition
from harness.wire import (
    FETCH,
    array,
    batch,
    frame,
    produce_request,
    produce_results,
    text,
)
from launcher import Cluster, LaunchError, Node, wait_until

from .volume import MIB

QUIET_TOPIC = "quiet"
BATCH_BYTES = 64_000
TIMEOUT_S = 120


def fill(node: Node, topic: str, partitions: int, megabytes: int) -> None:
    records = batch(BATCH_BYTES)
    with socket.create_connection((node.host, node.port), TIMEOUT_S) as connection, connection.makefile("rb") as stream:

        def append(request: bytes) -> bool:
            connection.sendall(request)
            response = stream.read(int.from_bytes(stream.read(4), "big"))
            return all(error == 0 for _, error, _ in produce_results(topic, response[4:]))

        first = produce_request(topic, range(partitions), batch(), acks=1)
        wait_until(f"{topic} accepts records", lambda: append(first), pause_s=0.5)
        for partition in range(partitions):
            request = produce_request(topic, [partition], records, acks=1)
            if not all(append(request) for _ in range(megabytes * 10**6 // partitions // BATCH_BYTES)):
                raise LaunchError(f"{topic} has rejected a record")


class Background:
    """Threads that run until the end of a `with` block, which then raises their errors."""

    def __init__(self) -> None:
        self.is_stopping = threading.Event()
        self._pool = ThreadPoolExecutor(200)
        self.tasks: list[Future[None]] = []

    def spawn(self, work: Callable[..., None], *arguments: object) -> None:
        self.tasks.append(self._pool.submit(work, *arguments))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.is_stopping.set()
        for task in self.tasks:
            task.result()


class LaggingConsumers(Background):
    """They divide a topic, and read it again and again with the default sizes of Java's consumer."""

    def __init__(self, node: Node, topic: str, partitions: int, count: int) -> None:
        super().__init__()
        self.topic = topic
        self.received_bytes = [0] * count
        for index in range(count):
            self.spawn(self._run, node, index, range(index, partitions, count))

    def _run(self, node: Node, index: int, partitions: Iterable[int]) -> None:
        offsets = dict.fromkeys(partitions, 0)
        address = node.host, node.port
        with socket.create_connection(address, TIMEOUT_S) as connection, connection.makefile("rb") as stream:
            while not self.is_stopping.is_set():
                topic = text(self.topic) + array(pack(">iqi", *it, MIB) for it in offsets.items())
                connection.sendall(frame(FETCH, 4, pack(">iiiib", -1, 500, 1, 50 * MIB, 0) + array([topic])))
                (count,) = unpack(">i", stream.read(22 + len(self.topic))[-4:])
                for _ in range(count):
                    self.received_bytes[index] += self._read_partition(stream, offsets)

    def _read_partition(self, stream: BinaryIO, offsets: dict[int, int]) -> int:
        """Returns the bytes of its complete batches, and moves it to the end of the next request if there are any."""
        partition, error, end, length = unpack(">ihq12xi", stream.read(30))
        if error:
            raise LaunchError(f"a fetch of {self.topic} has failed with error {error}")
        records = stream.read(max(0, length))
        position = 0
        while position + 12 <= length:
            offset, size = unpack_from(">qi", records, position)
            if position + 12 + size > length:
                break
            position += 12 + size
            del offsets[partition]
            offsets[partition] = (offset + 1) % end
        return position


class QuietClients(Background):
    """librdkafka writes ten records a second. Its consumer waits for 64 KiB, so every fetch ends at its timeout."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__()
        self._config = {"bootstrap.servers": cluster.bootstrap, "log_level": 0}
        self.producer_waits: list[float] = []
        self.consumer_waits: list[float] = []
        self.spawn(self._consume)
        self.spawn(self._produce)

    def await_delivery(self) -> None:
        """Waits until both clients have no backlog, so that a stall is counted."""
        count = len(self.consumer_waits)
        wait_until("the quiet topic is consumed", lambda: any(it < 1 for it in self.consumer_waits[count:]))

    def reset(self) -> None:
        self.await_delivery()
        time.sleep(1)
        self.producer_waits.clear()
        self.consumer_waits.clear()

    def _on_delivery(self, error: object, message: Message) -> None:
        if error:
            raise LaunchError(f"a record of {QUIET_TOPIC} was not delivered: {error}")
        self.producer_waits.append(message.latency())

    def _produce(self) -> None:
        producer = Producer({**self._config, "on_delivery": self._on_delivery})
        while not self.is_stopping.is_set():
            producer.produce(QUIET_TOPIC, str(time.monotonic()))
            next_at = time.monotonic() + 0.1
            while (rest := next_at - time.monotonic()) > 0.001:
                producer.poll(rest)
        producer.flush(TIMEOUT_S)

    def _consume(self) -> None:
        consumer = Consumer({**self._config, "group.id": "quiet", "enable.auto.commit": False, "fetch.min.bytes": 65536})
        consumer.assign([TopicPartition(QUIET_TOPIC, 0, 0)])
        while not self.is_stopping.is_set():
            if (message := consumer.poll(0.1)) and not message.error():
                self.consumer_waits.append(time.monotonic() - float(message.value()))
