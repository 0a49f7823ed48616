"""The writers of a scene.

A prober for each partition writes with acks=all every 50 ms, gives up after a second and looks for the leader again, so
it measures the cluster and not a client's timeouts. librdkafka's and Java's producers run with their defaults.
"""

import random
import re
import socket
import struct
import subprocess
import threading
import time
from typing import Self

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from harness import tools
from launcher import KAFKA_RELEASE, kafka_classpath

from .nodes import BROKER_PORT, NODES, PARTITIONS, SERVERS, host

PROBE_PAUSE_S, PROBE_TIMEOUT_S = 0.05, 1
# A second is bad if a partition completes fewer writes in it.
WRITES_PER_S_MIN = 4
STEADY_S = 5
RECORDS_PER_S = 50
# Longer than the default delivery timeout of Java's producer.
FLUSH_TIMEOUT_S = 130
PRODUCE, METADATA = 0, 3
TOPIC = struct.pack(">h", len("probe")) + b"probe"


def _crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def _produce_request(partition: int) -> bytes:
    """Version 7, with one record whose key is `k` and whose value is `v`."""
    now_ms = int(time.time() * 1000)
    checked = struct.pack(">hiqqqhii", 0, 0, now_ms, now_ms, -1, -1, -1, 1) + b"\x10\0\0\0\x02k\x02v\0"
    batch = struct.pack(">qiibI", 0, len(checked) + 9, 0, 2, _crc32c(checked)) + checked
    return struct.pack(">hhii", -1, -1, 30000, 1) + TOPIC + struct.pack(">iii", 1, partition, len(batch)) + batch


def _call(connection: socket.socket, api: int, version: int, body: bytes) -> bytes:
    """Returns the response without its header."""
    request = struct.pack(">hhih", api, version, 0, -1) + body
    connection.sendall(struct.pack(">i", len(request)) + request)
    response = b""
    while len(response) < 4 or len(response) < 4 + int.from_bytes(response[:4]):
        received = connection.recv(65536)
        if not received:
            raise OSError("the connection was closed")
        response += received
    return response[8:]


def _leader(node: int, partition: int) -> int:
    with socket.create_connection((host(node), BROKER_PORT), PROBE_TIMEOUT_S / 2) as connection:
        response = _call(connection, METADATA, 0, struct.pack(">i", 1) + TOPIC)
    at = response.index(TOPIC) + len(TOPIC) + 4
    while at < len(response):
        _, index, leader = struct.unpack_from(">hii", response, at)
        if index == partition and leader in NODES:
            return leader
        at += 10
        for _ in ("replicas", "isr"):
            at += 4 + 4 * struct.unpack_from(">i", response, at)[0]
    raise OSError("the partition has no leader")


class Clients:
    """Java's producer runs for `java_seconds`, or not at all. The others run until the context ends."""

    def __init__(self, victim: int, java_seconds: int | None) -> None:
        self.slowest_java_s: float | None = None
        self._healthy = [node for node in NODES if node != victim]
        self._java_seconds = java_seconds
        self._java: subprocess.Popen[str] | None = None
        self._stop = threading.Event()
        self._acknowledged_at: list[list[float]] = [[] for _ in range(PARTITIONS)]
        self._latencies: dict[bytes, float] = {}
        self._threads = [threading.Thread(target=self._probe, args=(index,), daemon=True) for index in range(PARTITIONS)]
        self._threads.append(threading.Thread(target=self._produce, daemon=True))

    def __enter__(self) -> Self:
        if self._java_seconds:
            # Two records fill a batch, so the producer moves on to another partition many times a second.
            flags = ["--topic", "java", "--record-size", "8000", "--throughput", str(RECORDS_PER_S)]
            flags += ["--num-records", str(RECORDS_PER_S * self._java_seconds), "--bootstrap-server", SERVERS]
            command = ["java", *kafka_classpath(KAFKA_RELEASE), "org.apache.kafka.tools.ProducerPerformance", *flags]
            self._java = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, error: object, *_: object) -> None:
        self._stop.set()
        try:
            if error is None:
                self._finish()
        finally:
            if self._java:
                self._java.kill()
                self._java.wait()

    def _finish(self) -> None:
        for thread in self._threads:
            thread.join()
        if self._java:
            output = self._java.communicate(timeout=FLUSH_TIMEOUT_S)[0]
            self.slowest_java_s = max(map(float, re.findall(r"([\d.]+) ms max latency", output))) / 1000

    def _probe(self, partition: int) -> None:
        request, connection = _produce_request(partition), None
        while not self._stop.wait(PROBE_PAUSE_S):
            try:
                if connection is None:
                    leader = _leader(random.choice(self._healthy), partition)
                    connection = socket.create_connection((host(leader), BROKER_PORT), PROBE_TIMEOUT_S)
                if struct.unpack_from(">h", _call(connection, PRODUCE, 7, request), len(TOPIC) + 12)[0]:
                    raise OSError("the record was rejected")
                self._acknowledged_at[partition].append(time.monotonic())
            except OSError:
                if connection:
                    connection.close()
                connection = None

    def _produce(self) -> None:
        def on_delivery(error: KafkaError | None, message: Message) -> None:
            if error is None:
                self._latencies[message.value()] = message.latency()

        producer, number = Producer({"bootstrap.servers": SERVERS, "log_level": 0}), 0
        while not self._stop.wait(1 / RECORDS_PER_S):
            number += 1
            producer.produce("librdkafka", str(number), partition=number % PARTITIONS, on_delivery=on_delivery)
            producer.poll(0)
        producer.flush(FLUSH_TIMEOUT_S)

    def await_steady_writes(self) -> None:
        """A JVM that has just started can stall without any fault."""

        def are_steady() -> bool:
            return not any(self.timeline(time.monotonic() - STEADY_S, STEADY_S))

        tools.wait_until(f"the healthy cluster has had no bad second for {STEADY_S} s", are_steady, pause_s=0.5)

    def timeline(self, begun: float, seconds: int) -> list[int]:
        """For each second, the number of partitions that completed too few writes."""
        stalled = [0] * seconds
        for times in self._acknowledged_at:
            writes = [0] * seconds
            for at in times:
                if 0 <= at - begun < seconds:
                    writes[int(at - begun)] += 1
            stalled = [count + (done < WRITES_PER_S_MIN) for count, done in zip(stalled, writes, strict=True)]
        return stalled

    def slowest_s(self) -> float:
        return max(self._latencies.values())

    def lost(self) -> int:
        """The number of librdkafka's acknowledged records that cannot be read back."""
        missing, deadline = set(self._latencies), time.monotonic() + 90
        consumer = Consumer({"bootstrap.servers": SERVERS, "group.id": "g", "enable.auto.commit": False, "log_level": 0})
        consumer.assign([TopicPartition("librdkafka", index, 0) for index in range(PARTITIONS)])
        while missing and time.monotonic() < deadline:
            missing -= {message.value() for message in consumer.consume(1000, 0.5)}
        consumer.close()
        return len(missing)
