"""Runs the Java clients of `bench/applications`, in one JVM for each cluster."""

import functools
import os

from launcher import KAFKA_RELEASE, kafka_classpath

from . import BENCH, tools
from .driver import Driver
from .row import Figures

# With only its first compiler, the JVM is warm within seconds, and takes no CPU time from a broker for compiling later.
JVM_FLAGS = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xms512m", "-Xmx512m", "-XX:+AlwaysPreTouch"]


@functools.cache
def command() -> list[str]:
    """Compiles the program if necessary, and returns the command that runs it."""
    sources = BENCH / "applications"
    classes = tools.CACHE / f"applications-{tools.source_hash(sources)}"
    *options, jars = kafka_classpath(KAFKA_RELEASE)
    if not classes.exists():
        unfinished = classes.with_suffix(f".{os.getpid()}")
        # The manifests of some of Apache Kafka's dependencies name jars that do not exist.
        checks = ["-Xlint:all,-path", "-Werror", "-proc:none"]
        tools.run(["javac", *checks, "-cp", jars, "-d", unfinished, *sources.glob("*.java")])
        unfinished.rename(classes)
    return ["java", *JVM_FLAGS, *options, f"{jars}:{classes}", "Applications"]


class Applications(Driver):
    NAME = "applications"

    def _command(self) -> list[str]:
        return command()

    def open(self, properties: dict[str, str], *topics: str) -> None:
        """With two topics, Kafka Streams copies the first to the second."""
        path = self._cluster.root / "applications.properties"
        settings = {**properties, "state.dir": self._cluster.root / "streams"}
        path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        self.call("open", path, *topics)

    def run(self, rate: int, seconds: int) -> Figures:
        return self.call("run", rate, seconds)

    def close(self) -> None:
        """Closes the clients. The JVM keeps running for the next row."""
        self.call("close")
