"""A minimal Kafka client, for loads that choose the broker of each request."""

import socket
import time
from collections.abc import Iterable
from struct import pack, unpack_from

from . import BenchError
from .cluster import Cluster

PRODUCE, FETCH, METADATA, FIND_COORDINATOR = 0, 1, 3, 10
CREATE_TOPICS, DELETE_TOPICS, INIT_PRODUCER_ID, END_TXN, INCREMENTAL_ALTER_CONFIGS = 19, 20, 22, 26, 44
SHARE_GROUP_HEARTBEAT, SHARE_FETCH = 76, 78


def text(value: str | None) -> bytes:
    return pack(">h", -1) if value is None else pack(">h", len(value)) + value.encode()


def array(items: Iterable[bytes]) -> bytes:
    encoded = list(items)
    return pack(">i", len(encoded)) + b"".join(encoded)


def varint(value: int) -> bytes:
    return bytes([value]) if value < 0x80 else bytes([value & 0x7F | 0x80]) + varint(value >> 7)


def compact(value: bytes) -> bytes:
    return varint(len(value) + 1) + value


def frame(api: int, version: int, body: bytes, client: str = "bench") -> bytes:
    """The body of a flexible version begins with the header's empty tags."""
    head = pack(">hhi", api, version, 0) + text(client)
    return pack(">i", len(head) + len(body)) + head + body


def crc_entry(value: int) -> int:
    for _ in range(8):
        value = value >> 1 ^ (0x82F63B78 if value & 1 else 0)
    return value


CRC_TABLE = [crc_entry(value) for value in range(256)]


def batch(value_bytes: int = 1, producer: int = -1, epoch: int = -1, value: bytes = b"") -> bytes:
    """A batch of one record, by default of zeros. With a producer, it is the first of a transaction."""
    value = value or bytes(value_bytes)
    record = b"\0\0\0\1" + varint(2 * len(value)) + value + b"\0"
    now, attributes, sequence = int(time.time() * 1000), 16 * (producer >= 0), -(producer < 0)
    body = pack(">hiqqqhii", attributes, 0, now, now, producer, epoch, sequence, 1) + varint(2 * len(record)) + record
    crc = 0xFFFFFFFF
    for byte in body:
        crc = CRC_TABLE[(crc ^ byte) & 0xFF] ^ crc >> 8
    return pack(">qiibI", 0, len(body) + 9, -1, 2, crc ^ 0xFFFFFFFF) + body


def produce_request(topic: str, partitions: Iterable[int], records: bytes, acks: int = -1) -> bytes:
    rows = array(pack(">ii", partition, len(records)) + records for partition in partitions)
    return frame(PRODUCE, 3, text(None) + pack(">hi", acks, 60_000) + array([text(topic) + rows]))


def produce_results(topic: str, response: bytes) -> list[tuple[int, int, int]]:
    """The index, the error code and the offset of each partition."""
    return [unpack_from(">ihq", response, at) for at in range(10 + len(topic), len(response) - 4, 22)]


class Connection:
    def __init__(self, cluster: Cluster, broker: int) -> None:
        self.socket = socket.create_connection(cluster.endpoint(broker), 120)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def take(self, count: int) -> bytes:
        received = bytearray()
        while len(received) < count:
            more = self.socket.recv(min(count - len(received), 1 << 20))
            if not more:
                raise ConnectionError("the node closed the connection")
            received += more
        return bytes(received)

    def receive(self) -> bytes:
        """The next response, without its correlation id."""
        return self.take(int.from_bytes(self.take(4), "big"))[4:]

    def call(self, request: bytes) -> bytes:
        self.socket.sendall(request)
        return self.receive()

    def __del__(self) -> None:
        if hasattr(self, "socket"):
            self.socket.close()


class Metadata:
    """One broker's view: the unfenced brokers, and the leaders of the given topics or of all."""

    def __init__(self, cluster: Cluster, broker: int, topics: list[str] | None = None) -> None:
        wanted = pack(">i", -1) if topics is None else array(map(text, topics))
        response = Connection(cluster, broker).call(frame(METADATA, 1, wanted))
        self.brokers: set[int] = set()
        self.leaders: dict[str, dict[int, int]] = {}
        self.under_replicated = self.leaderless = 0
        at = 4
        for _ in range(unpack_from(">i", response)[0]):
            node_id, host_length = unpack_from(">ih", response, at)
            at += 10 + host_length
            at += 2 + max(0, unpack_from(">h", response, at)[0])
            self.brokers.add(node_id)
        at += 8
        for _ in range(unpack_from(">i", response, at - 4)[0]):
            length = unpack_from(">h", response, at + 2)[0]
            leaders = self.leaders[response[at + 4 : at + 4 + length].decode()] = {}
            at += 9 + length
            for _ in range(unpack_from(">i", response, at - 4)[0]):
                _, index, leaders[index], replicas = unpack_from(">hiii", response, at)
                in_sync = unpack_from(">i", response, at + 14 + 4 * replicas)[0]
                at += 18 + 4 * (replicas + in_sync)
                self.under_replicated += in_sync < replicas
                self.leaderless += leaders[index] < 0


def create_topics(cluster: Cluster, names: list[str], partitions: int, replicas: int = 3) -> None:
    topics = array(text(name) + pack(">ihii", partitions, replicas, 0, 0) for name in names)
    response = Connection(cluster, 1).call(frame(CREATE_TOPICS, 2, topics + pack(">i?", 120_000, False)))
    if code := unpack_from(">h", response, 10 + unpack_from(">h", response, 8)[0])[0]:
        raise BenchError(f"CreateTopics failed with error {code}")


def delete_topics(cluster: Cluster, names: list[str]) -> None:
    response = Connection(cluster, 1).call(frame(DELETE_TOPICS, 1, array(map(text, names)) + pack(">i", 120_000)))
    if code := unpack_from(">h", response, len(response) - 2)[0]:
        raise BenchError(f"DeleteTopics failed with error {code}")
