"""`sync_trap.py DELAY_FILE COMMAND…` becomes the command, and delays each of its syncs while the file exists.

The file has the delay in microseconds. The name of each delayed call is appended to the file with the suffix `.log`.

Milena calls `syncfs` without libc, so a preloaded library would slow only Apache Kafka's flushes. A seccomp filter
stops every call instead, until a child process lets it continue. That needs Linux 5.19.
"""

import collections
import contextlib
import ctypes
import fcntl
import os
import select
import signal
import struct
import sys
import time
from pathlib import Path

SYNCS = {
    "x86_64": {74: "fsync", 75: "fdatasync", 26: "msync", 306: "syncfs"},
    "aarch64": {82: "fsync", 83: "fdatasync", 227: "msync", 267: "syncfs"},
}[os.uname().machine]
SECCOMP = {"x86_64": 317, "aarch64": 277}[os.uname().machine]
# These are from prctl(2), seccomp(2) and seccomp_unotify(2).
SET_PARENT_DEATH_SIGNAL, SET_NO_NEW_PRIVILEGES = 1, 38
SET_FILTER, NEW_LISTENER, WAIT_KILLABLE = 1, 8, 32
LOAD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
ALLOW, NOTIFY = 0x7FFF0000, 0x7FC00000
RECEIVE, SEND, CONTINUE = 0xC0502100, 0xC0182101, 1
# Only the notification's id and the number of the system call are unpacked.
NOTIFICATION = struct.Struct("Q8xi60x")

libc = ctypes.CDLL(None, use_errno=True)


def install_filter() -> int:
    """Returns the descriptor that receives a notification for each sync."""
    jumps = [(JUMP_IF_EQUAL, len(SYNCS) - index, 0, number) for index, number in enumerate(SYNCS)]
    instructions = [(LOAD, 0, 0, 0), *jumps, (RETURN, 0, 0, ALLOW), (RETURN, 0, 0, NOTIFY)]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *fields) for fields in instructions))
    program = struct.pack("HP", len(instructions), ctypes.addressof(code))

    libc.prctl(SET_NO_NEW_PRIVILEGES, 1, 0, 0, 0)
    listener = libc.syscall(SECCOMP, SET_FILTER, NEW_LISTENER | WAIT_KILLABLE, program)
    if listener < 0:
        sys.exit(f"cannot trap syncs: {os.strerror(ctypes.get_errno())}")
    return listener


def delay_s(delay_file: Path) -> float:
    try:
        return int(delay_file.read_text() or 0) / 1e6
    except FileNotFoundError:
        return 0


def receive(listener: int, delay_file: Path) -> tuple[float, int]:
    """Returns the time at which the next call may continue, and its id."""
    call, number = NOTIFICATION.unpack(fcntl.ioctl(listener, RECEIVE, bytes(NOTIFICATION.size)))
    if delay := delay_s(delay_file):
        with delay_file.with_suffix(".log").open("a") as log:
            print(SYNCS[number], file=log)
    return time.monotonic() + delay, call


def supervise(listener: int, delay_file: Path) -> None:
    """Runs until the command exits. The delays of concurrent calls overlap."""
    libc.prctl(SET_PARENT_DEATH_SIGNAL, signal.SIGKILL, 0, 0, 0)
    waiting: collections.deque[tuple[float, int]] = collections.deque()
    while True:
        timeout_s = max(0, waiting[0][0] - time.monotonic()) if waiting else None
        # The kernel no longer knows a call that a signal has interrupted.
        with contextlib.suppress(FileNotFoundError):
            if select.select([listener], [], [], timeout_s)[0]:
                waiting.append(receive(listener, delay_file))
            while waiting and waiting[0][0] <= time.monotonic():
                fcntl.ioctl(listener, SEND, struct.pack("QqiI", waiting.popleft()[1], 0, 0, CONTINUE))


def main() -> None:
    delay_file, *command = sys.argv[1:]
    listener = install_filter()
    if os.fork() == 0:
        supervise(listener, Path(delay_file))
    os.execvp(command[0], command)


if __name__ == "__main__":
    main()
