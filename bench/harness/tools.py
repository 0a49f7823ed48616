"""Builds and runs the load generators."""

import functools
import hashlib
import mmap
import os
import shutil
import subprocess
from pathlib import Path

import launcher

from . import BENCH, PROJECT, BenchError

CACHE = Path.home() / ".cache" / "milena-bench"
APACHE_KAFKA = PROJECT / "dev" / "interop" / "apache-kafka"
run = launcher.run
wait_until = launcher.wait_until


def source_hash(directory: Path) -> str:
    """Identifies the sources in a directory, so that checkouts can share the cache without sharing stale programs."""
    digest = hashlib.sha256()
    for path in sorted(directory.rglob("*")):
        name = path.relative_to(directory)
        if path.is_file() and name.parts[0] != "target":
            digest.update(f"{name}\0{path.stat().st_size}\0".encode() + path.read_bytes())
    return digest.hexdigest()[:16]


@functools.cache
def _go_program(package: Path) -> Path:
    program = CACHE / f"{package.name}-{source_hash(BENCH / 'load')}"
    if not program.exists():
        CACHE.mkdir(parents=True, exist_ok=True)
        unfinished = program.with_suffix(f".{os.getpid()}")
        subprocess.run(["go", "build", "-buildvcs=false", "-o", unfinished, "."], cwd=package, check=True)
        unfinished.rename(program)
    return program


def load() -> Path:
    """The Go load generator."""
    return _go_program(BENCH / "load")


def survey() -> Path:
    """The generator of the survey's loads."""
    return _go_program(BENCH / "load" / "survey")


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


def touch_memory(size: int) -> None:
    """Uses and frees memory, which the page cache then reuses.

    A virtual machine may return free pages to its host. The first write to such a page can cost more than all the rest
    of a produce request, and it would be charged to whichever broker happens to get the page.
    """
    if size > 0:
        mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | mmap.MAP_POPULATE).close()
