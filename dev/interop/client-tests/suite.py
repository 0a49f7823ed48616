"""What the runner needs from a client library's tests, and the steps that all libraries share."""

import fcntl
import os
import signal
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

from launcher import Cluster, spawn
from launcher.programs import PROJECT

CACHE = PROJECT / os.environ.get("CARGO_TARGET_DIR", "target") / "client-tests"
BUILD_TIMEOUT_S = 1800
TEST_TIMEOUT_S = 3600

AUTHORIZER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
}
FOLLOWER_FETCHING = {"replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector"}
PLAIN_LOGIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
SCRAM_LOGIN = "org.apache.kafka.common.security.scram.ScramLoginModule required;"

Variables = Mapping[str, str]


class Status(Enum):
    PASSED = "passed"
    FAILED = "failed"
    SKIPPED = "skipped itself"
    NOT_RUN = "did not run"


@dataclass(frozen=True)
class Result:
    test: str
    status: Status
    log: Path
    failed_subtests: frozenset[str] = frozenset()


class Suite(ABC):
    """The tests of one library that can share a cluster."""

    name: str
    # The number of test processes that run at the same time.
    jobs = 1
    # These tests run alone, after the others and in this order.
    exclusive_tests: tuple[str, ...] = ()

    @abstractmethod
    def fetch(self) -> None:
        """Downloads the sources, unless they are cached."""

    @abstractmethod
    def tests(self) -> list[str]:
        """The names of all tests. They come from the sources, so that a test that does not run is noticed."""

    @abstractmethod
    def build(self, tests: list[str]) -> None:
        """Compiles at least these tests."""

    @abstractmethod
    def serve(self, cluster: Cluster) -> AbstractContextManager[Variables]:
        """Starts the nodes of an empty cluster, and yields the environment variables for the tests."""

    def batches(self, tests: list[str]) -> list[list[str]]:
        """Each batch gets a process of its own, so that a crash affects no other test."""
        return [[test] for test in tests]

    @abstractmethod
    def run(self, batch: list[str], variables: Variables, logs: Path) -> list[Result]:
        """Returns one result for each test of the batch."""


@contextmanager
def locked(folder: Path) -> Iterator[None]:
    """Excludes other runs from a folder of the cache, which it creates if necessary."""
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / ".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def once(marker: Path, step: Callable[[], None]) -> None:
    """Runs a step unless an earlier run has finished it."""
    with locked(marker.parent):
        if not marker.exists():
            step()
            marker.touch()


def run_test(command: Sequence[object], folder: Path, variables: Variables, log: Path) -> bool:
    """Returns whether the process succeeded in time. Its children are killed too, because a failed test leaves them."""
    process = spawn(["env", "--chdir", folder, *command], log, variables)
    with suppress(subprocess.TimeoutExpired):
        process.wait(TEST_TIMEOUT_S)
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    return process.wait() == 0
