"""Checks the committed offsets of consumer groups, and the deliveries of the share group."""

from collections import defaultdict
from collections.abc import Iterator
from ctypes import c_int32
from typing import NamedTuple

from history import ALLOWED, Anomalies, Event, History
from options import OFFSETS_PARTITIONS
from record_checks import group_of

DELIVERY_LIMIT = 10


class OffsetRead(NamedTuple):
    event: Event
    began: float
    group: str
    partition: str
    offset: int


def _first_polls(history: History) -> Iterator[OffsetRead]:
    """The first record after an assignment shows which offset the member has fetched."""
    assigned_at: dict[tuple[str, str], float] = {}
    for event in history.of("poll", "assigned"):
        who = event["who"]
        for partition in event.get("partitions", []):
            assigned_at[who, partition] = event["time"]
        for partition, offset, _ in event.get("records", []):
            if began := assigned_at.pop((who, partition), None):
                yield OffsetRead(event, began, group_of(who), partition, offset)


def _offsets_partition(group: str) -> str:
    """Kafka chooses it by the absolute value of Java's hash code."""
    code = 0
    for character in group:
        code = c_int32(31 * code + ord(character)).value
    return f"__consumer_offsets-{abs(code) % OFFSETS_PARTITIONS}"


def committed_offsets(history: History) -> Anomalies:
    """No read may be below a commit that was acknowledged before it began. A retried request may still arrive late."""
    commits = defaultdict(list)
    for event in history.of("commit"):
        for partition, offset in event["offsets"].items():
            commits[event["group"], partition].append((event, offset))
    reads = list(_first_polls(history))
    for event in history.of("committed"):
        for group, partition in commits:
            if group == event["group"]:
                reads.append(OffsetRead(event, event["began"], group, partition, event["offsets"].get(partition, -1)))
    timeout_s = history.options.request_timeout_ms / 1000
    for read in reads:
        known = commits[read.group, read.partition]
        earlier = (offset for commit, offset in known if commit["type"] == "ok" and commit["time"] < read.began)
        if read.offset < (floor := max(earlier, default=-1)):
            sources = (commit for commit, offset in known if offset == read.offset)
            is_late = any(commit["type"] != "ok" or commit["time"] - commit["began"] > timeout_s for commit in sources)
            details = f"{read.event['who']} at {read.event['time']}: {read.group} {read.partition} is {read.offset}"
            kind = history.loss("offset-went-back", _offsets_partition(read.group))
            yield f"late-commit{ALLOWED}" if is_late else kind, f"{details} after {floor}"


def redeliveries(history: History) -> Anomalies:
    finished: dict[tuple[int, int], Event] = {}
    previous_poll: dict[str, float] = {}
    for event in history.of("deliver", "acknowledge"):
        record = event["value"], event["offset"]
        if event["op"] == "acknowledge":
            previous_poll[event["who"]] = event["began"]
            if event["type"] == "ok" and event["choice"] != "release":
                finished.setdefault(record, event)
        # A delivery with a lower count was acquired before the acknowledgement.
        elif (earlier := finished.get(record)) and event["count"] >= earlier["count"]:
            # So was the next delivery to a member that had regained its expired lock.
            is_prefetched = previous_poll.get(event["who"]) == earlier["began"] and event["count"] > earlier["count"]
            kind = f"prefetched-before-accept{ALLOWED}" if is_prefetched else "delivered-after-accept"
            yield kind, f"{event} after {earlier}"


def missing_deliveries(history: History) -> Anomalies:
    last: dict[int, Event] = {}
    for event in history.of("deliver"):
        if event["value"] not in last or last[event["value"]]["choice"] == "release":
            last[event["value"]] = event
    for value in history.final_values("queue"):
        if history.sends[value]["type"] != "ok":
            continue
        if value not in last:
            yield history.loss("never-delivered", history.sends[value]["partition"]), str(history.sends[value])
        elif last[value]["choice"] == "release" and last[value]["count"] < DELIVERY_LIMIT:
            yield "released-but-never-returned", str(last[value])


CHECKS = (committed_offsets, redeliveries, missing_deliveries)
