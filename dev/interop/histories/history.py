"""The recorded events of a run, with the indexes that the checks share.

Every value and every transaction has a unique number. The `type` of an event is `invoke` when an operation begins, `ok`
if it succeeded, `fail` if it had no effect, and `info` if its outcome is unknown.
"""

import json
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from options import Options
from unclean import unclean_partitions

Event = dict[str, Any]
# The kind of each anomaly, and its details.
Anomalies = Iterator[tuple[str, str]]
# Marks a kind that the client or the protocol causes, on Apache Kafka too.
ALLOWED = " (allowed)"
AFTER_UNCLEAN_ELECTION = f" after an unclean election{ALLOWED}"


def topic_of(partition: str) -> str:
    return partition.rsplit("-", 1)[0]


class Read(NamedTuple):
    poll: Event
    partition: str
    offset: int
    value: int


class History:
    def __init__(self, options: Options, events: list[Event], folder: Path) -> None:
        self.options = options
        self.folder = folder
        self.events = sorted(events, key=lambda event: event["time"])
        # All events of each value's send, merged.
        self.sends: dict[int, Event] = {}
        for event in self.of("send"):
            self.sends.setdefault(event["value"], {"began": event["time"]}).update(event)
        # The last event of each transaction. It is `invoke` if the commit never returned.
        self.transactions = {event["txn"]: event for event in self.of("txn")}
        self.reads = [Read(poll, *record) for poll in self.of("poll") for record in poll["records"]]
        # The value at each offset of each partition, in the final read.
        self.final: dict[str, dict[int, int]] = defaultdict(dict)
        for read in self.reads:
            if read.poll["who"] == "final":
                self.final[read.partition][read.offset] = read.value
        self.survivors = {value for log in self.final.values() for value in log.values()}
        self.unclean = unclean_partitions(folder, options.kafka)
        self.is_complete = bool(self.of("complete")) and all(event["who"] != "final" for event in self.of("stuck"))

    @staticmethod
    def load(folder: Path) -> History:
        """A running process may have written only a part of its last line."""
        files = sorted(folder.glob("*.jsonl"))
        lines = (line for file in files for line in file.read_text().splitlines(keepends=True))
        events = [json.loads(line) for line in lines if line.startswith("{") and line.endswith("\n")]
        return History(Options.load(folder), events, folder)

    def of(self, *ops: str) -> list[Event]:
        return [event for event in self.events if event["op"] in ops]

    def loss(self, kind: str, *partitions: str) -> str:
        """Allows a kind that lost records explain, if Apache Kafka has elected unclean leaders in all these partitions."""
        return kind + AFTER_UNCLEAN_ELECTION if partitions and self.unclean.issuperset(partitions) else kind

    def outcome(self, send: Event) -> str:
        """In a transaction, a send has the outcome of the transaction, which fails unless its commit began."""
        if not send["txn"]:
            return str(send["type"])
        return str(self.transactions.get(send["txn"], {"type": "fail"})["type"])

    def final_values(self, topic: str) -> set[int]:
        return {value for partition, log in self.final.items() if topic_of(partition) == topic for value in log.values()}

    def committed_values(self) -> dict[str, list[int]]:
        """The values of each topic that were acknowledged, or whose transaction was."""
        values = defaultdict(list)
        for value, send in self.sends.items():
            if self.outcome(send) == "ok":
                values[topic_of(send["partition"])].append(value)
        return values
