"""Many clients on one thread, each with one request in flight: transactional producers and share consumers."""

import base64
import select
import time
from collections.abc import Generator, Iterable, Sequence
from functools import partial
from struct import pack, unpack_from

from . import BenchError, tools, wire
from .cluster import Cluster
from .wire import Connection, Metadata, array, batch, compact, frame, text

NOT_LEADER_OR_FOLLOWER, NOT_ENOUGH_REPLICAS, CONCURRENT_TRANSACTIONS = 6, 19, 51
COORDINATOR_ERRORS = (14, 15, 16)
GROUP_KEY, TRANSACTION_KEY, GROUP_RESOURCE = 0, 1, 32

# A client yields a request, and receives its response. It yields None when it has completed an operation.
Client = Generator[tuple[Connection, bytes] | None, bytes]


def run(clients: list[Client], seconds: float) -> int:
    """Runs each client until it completes an operation after `seconds`, and returns the number of operations."""
    poller = select.epoll()
    waiting: dict[int, tuple[Client, Connection]] = {}
    operations = 0

    def advance(client: Client, response: bytes | None, until: float) -> None:
        nonlocal operations
        try:
            while (step := client.send(response)) is None:  # type: ignore[arg-type]
                operations, response = operations + 1, b""
                if time.monotonic() > until:
                    return
        except StopIteration:
            return
        connection, request = step
        connection.socket.sendall(request)
        if (descriptor := connection.socket.fileno()) not in registered:
            registered.add(descriptor)
            poller.register(descriptor, select.EPOLLIN)
        waiting[descriptor] = client, connection

    registered: set[int] = set()
    until = time.monotonic() + seconds
    for client in clients:
        advance(client, b"" if client.gi_suspended else None, until)  # type: ignore[attr-defined]
    while waiting:
        if time.monotonic() > until + 90:
            raise BenchError("requests got no response")
        for descriptor, _ in poller.poll(1):
            client, connection = waiting.pop(descriptor)
            advance(client, connection.receive(), until)
    return operations


def expect(code: int, *retriable: int) -> bool:
    if code and code not in retriable:
        raise BenchError(f"a request failed with error {code}")
    return code == 0


def coordinator(cluster: Cluster, key: str, key_type: int) -> int:
    connection = Connection(cluster, 1)
    request = frame(wire.FIND_COORDINATOR, 1, text(key) + bytes([key_type]))
    tools.wait_until(f"{key} has a coordinator", lambda: connection.call(request)[4:6] == b"\0\0")
    response = connection.call(request)
    return int(unpack_from(">i", response, 8 + max(0, unpack_from(">h", response, 6)[0]))[0])


def leaders(cluster: Cluster, topic: str) -> dict[int, int]:
    """Waits until all brokers know the leaders of a topic's partitions, and returns them."""

    def is_known(broker: int) -> bool:
        return min(Metadata(cluster, broker, [topic]).leaders[topic].values(), default=-1) >= 0

    tools.wait_until(f"{topic} has leaders", lambda: all(map(is_known, cluster.nodes)))
    return Metadata(cluster, 1, [topic]).leaders[topic]


def _produce(connection: Connection, topic: str, request: bytes, *retriable: int) -> bool:
    return all(expect(code, *retriable) for _, code, _ in wire.produce_results(topic, connection.call(request)))


def fill(cluster: Cluster, topic: str, batches: int) -> None:
    """Appends at least this many batches of one record to each partition.

    Apache Kafka names a new partition's leader before that broker accepts records, so the first batch is repeated.
    """
    partitions = leaders(cluster, topic)
    for broker in set(partitions.values()):
        connection = Connection(cluster, broker)
        request = wire.produce_request(topic, [it for it in partitions if partitions[it] == broker], batch(100))
        is_accepted = partial(_produce, connection, topic, request, NOT_LEADER_OR_FOLLOWER)
        tools.wait_until(f"broker {broker} accepts records for {topic}", is_accepted)
        for _ in range(batches - 1):
            _produce(connection, topic, request)


def transactional_producers(cluster: Cluster, topic: str, ids: Iterable[str]) -> list[Client]:
    """An operation is a transaction (KIP-890) with one record. Its coordinator does not lead the partition."""
    partitions = leaders(cluster, topic)

    def producer(index: int, name: str) -> Client:
        broker = coordinator(cluster, name, TRANSACTION_KEY)
        candidates = [it for it in partitions if partitions[it] != broker]
        partition = candidates[index % len(candidates)]
        to_coordinator = Connection(cluster, broker)
        to_leader = Connection(cluster, partitions[partition])
        head = b"\0" + compact(name.encode())
        code = -1
        while code:
            response = yield to_coordinator, frame(wire.INIT_PRODUCER_ID, 1, text(name) + pack(">i", 600_000))
            code, producer_id, epoch = unpack_from(">hqh", response, 4)
            expect(code, *COORDINATOR_ERRORS, CONCURRENT_TRANSACTIONS)
        while True:
            rows = b"\2" + compact(topic.encode()) + pack(">bi", 2, partition) + compact(batch(1, producer_id, epoch))
            request = frame(wire.PRODUCE, 12, head + pack(">hi", -1, 60_000) + rows + b"\0\0\0")
            code = -1
            while code:
                code = unpack_from(">h", (yield to_leader, request), 8 + len(topic))[0]
                expect(code, NOT_ENOUGH_REPLICAS, CONCURRENT_TRANSACTIONS)
            request = frame(wire.END_TXN, 5, head + pack(">qh?b", producer_id, epoch, True, 0))
            code = -1
            while code:
                code, producer_id, epoch = unpack_from(">hqh", (yield to_coordinator, request), 5)
                expect(code, CONCURRENT_TRANSACTIONS)
            yield None

    return [producer(index, name) for index, name in enumerate(ids)]


class Queue:
    """A topic, and share groups that read it from its beginning."""

    def __init__(self, cluster: Cluster, topic: str, groups: Sequence[str]) -> None:
        self._cluster = cluster
        self.leaders = leaders(cluster, topic)
        name = compact(topic.encode())
        connection = Connection(cluster, 1)
        described = connection.call(frame(wire.METADATA, 10, b"\0\2" + bytes(16) + name + bytes(5)))
        self._topic_id = described[described.index(name) + len(name) :][:16]
        config = array([text("share.auto.offset.reset") + b"\0" + text("earliest")])
        resources = array(bytes([GROUP_RESOURCE]) + text(group) + config for group in groups)
        expect(unpack_from(">h", connection.call(frame(wire.INCREMENTAL_ALTER_CONFIGS, 0, resources + b"\0")), 8)[0])
        pending = list(groups)

        def are_assigned() -> bool:
            pending[:] = [group for group in pending if not self._join(group, name)]
            return not pending

        tools.wait_until("all share groups have an assignment", are_assigned)
        self._state_leaders = leaders(cluster, "__share_group_state")

    def _join(self, group: str, topic: bytes) -> bool:
        """Returns whether the member has an assignment, which shows that the group's state is initialized."""
        body = b"\0" + compact(group.encode()) + compact(b"first") + bytes(5) + b"\2" + topic + b"\0"
        connection = Connection(self._cluster, coordinator(self._cluster, group, GROUP_KEY))
        return self._topic_id in connection.call(frame(wire.SHARE_GROUP_HEARTBEAT, 1, body))

    def is_local(self, group: str, partition: int) -> bool:
        """Whether a partition's leader is also the share coordinator of the group's state."""
        code = 0
        for character in f"{group}:{base64.urlsafe_b64encode(self._topic_id).decode().rstrip('=')}:{partition}":
            code = (31 * code + ord(character) + 2**31) % 2**32 - 2**31  # Java's String.hashCode
        return self._state_leaders[abs(code) % len(self._state_leaders)] == self.leaders[partition]

    def consumer(self, group: str, partition: int, records: int) -> Client:
        """An operation is a share fetch that acknowledges one record, and acquires the next."""
        to_leader = Connection(self._cluster, self.leaders[partition])
        head = b"\0" + compact(group.encode()) + compact(b"m%d" % partition)
        no_acks = acks = b"\1"
        for epoch in range(records):
            rows = b"\2" + self._topic_id + pack(">bi", 2, partition) + acks + b"\0\0\1\0"
            response = yield to_leader, frame(wire.SHARE_FETCH, 1, head + pack(">6i", epoch, 5000, 1, 1, 1, 1) + rows)
            expect(unpack_from(">h", response, 5)[0])
            if acks != no_acks:
                expect(unpack_from(">h", response, 34)[0] or unpack_from(">h", response, 37)[0])
            # A response with one range of acquired records ends with it, and with five empty lists.
            has_record = len(response) > 100
            acks = b"\2" + response[-23:-7] + b"\2\1\0" if has_record else no_acks
            if has_record:
                yield None
