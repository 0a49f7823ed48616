"""The ways to damage a partition's folder, each with what the broker has to do about it."""

import mmap
import os
import struct
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

from launcher import LaunchError

BLOCK = 4096
# Positions in a batch.
BASE_OFFSET, LENGTH, LEADER_EPOCH, MAGIC, ATTRIBUTES, RECORDS = 0, 8, 12, 16, 21, 61
IS_CONTROL = 0x20
Change = Callable[[Path], None]


class Verdict(Enum):
    REPAIRED = "reported, and repaired from the other replicas"
    REBUILT = "rebuilt from the broker's own files"
    HARMLESS = "without effect on the records"


@dataclass(frozen=True)
class Fault:
    verdict: Verdict
    change: Change
    # The fault changes the file with this index among those that match the pattern.
    pattern: str = "00*.log"
    index: int = 1

    def file_in(self, folder: Path) -> Path:
        return sorted(folder.glob(self.pattern))[self.index]


@dataclass(frozen=True)
class Batch:
    position: int
    base_offset: int


def middle_batch(segment: Path) -> Batch:
    """The batch that a fault in a segment affects. It is not a transaction marker."""
    content = segment.read_bytes()
    batches = []
    position = 0
    while position < len(content):
        base_offset, length = struct.unpack_from(">qI", content, position)
        if content[position + MAGIC] < 2 or not content[position + ATTRIBUTES + 1] & IS_CONTROL:
            batches.append(Batch(position, base_offset))
        position += LEADER_EPOCH + length
    return batches[(len(batches) - 1) // 2]


def overwrite(path: Path, position: int, content: bytes) -> None:
    with path.open("r+b") as file:
        file.seek(position)
        file.write(content[: path.stat().st_size - position])


def flip(position: int, bit: int = 0) -> Change:
    """A negative position counts from the end of the file."""

    def change(path: Path) -> None:
        content = path.read_bytes()
        overwrite(path, position % len(content), bytes([content[position] ^ 1 << bit]))

    return change


def flip_in_batch(position: int, bit: int = 0) -> Change:
    return lambda path: flip(middle_batch(path).position + position, bit)(path)


def cut_in_batch(position: int) -> Change:
    return lambda path: os.truncate(path, middle_batch(path).position + position)


def resize(size: int) -> Change:
    return lambda path: os.truncate(path, size)


def zero_batch(path: Path) -> None:
    overwrite(path, middle_batch(path).position, bytes(BLOCK))


def zero_start(path: Path) -> None:
    overwrite(path, 0, bytes(BLOCK))


def make_unreadable(image: Path, path: Path) -> None:
    """Changes a file's first block in the image of its Btrfs, which then returns EIO as for a bad sector."""
    with path.open("rb", buffering=0) as file, image.open("r+b") as backing, mmap.mmap(backing.fileno(), 0) as device:
        os.fsync(file.fileno())
        block = file.read(BLOCK).ljust(BLOCK, b"\0")
        copies = (start for start in range(0, len(device), BLOCK) if device[start : start + BLOCK] == block)
        for start in copies:
            device[start] ^= 1
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            try:
                os.pread(file.fileno(), 1, 0)
            except OSError:
                return
            # This block belongs to another file with the same content.
            device[start] ^= 1
    raise LaunchError(f"{path} is still readable")


FLIP_IN_RECORD = flip_in_batch(RECORDS + 30)
FAULTS = {
    "control": Fault(Verdict.HARMLESS, lambda _: None),
    "payload": Fault(Verdict.REPAIRED, FLIP_IN_RECORD),
    "length-low": Fault(Verdict.REPAIRED, flip_in_batch(LENGTH + 3, 2)),
    "length-high": Fault(Verdict.REPAIRED, flip_in_batch(LENGTH, 2)),
    "offset-low": Fault(Verdict.REPAIRED, flip_in_batch(BASE_OFFSET + 7, 2)),
    "offset-high": Fault(Verdict.REPAIRED, flip_in_batch(BASE_OFFSET + 5, 4)),
    "leader-epoch": Fault(Verdict.REPAIRED, flip_in_batch(LEADER_EPOCH + 2, 2)),
    "magic": Fault(Verdict.REPAIRED, flip_in_batch(MAGIC, 2)),
    "zeroed": Fault(Verdict.REPAIRED, zero_batch),
    "cut": Fault(Verdict.REPAIRED, cut_in_batch(100)),
    "cut-between-batches": Fault(Verdict.REPAIRED, cut_in_batch(0)),
    "emptied": Fault(Verdict.REPAIRED, resize(0)),
    "removed": Fault(Verdict.REPAIRED, Path.unlink),
    "first-payload": Fault(Verdict.REPAIRED, FLIP_IN_RECORD, index=0),
    "first-emptied": Fault(Verdict.REPAIRED, resize(0), index=0),
    "first-removed": Fault(Verdict.REPAIRED, Path.unlink, index=0),
    "index-bit": Fault(Verdict.REBUILT, flip(6, 3), "00*.index"),
    "index-zeroed": Fault(Verdict.HARMLESS, zero_start, "00*.index"),
    "index-emptied": Fault(Verdict.HARMLESS, resize(0), "00*.index"),
    "index-removed": Fault(Verdict.REBUILT, Path.unlink, "00*.index"),
    "timeindex-bit": Fault(Verdict.REBUILT, flip(-10), "00*.timeindex", 0),
    "timeindex-zeroed": Fault(Verdict.REBUILT, zero_start, "00*.timeindex", 0),
    "timeindex-padded": Fault(Verdict.HARMLESS, resize(12_000), "00*.timeindex", 0),
    "timeindex-removed": Fault(Verdict.REBUILT, Path.unlink, "00*.timeindex", 0),
    "txnindex-bit": Fault(Verdict.REBUILT, flip(9, 1), "00*.txnindex"),
    "txnindex-zeroed": Fault(Verdict.REBUILT, zero_start, "00*.txnindex"),
    "txnindex-emptied": Fault(Verdict.REBUILT, resize(0), "00*.txnindex"),
    "txnindex-removed": Fault(Verdict.REBUILT, Path.unlink, "00*.txnindex"),
    "snapshot-bit": Fault(Verdict.HARMLESS, flip(20), "00*.snapshot", -1),
    "snapshot-removed": Fault(Verdict.HARMLESS, Path.unlink, "00*.snapshot", -1),
    "epochs-zeroed": Fault(Verdict.HARMLESS, zero_start, "leader-epoch-checkpoint", 0),
    "epochs-removed": Fault(Verdict.HARMLESS, Path.unlink, "leader-epoch-checkpoint", 0),
}


def select(*names: str) -> dict[str, Fault]:
    return {name: FAULTS[name] for name in names}
