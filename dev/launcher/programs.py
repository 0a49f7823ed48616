"""The programs that a node can run, and how to run them."""

import functools
import os
import shutil
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

PROJECT = Path(__file__).resolve().parents[2]
APACHE_KAFKA = PROJECT / "dev" / "interop" / "apache-kafka"
# The release of Apache Kafka that Milena follows.
KAFKA_RELEASE = (PROJECT / "dev" / "kafka-release").read_text().splitlines()[0].strip()
# A JVM with these flags starts fast and needs little memory.
SMALL_JVM = ("-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData")
# With this prefix, a process is killed when the test exits, even if the test crashes.
DIES_WITH_CALLER = ("setpriv", "--pdeathsig", "KILL")
# The kernel sends that signal when the parent thread exits, so one lasting thread starts all processes.
_parent_thread = ThreadPoolExecutor(1)


class LaunchError(Exception):
    """A command has failed, or something did not happen in time."""


class WaitTimeoutError(LaunchError):
    """Something did not happen in time."""


@dataclass(frozen=True)
class Server:
    """The commands of one implementation. `start` takes a properties file, and `storage` is `kafka-storage`."""

    start: tuple[str, ...]
    storage: tuple[str, ...]
    is_milena: bool


def milena_binary() -> str:
    """The absolute path of `$MILENA_BIN`, or of the release build."""
    binary = shutil.which(os.environ.get("MILENA_BIN") or PROJECT / "target" / "release" / "milena")
    if not binary:
        raise LaunchError("MILENA_BIN must be the path of a Milena binary")
    return os.path.abspath(binary)


def milena(binary: str | None = None) -> Server:
    binary = binary or milena_binary()
    return Server((binary, "kafka-server-start"), (binary, "kafka-storage"), is_milena=True)


@functools.cache
def kafka_classpath(release: str) -> tuple[str, ...]:
    """The JVM's arguments for the jars of a release of Apache Kafka, and for their logging.

    The first use on a machine downloads the jars, so call this before entering a network namespace.
    """
    classpath = run([APACHE_KAFKA, release, "classpath"], 900).strip()
    return f"-Dlog4j2.configurationFile={Path(classpath).parents[1]}/log4j2.properties", "-cp", classpath


def apache_kafka(release: str, jvm_flags: Sequence[str] = SMALL_JVM) -> Server:
    classpath = kafka_classpath(release)
    start = ("java", *classpath, *jvm_flags, "kafka.Kafka")
    return Server(start, ("java", *classpath, *SMALL_JVM, "kafka.tools.StorageTool"), is_milena=False)


def run(
    command: Sequence[object],
    timeout_s: float = 300,
    environment: Mapping[str, str] | None = None,
    stdin: str = "",
) -> str:
    """Returns the output of a command that has to succeed."""
    words = [str(word) for word in command]
    name = Path(words[0]).name
    try:
        done = subprocess.run(
            words, input=stdin, capture_output=True, text=True, timeout=timeout_s, env=environment, check=False
        )
    except subprocess.TimeoutExpired:
        raise WaitTimeoutError(f"{name} did not finish within {timeout_s:.0f} s") from None
    if done.returncode:
        raise LaunchError(f"{name} exited with status {done.returncode}: {(done.stderr or done.stdout).strip()[-600:]}")
    return done.stdout


def spawn(command: Sequence[object], log: Path, variables: Mapping[str, str] | None = None) -> subprocess.Popen[bytes]:
    """Starts a process that appends its output to `log`. Start the command with `DIES_WITH_CALLER`."""
    words = [str(word) for word in command]
    environment = {**os.environ, **(variables or {})}
    with log.open("ab") as output:

        def start() -> subprocess.Popen[bytes]:
            return subprocess.Popen(
                words, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=environment, start_new_session=True
            )

        return _parent_thread.submit(start).result()


def wait_until(what: str, holds: Callable[[], object], timeout_s: float = 120, pause_s: float = 0.05) -> None:
    deadline = time.monotonic() + timeout_s
    while not holds():
        if time.monotonic() > deadline:
            raise WaitTimeoutError(f"timed out after {timeout_s:.0f} s waiting until {what}")
        time.sleep(pause_s)
