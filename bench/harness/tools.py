"""Builds and runs the load generators."""

import functools
import hashlib
import mmap
import os
import shutil
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from . import BENCH, PROJECT, BenchError

CACHE = Path.home() / ".cache" / "milena-bench"
APACHE_KAFKA = PROJECT / "dev" / "interop" / "apache-kafka"


def source_hash(directory: Path) -> str:
    """Identifies the sources in a directory, so that checkouts can share the cache without sharing stale programs."""
    digest = hashlib.sha256()
    for path in sorted(directory.rglob("*")):
        name = path.relative_to(directory)
        if path.is_file() and name.parts[0] != "target":
            digest.update(f"{name}\0{path.stat().st_size}\0".encode() + path.read_bytes())
    return digest.hexdigest()[:16]


@functools.cache
def load() -> Path:
    """The Go load generator."""
    program = CACHE / f"load-{source_hash(BENCH / 'load')}"
    if not program.exists():
        CACHE.mkdir(parents=True, exist_ok=True)
        unfinished = program.with_suffix(f".{os.getpid()}")
        subprocess.run(["go", "build", "-buildvcs=false", "-o", unfinished, "."], cwd=BENCH / "load", check=True)
        unfinished.rename(program)
    return program


@functools.cache
def _rust_program(package: str, name: str) -> Path:
    target = CACHE / f"{package}-{source_hash(BENCH / package)}"
    program = target / "release" / name
    if not program.exists():
        command = ["cargo", "build", "-q", "--locked", "--release", "--target-dir", str(target)]
        subprocess.run(command, cwd=BENCH / package, check=True)
    return program


def probe() -> Path:
    """The latency probe."""
    return _rust_program("limit", "probe")


def limit() -> Path:
    """The program that measures the machine's own costs."""
    return _rust_program("limit", "limit")


def syncs() -> Path:
    """The program that measures the disk's rate of synced appends."""
    return _rust_program("limit", "syncs")


def slow_sync() -> Path:
    """The library that delays syncs."""
    return _rust_program("limit", "libslow_sync.so")


def milena() -> str:
    """The binary that the scripts in `bin` run."""
    program = shutil.which(os.environ.get("MILENA_BIN") or PROJECT / "target" / "release" / "milena")
    if not program:
        raise BenchError("MILENA_BIN must be the path of a Milena binary; `cargo xtask bench` builds one")
    return program


def floor() -> Path:
    """The program that measures the unavoidable work for the batches of a topic."""
    return _rust_program("floor", "floor")


def messages() -> Path:
    """The program that measures the unavoidable work for many small requests."""
    return _rust_program("floor", "messages")


def run(command: Sequence[object], timeout_s: float = 300, environment: dict[str, str] | None = None) -> str:
    """Returns the output of a command that has to succeed."""
    words = [str(word) for word in command]
    name = Path(words[0]).name
    try:
        done = subprocess.run(words, capture_output=True, text=True, timeout=timeout_s, env=environment, check=False)
    except subprocess.TimeoutExpired:
        raise BenchError(f"{name} did not finish within {timeout_s:.0f} s") from None
    if done.returncode:
        raise BenchError(f"{name} exited with status {done.returncode}: {(done.stderr or done.stdout).strip()[-300:]}")
    return done.stdout


def wait_until(what: str, holds: Callable[[], bool], timeout_s: float = 120, pause_s: float = 0.05) -> None:
    deadline = time.monotonic() + timeout_s
    while not holds():
        if time.monotonic() > deadline:
            raise BenchError(f"timed out after {timeout_s:.0f} s waiting until {what}")
        time.sleep(pause_s)


def touch_memory(size: int) -> None:
    """Uses and frees memory, which the page cache then reuses.

    A virtual machine may return free pages to its host. The first write to such a page can cost more than all the rest
    of a produce request, and it would be charged to whichever broker happens to get the page.
    """
    if size > 0:
        mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | mmap.MAP_POPULATE).close()
