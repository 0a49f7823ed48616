"""A disk like a cloud volume, whose reads and writes share limits on bytes and on I/Os.

It is a loop device on a paced FUSE file in memory, because cgroup v1 does not throttle writeback.
"""

import contextlib
import ctypes
import errno
import fcntl
import mmap
import multiprocessing
import os
import random
import select
import time
from collections import deque
from pathlib import Path
from struct import pack, unpack, unpack_from

from launcher import LaunchError, run, wait_until

MIB = 1 << 20
SIZE = 1536 * MIB
LATENCY_S = 0.0005
# An idle disk saves up this much of its rate.
BURST_S = 0.02
LOOP_ADD, LOOP_REMOVE = 0x4C80, 0x4C81
FORGET, GETATTR, SETATTR, OPEN, READ, WRITE, STATFS, INIT, INTERRUPT, BATCH_FORGET = 2, 3, 4, 14, 15, 16, 17, 26, 36, 42
ASYNC_READ, BIG_WRITES, ASYNC_DIO, MAX_PAGES = 1, 1 << 5, 1 << 15, 1 << 22
ATTRIBUTES = pack("<Q8x3Q36x2I12xI4x", 3600, 1, SIZE, SIZE // 512, 0o100600, 1, 4096)
FIXED_REPLIES = {
    INIT: pack("<IIIIHHIIH34x", 7, 31, 0, ASYNC_READ | BIG_WRITES | ASYNC_DIO | MAX_PAGES, 256, 256, MIB, 1, 256),
    GETATTR: ATTRIBUTES,
    SETATTR: ATTRIBUTES,
    OPEN: pack("<Q8x", 1),
    STATFS: pack("<40x3I28x", 4096, 255, 4096),
}


class PacedFile:
    """Serves reads and writes in one queue, at the rates in `caps`."""

    def __init__(self, fuse: int, caps: mmap.mmap) -> None:
        self.fuse = fuse
        self.caps = caps
        self.data = memoryview(mmap.mmap(-1, SIZE, mmap.MAP_PRIVATE))
        self.pending: deque[tuple[float, int, bytes | memoryview]] = deque()
        self.free_at = 0.0

    def serve(self) -> None:
        """Runs until it is killed. Its own session keeps the clients from taking its CPU time."""
        os.setsid()
        request = memoryview(bytearray(MIB + 8192))
        while True:
            while self.pending and self.pending[0][0] <= time.monotonic():
                self.reply(*self.pending.popleft()[1:])
            timeout = max(0, self.pending[0][0] - time.monotonic()) if self.pending else None
            if select.select([self.fuse], [], [], timeout)[0]:
                os.readv(self.fuse, [request])
                self.handle(request)

    def handle(self, request: memoryview) -> None:
        code, unique = unpack_from("<IQ", request, 4)
        position, length = unpack_from("<QI", request, 48)
        if code == READ:
            self.reply_later(unique, self.data[position : position + length], length)
        elif code == WRITE:
            self.data[position : position + length] = request[80 : 80 + length]
            self.reply_later(unique, pack("<I4x", length), length)
        elif code in FIXED_REPLIES:
            self.reply(unique, FIXED_REPLIES[code])
        elif code not in (FORGET, INTERRUPT, BATCH_FORGET):
            self.reply(unique, b"", errno.ENOSYS)

    def reply_later(self, unique: int, body: bytes | memoryview, length: int) -> None:
        rate, iops = unpack("dd", self.caps)
        now = time.monotonic()
        self.free_at = max(self.free_at, now - BURST_S) + max(length / rate, 1 / iops)
        self.pending.append((max(self.free_at, now) + LATENCY_S, unique, body))

    def reply(self, unique: int, body: bytes | memoryview, error: int = 0) -> None:
        with contextlib.suppress(FileNotFoundError):
            os.writev(self.fuse, [pack("<IiQ", 16 + len(body), -error, unique), body])


class Volume:
    """An ext4 file system at `root`. `dirty_mib` stands for the limit on dirty pages that cgroup v2 would derive."""

    def __init__(self, root: Path, dirty_mib: int, cleanup: contextlib.ExitStack) -> None:
        self.root = root
        self._caps = mmap.mmap(-1, 16)
        self.cap()
        image = root.with_suffix(".img")
        self._serve(image, cleanup)
        name = _add_loop_device(cleanup)
        device = f"/dev/{name}"
        self._settings = Path("/sys/block", name)
        run(["losetup", "--direct-io=on", "-b", 4096, device, image])
        cleanup.callback(run, ["losetup", "-d", device])
        self.configure("queue", scheduler="none", max_sectors_kb=256, read_ahead_kb=128, write_cache="write through")
        self.configure("queue", nr_requests=64)
        self.configure("bdi", max_bytes=dirty_mib * MIB, strict_limit=1)
        run(["mkfs.ext4", "-qm", 0, "-E", "nodiscard,lazy_journal_init=1", device])
        run(["mount", "--mkdir", "-o", "noatime,noinit_itable", device, root])
        cleanup.callback(run, ["umount", root])

    def _serve(self, image: Path, cleanup: contextlib.ExitStack) -> None:
        image.touch()
        fuse = os.open("/dev/fuse", os.O_RDWR)
        options = f"fd={fuse},rootmode=100000,user_id=0,group_id=0".encode()
        if ctypes.CDLL(None).mount(b"volume", bytes(image), b"fuse", 0, options):
            raise LaunchError("a FUSE file system cannot be mounted")
        cleanup.callback(run, ["umount", "--lazy", "--no-canonicalize", image])
        server = multiprocessing.get_context("fork").Process(target=PacedFile(fuse, self._caps).serve)
        server.start()
        cleanup.callback(server.kill)
        os.close(fuse)

    def configure(self, group: str, **settings: object) -> None:
        for key, value in settings.items():
            (self._settings / group / key).write_text(str(value))

    def cap(self, megabytes: float = 1e6, iops: float = 1e9) -> None:
        self._caps[:] = pack("dd", megabytes * 1e6, iops)

    def reads(self) -> int:
        return int((self._settings / "stat").read_text().split()[0])

    def evict(self, pattern: str) -> None:
        """Removes files from the page cache."""
        run(["sync", "-f", self.root])
        for path in self.root.glob(pattern):
            with contextlib.suppress(FileNotFoundError), path.open() as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def _add_loop_device(cleanup: contextlib.ExitStack) -> str:
    """An existing device would keep the changed settings for its next user."""
    control = os.open("/dev/loop-control", os.O_RDWR)
    number = fcntl.ioctl(control, LOOP_ADD, random.randrange(1000, 100_000))

    def is_removed() -> bool:
        with contextlib.suppress(OSError):
            return fcntl.ioctl(control, LOOP_REMOVE, number) >= 0
        return False

    cleanup.callback(wait_until, f"loop{number} is removed", is_removed, 10)
    return f"loop{number}"
