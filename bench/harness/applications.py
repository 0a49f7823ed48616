"""Runs the Java clients of `bench/applications`, in one JVM for each cluster."""

import functools
import os

from launcher import KAFKA_RELEASE, kafka_classpath

from . import BENCH, tools
from .driver import Driver
from .row import GB, Figures

JVM_FLAGS = ["-XX:+UseSerialGC", "-Xms512m", "-Xmx512m", "-XX:+AlwaysPreTouch"]


@functools.cache
def java_arguments() -> list[str]:
    """Compiles the program if necessary, and returns the arguments with which `java` runs it."""
    sources = BENCH / "applications"
    classes = tools.CACHE / f"applications-{tools.source_hash(sources)}"
    *options, jars = kafka_classpath(KAFKA_RELEASE)
    if not classes.exists():
        unfinished = classes.with_suffix(f".{os.getpid()}")
        # The manifests of some of Apache Kafka's dependencies name jars that do not exist.
        checks = ["-Xlint:all,-path", "-Werror", "-proc:none"]
        tools.run(["javac", *checks, "-cp", jars, "-d", unfinished, *sources.glob("*.java")])
        unfinished.rename(classes)
    return [*JVM_FLAGS, *options, f"{jars}:{classes}", "Applications"]


class Applications(Driver):
    NAME = "applications"

    def _command(self) -> list[str]:
        # With only its first compiler, the JVM is warm within seconds, and takes no CPU time for compiling later.
        return ["java", "-XX:TieredStopAtLevel=1", *java_arguments(), "SMALL"]

    def open(self, properties: dict[str, str], *topics: str) -> None:
        """With two topics, Kafka Streams copies the first to the second."""
        path = self._cluster.root / "applications.properties"
        settings = {**properties, "state.dir": self._cluster.root / "streams"}
        path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        self.call("open", path, *topics)

    def run(self, rate: int, seconds: int) -> Figures:
        return self.call("run", rate, rate * seconds)

    def close(self) -> None:
        """Closes the clients. The JVM keeps running for the next row."""
        self.call("close")


class VolumeApplications(Applications):
    """One producer and one consumer of large records."""

    NAME = "volume-applications"
    RECORD_BYTES = 1000
    # At this rate, all records are due at once.
    UNLIMITED = 10**9

    def _command(self) -> list[str]:
        # Without the optimizing compiler, the clients' checksums would limit the rate.
        return ["java", *java_arguments(), "VOLUME"]

    def transfer(self, records: int, rate: int = UNLIMITED) -> Figures:
        figures = self.call("run", rate, records)
        size = records * self.RECORD_BYTES
        return {**figures, "gb": size / GB, "MBps": size / 1e6 / figures["secs"]}
