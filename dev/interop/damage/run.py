"""Damages the files of replicas, and judges what the brokers find and repair: run.py [CASE...]

Without a case, it runs all. `dev` must be on `PYTHONPATH`. A failed case keeps its folder.
"""

import re
import shutil
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from subprocess import TimeoutExpired

import cases
from confluent_kafka import KafkaException
from launcher import KAFKA_RELEASE, LaunchError, kafka_classpath, machines, run
from launcher.programs import WaitTimeoutError
from releases import RELEASES, ZOOKEEPER, scan_release
from results import WrongResultError, require
from testbed import Testbed

# The exit statuses that the interop runner knows.
PASSED, FAILED, RETRIABLE, NOT_RUN = 0, 1, 75, 77
BUG = re.compile(r"(?:panicked|an invariant is violated).*")
CASES: dict[str, Callable[[Testbed], None]] = {
    "short": cases.short,
    "running": cases.running,
    "stopped": cases.stopped,
    "readers": cases.readers,
    "topic-kinds": cases.topic_kinds,
    "two-replicas": cases.two_replicas,
    "only-reported": cases.only_reported,
    "in-place": cases.in_place,
    "unreadable": cases.unreadable,
    **{f"kafka-{release}": partial(scan_release, release) for release in RELEASES},
}


def run_in(folder: Path, name: str) -> None:
    with Testbed(folder) as testbed:
        try:
            CASES[name](testbed)
            testbed.require_alive()
        finally:
            bugs = [line for log in folder.glob("*.log") for line in BUG.findall(log.read_text(errors="replace"))]
            require(not bugs, "\n".join(bugs))


def run_case(name: str) -> int:
    folder = Path(tempfile.mkdtemp(prefix=f"milena-damage-{name}-"))
    began = time.monotonic()
    try:
        run_in(folder, name)
    except (WrongResultError, LaunchError, KafkaException, TimeoutExpired, OSError) as error:
        print(f"  {name} FAILED in {folder}: {error}", flush=True)
        return RETRIABLE if isinstance(error, WaitTimeoutError) else FAILED

    print(f"  {name} passed in {time.monotonic() - began:.0f} s", flush=True)
    shutil.rmtree(folder)
    return PASSED


def download_jars(names: list[str]) -> None:
    releases = [release for release in RELEASES if f"kafka-{release}" in names]
    for release in (KAFKA_RELEASE, *releases):
        kafka_classpath(release)
    if releases:
        run([*ZOOKEEPER, "fetch"])


def main(names: list[str]) -> int:
    if set(names) - set(CASES):
        sys.exit(f"usage: run.py [{'|'.join(CASES)}]...")
    try:
        download_jars(names)
    except LaunchError as error:
        print(error, file=sys.stderr)
        return RETRIABLE

    if "unreadable" in names:
        if not machines.can_isolate() or not shutil.which("mkfs.btrfs"):
            print("the case unreadable needs root and mkfs.btrfs", file=sys.stderr)
            return NOT_RUN
        machines.isolate()

    statuses = [run_case(name) for name in names]
    return FAILED if FAILED in statuses else max(statuses)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:] or list(CASES)))
