"""Runs the transactions of Java's client and of librdkafka, and compares the cluster with their reported outcomes."""

import re
import sys
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition
from launcher import (
    DIES_WITH_CALLER,
    KAFKA_RELEASE,
    Cluster,
    kafka_classpath,
    spawn,
    wait_until,
)
from launcher.programs import SMALL_JVM
from transactor import PARTITIONS, TIMEOUT_S, client_settings

HERE = Path(__file__).parent
TOPICS = ("java", "librdkafka")
IDLE_GROUP = "idle"


class WrongResultError(Exception):
    """The cluster has broken a promise. Unlike a timeout, this is never retried."""


def require(condition: object, description: str) -> None:
    if not condition:
        raise WrongResultError(description)


def open_consumer(cluster: Cluster, group: str) -> closing[Consumer]:
    settings = {"group.id": group, "enable.auto.commit": "false", "isolation.level": "read_committed"}
    return closing(Consumer({**client_settings(cluster.bootstrap), **settings}))


def committed_offset(cluster: Cluster, group: str, topic: str) -> int:
    with open_consumer(cluster, group) as consumer:
        return consumer.committed([TopicPartition(topic, 0)], TIMEOUT_S)[0].offset


class Client:
    """One process that runs the workload of `transactor.py`."""

    def __init__(self, cluster: Cluster, topic: str, command: Sequence[object]) -> None:
        self.cluster = cluster
        self.topic = topic
        self.output = cluster.folder / f"{topic}.out"
        self.stop_file = cluster.folder / f"{topic}.stop"
        self.process = spawn([*DIES_WITH_CALLER, *command, cluster.bootstrap, topic, self.stop_file], self.output)

    def numbers(self, outcome: str) -> list[int]:
        return [int(number) for number in re.findall(rf"^{outcome} (\d+)\s", self.output.read_text(), re.MULTILINE)]

    def await_commits(self, earlier_count: int) -> None:
        """Waits for a further commit of each transactional id. The first one may have begun earlier."""

        def have_all_committed() -> bool:
            require(self.process.poll() is None, f"{self.topic} has exited: {self.output.read_text()[-1000:]}")
            recent = self.numbers("committed")[earlier_count + 1 :]
            return len({number % PARTITIONS for number in recent}) == PARTITIONS

        wait_until(f"{self.topic} commits transactions", have_all_committed, TIMEOUT_S, 0.2)

    def read_until(self, last: int) -> list[list[int]]:
        """The committed numbers of each partition, up to `last`."""
        partitions: list[list[int]] = [[] for _ in range(PARTITIONS)]
        with open_consumer(self.cluster, "reader") as consumer:
            consumer.assign([TopicPartition(self.topic, index, OFFSET_BEGINNING) for index in range(PARTITIONS)])
            while not all(last in numbers for numbers in partitions):
                record = consumer.poll(TIMEOUT_S)
                if record is None:
                    raise WrongResultError(f"{self.topic}: the committed transaction {last} cannot be read")
                if not record.error():
                    partitions[record.partition() or 0].append(int(record.value() or b""))
        return [[number for number in numbers if number <= last] for numbers in partitions]

    def stop_and_verify(self) -> None:
        self.stop_file.touch()
        require(self.process.wait(TIMEOUT_S) == 0, f"{self.topic} has failed: {self.output.read_text()[-1000:]}")
        committed = self.numbers("committed")
        unknown = self.numbers("failed")

        first, *others = self.read_until(committed[-1])
        known = [number for number in first if number not in unknown]
        require(known == committed, f"{self.topic}: committed {committed}, but read {known}")
        require(len(first) == len(set(first)), f"{self.topic}: a record is duplicated in {first}")
        require(all(other == first for other in others), f"{self.topic}: the partitions differ: {first}, {others}")

        offset = committed_offset(self.cluster, self.topic, self.topic)
        possible = [committed[-1], *(number for number in unknown if number > committed[-1])]
        require(offset in possible, f"{self.topic}: the group's offset is {offset}, not one of {possible}")
        print(f"  {self.topic}: {len(committed)} commits were read once and in order; {len(unknown)} had an error")


class Workload:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.idle_offset = 0
        java = ["java", *kafka_classpath(KAFKA_RELEASE), *SMALL_JVM, HERE / "Transactor.java"]
        librdkafka = [sys.executable, HERE / "transactor.py"]
        self.clients = [Client(cluster, "java", java), Client(cluster, "librdkafka", librdkafka)]

    def await_progress(self) -> None:
        counts = [len(client.numbers("committed")) for client in self.clients]
        for client, count in zip(self.clients, counts, strict=True):
            client.await_commits(count)

    def commit_idle_offset(self) -> None:
        """Commits an offset that no client overwrites, so the next coordinator has to load it from the log."""
        self.idle_offset += 1
        with open_consumer(self.cluster, IDLE_GROUP) as consumer:
            consumer.commit(offsets=[TopicPartition(TOPICS[0], 0, self.idle_offset)], asynchronous=False)

    def verify_idle_offset(self) -> None:
        offset = committed_offset(self.cluster, IDLE_GROUP, TOPICS[0])
        require(offset == self.idle_offset, f"the idle group's offset is {offset} instead of {self.idle_offset}")

    def stop_and_verify(self) -> None:
        for client in self.clients:
            client.stop_and_verify()
