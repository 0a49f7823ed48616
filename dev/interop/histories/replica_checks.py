"""Compares the logs of the in-sync replicas, on the disks that the run has left."""

import io
import struct
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from history import Anomalies, History, topic_of

COMPACTED = ("compact", "__consumer_offsets", "__transaction_state")
METADATA = "__cluster_metadata-0"
# The last records of the metadata log are written while the nodes stop, and need not be committed.
METADATA_TAIL = 50
BATCH_HEADER = struct.Struct(">qiibIhiqqqhii")
TRANSACTIONAL, CONTROL = 0x10, 0x20
COMMIT_KEY = b"\0\0\0\1"


@dataclass(frozen=True)
class Record:
    leader_epoch: int
    producer: int
    attributes: int
    key: bytes | None
    value: bytes | None
    # Compaction changes it, so it is compared only in other logs.
    batch_checksum: int = field(compare=False)


Log = dict[int, Record]


class _Reader(io.BytesIO):
    def varint(self) -> int:
        number = 0
        for shift in range(0, 70, 7):
            (byte,) = self.read(1)
            number |= (byte & 0x7F) << shift
            if byte < 0x80:
                break
        return number >> 1 ^ -(number & 1)

    def nullable_bytes(self) -> bytes | None:
        size = self.varint()
        return None if size < 0 else self.read(size)


def _records(segment: bytes) -> Iterator[tuple[int, Record]]:
    """The clients do not compress."""
    reader = _Reader(segment)
    while len(header := reader.read(BATCH_HEADER.size)) == BATCH_HEADER.size:
        base, _, epoch, _, checksum, attributes, _, _, _, producer, _, _, count = BATCH_HEADER.unpack(header)
        for _ in range(count):
            fields = _Reader(reader.read(reader.varint()))
            _attributes, _timestamp_delta, offset_delta = fields.read(1), fields.varint(), fields.varint()
            key, value = fields.nullable_bytes(), fields.nullable_bytes()
            kind = attributes & (TRANSACTIONAL | CONTROL)
            yield base + offset_delta, Record(epoch, producer, kind, key, value, checksum)


def _read_log(folder: Path, node_id: int, partition: str) -> Log:
    segments = sorted(folder.glob(f"disks/disk{node_id}?/{partition}/*.log"))
    return {offset: record for segment in segments for offset, record in _records(segment.read_bytes())}


def _table(log: Log, end: int) -> dict[bytes | None, bytes]:
    """The last committed value of each key, which compaction must keep. A transaction without a marker is open."""
    values: dict[bytes | None, bytes | None] = {}
    is_committed: dict[int, bool] = {}
    for offset in sorted((offset for offset in log if offset < end), reverse=True):
        record = log[offset]
        if record.attributes & CONTROL:
            is_committed[record.producer] = record.key == COMMIT_KEY
        elif not record.attributes or is_committed.get(record.producer):
            values.setdefault(record.key, record.value)
    return {key: value for key, value in values.items() if value is not None}


def _comparable_offsets(history: History, partition: str, logs: list[Log]) -> range:
    """Replicas delete their prefixes independently. Internal topics can also grow while the nodes stop."""
    is_internal = partition.startswith("__")
    start = 0
    if is_internal or history.options.tiered and topic_of(partition) != "compact":
        start = max(min(log, default=sys.maxsize) for log in logs)
    end = min(max(log, default=-1) + 1 for log in logs) if is_internal else sys.maxsize
    return range(start, end - METADATA_TAIL if partition == METADATA else end)


def _differences(first: Log, other: Log, is_compacted: bool) -> Iterator[int]:
    for offset in first.keys() | other.keys():
        if offset in first and offset in other:
            has_same_batch = is_compacted or first[offset].batch_checksum == other[offset].batch_checksum
            if first[offset] != other[offset] or not has_same_batch:
                yield offset
        elif not is_compacted:
            yield offset


def replicas(history: History) -> Anomalies:
    isrs: dict[str, list[int]] = next((event["of"] for event in history.of("replicas")), {})
    if not isrs:
        yield "harness", "the in-sync replicas are unknown"
        return
    compared = 0
    for partition, isr in {**isrs, METADATA: list(range(1, history.options.nodes + 1))}.items():
        if len(isr) < 2:
            continue
        logs = [_read_log(history.folder, node_id, partition) for node_id in isr]
        comparable = _comparable_offsets(history, partition, logs)
        compared += sum(offset in comparable for offset in logs[0])
        is_compacted = topic_of(partition) in COMPACTED
        for node_id, other in zip(isr[1:], logs[1:]):
            names = f"{partition} on {isr[0]} and {node_id}"
            if different := [offset for offset in _differences(logs[0], other, is_compacted) if offset in comparable]:
                yield "replicas-differ", f"{names}: {len(different)} offsets from {min(different)}"
            if is_compacted:
                entries = _table(logs[0], comparable.stop).items() ^ _table(other, comparable.stop).items()
                if entries:
                    yield "compacted-replicas-differ", f"{names}: {[key for key, _ in entries][:5]}"
    if history.options.nodes > 1 and not compared:
        yield "harness", "the disks have no record to compare"


CHECKS = (replicas,)
