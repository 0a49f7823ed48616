"""Feeds the producers.

Each is a program whose arguments are the bootstrap servers and the topic. It sends each line of its input to the
partition that the first word names, prints the line once it is acknowledged, and exits at the first failure.
"""

import itertools
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from launcher import DIES_WITH_CALLER, Cluster, LaunchError, wait_until

TOPIC = "load"
PARTITIONS = 12
# The producers' batches hold at most two such records, so a burst has several batches of one partition in flight.
RECORD_BYTES = 150
BURST_RECORDS = 5
BURST_INTERVAL_S = 0.01
# A busy machine must not build up a backlog.
UNACKNOWLEDGED_MAX = PARTITIONS * BURST_RECORDS


class Producer:
    def __init__(self, name: str, command: list[str], cluster: Cluster) -> None:
        self.name = name
        self.sent: list[list[str]] = [[] for _ in range(PARTITIONS)]
        self.unacknowledged: set[str] = set()
        self._partitions = itertools.cycle(range(PARTITIONS))
        self._log = cluster.folder / f"{name}.log"
        command = [*DIES_WITH_CALLER, *command, cluster.bootstrap, TOPIC]
        with self._log.open("w") as log:
            self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)
        threading.Thread(target=self._read_acknowledgements, daemon=True).start()

    def _read_acknowledgements(self) -> None:
        for line in self._process.stdout or ():
            self.unacknowledged.discard(line.rstrip("\n"))

    def send_burst(self) -> None:
        partition = next(self._partitions)
        first = len(self.sent[partition])
        numbers = range(first, first + BURST_RECORDS)
        values = [f"{partition} {self.name} {number} ".ljust(RECORD_BYTES, ".") for number in numbers]
        self.sent[partition] += values
        self.unacknowledged.update(values)
        with suppress(BrokenPipeError):  # `flush` reports the exit.
            print("\n".join(values), file=self._process.stdin, flush=True)

    def flush(self) -> None:
        def is_done() -> bool:
            if self._process.poll() is not None:
                raise LaunchError(f"{self.name} has exited: {self._log.read_text()[-600:]}")
            return not self.unacknowledged

        wait_until(f"all records of {self.name} are acknowledged", is_done, pause_s=0.01)


def write_to_all_partitions(producers: list[Producer]) -> None:
    for producer in producers:
        for _ in range(PARTITIONS):
            producer.send_burst()
        producer.flush()


@contextmanager
def writing(producers: list[Producer], interval_s: float = BURST_INTERVAL_S) -> Iterator[None]:
    """Sends bursts during the block."""
    ended = threading.Event()

    def feed() -> None:
        while not ended.is_set():
            for producer in producers:
                if len(producer.unacknowledged) < UNACKNOWLEDGED_MAX:
                    producer.send_burst()
            ended.wait(interval_s)

    feeder = threading.Thread(target=feed)
    feeder.start()
    try:
        yield
    finally:
        ended.set()
        feeder.join()
