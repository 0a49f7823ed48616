"""Checks what was written against what was read. Each check yields its anomalies."""

from bisect import bisect_left
from collections import Counter, defaultdict

from history import ALLOWED, Anomalies, Event, History, topic_of


def _observations(history: History) -> list[tuple[str, int, int]]:
    """Each partition, offset and value that a poll, an acknowledgement or a delivery has shown together."""
    seen = {(read.partition, read.offset, read.value) for read in history.reads}
    for event in [*history.sends.values(), *history.of("deliver")]:
        if event.get("offset", -1) >= 0:
            seen.add((event["partition"], event["offset"], event["value"]))
    return sorted(seen)


def inconsistent_offsets(history: History) -> Anomalies:
    values = defaultdict(list)
    for partition, offset, value in _observations(history):
        values[partition, offset].append(value)
    for place, found in values.items():
        if len(found) > 1:
            yield history.loss("inconsistent-offset", place[0]), f"{place} has {found}"


def _follows_expired_batch(send: Event, expired: list[Event]) -> bool:
    """When a batch expires, Java's producer gives the batches behind it a new epoch, and sends them again."""
    return any(
        failure["who"] == send["who"]
        and failure["partition"] == send["partition"]
        and failure["value"] < send["value"]
        and send["began"] < failure["time"] <= send["time"]
        for failure in expired
    )


def duplicates(history: History) -> Anomalies:
    places = defaultdict(list)
    for partition, offset, value in _observations(history):
        places[value].append((partition, offset))
    expired = [send for send in history.sends.values() if "TimeoutException" in send.get("error", "") and not send["txn"]]
    for value, copies in places.items():
        if len(copies) > 1:
            send = history.sends[value]
            kind = f"duplicate-after-timeout{ALLOWED}" if _follows_expired_batch(send, expired) else "duplicate"
            yield kind, f"{send} is at {copies}"


def send_order(history: History) -> Anomalies:
    last: dict[tuple[str, str], int] = {}
    for send in history.sends.values():
        if send.get("offset", -1) >= 0:
            key = send["who"], send["partition"]
            if send["offset"] <= last.get(key, -1):
                yield history.loss("nonmonotonic-send", send["partition"]), str(send)
            last[key] = send["offset"]


def lost_writes(history: History) -> Anomalies:
    if not history.is_complete:
        return
    polled = {read.value for read in history.reads} | {event["value"] for event in history.of("deliver")}
    for value, send in history.sends.items():
        if topic_of(send["partition"]) == "compact" or value in history.survivors:
            continue
        if history.outcome(send) == "ok":
            yield history.loss("lost-write", send["partition"]), str(send)
        elif value in polled:
            yield history.loss("read-then-lost", send["partition"]), str(send)


def isolation(history: History) -> Anomalies:
    """This also excludes a cycle of transactions that read each other, which needs a read before a commit."""
    commits = {event["txn"]: event["time"] for event in history.of("txn") if event["type"] == "invoke"}
    for read in history.reads:
        send = history.sends[read.value]
        if not send["txn"]:
            continue
        if history.outcome(send) == "fail":
            yield "aborted-read", f"{read.poll['who']} read {send} of {history.transactions.get(send['txn'])}"
        elif read.poll["time"] < commits[send["txn"]]:
            yield "read-before-commit", f"{read.poll['who']} read {send}"


def atomicity(history: History) -> Anomalies:
    visible = set()
    missing_from = defaultdict(set)
    for value, send in history.sends.items():
        if not send["txn"] or topic_of(send["partition"]) == "compact":
            continue
        if value in history.survivors:
            visible.add(send["txn"])
        else:
            missing_from[send["txn"]].add(send["partition"])
    for number, partitions in missing_from.items():
        if number in visible and history.is_complete:
            yield history.loss("torn-transaction", *partitions), str(history.transactions.get(number))
    for transaction in history.transactions.values():
        if transaction["type"] == "ok" and transaction["plan"] == "zombie":
            yield "zombie-commit", str(transaction)


def fencing(history: History) -> Anomalies:
    """Once its successor is initialized, a producer cannot append. Values are numbered in the order of their sends."""
    last_values = {event["txn"]: event["last_value"] for event in history.of("fenced")}
    for value, send in history.sends.items():
        if send["type"] == "ok" and value > last_values.get(send["txn"], value):
            yield "zombie-write", str(send)


def exactly_once(history: History) -> Anomalies:
    """Each value below the copier's committed offsets has one copy, and the others have none."""
    if not history.is_complete:
        return
    copies = defaultdict(list)
    for value in history.final_values("copies"):
        copy = history.sends[value]
        copies[int(copy["key"])].append(copy["txn"])
    finals = (event for event in history.of("committed") if event["who"] == "final" and event["group"] == "copy")
    committed: dict[str, int] = next((event["offsets"] for event in finals), {})
    consumed = Counter(
        value
        for partition, log in history.final.items()
        for offset, value in log.items()
        if offset < committed.get(partition, 0)
    )
    targets = {
        int(send["key"]): send["partition"]
        for send in history.sends.values()
        if topic_of(send["partition"]) == "copies" and history.outcome(send) == "ok"
    }
    for value in history.final_values("plain"):
        if len(copies[value]) != consumed[value]:
            kind = "not-exactly-once"
            if not copies[value]:
                # Either the copy was lost, or the value reuses an offset that the copier had passed.
                source: str = history.sends[value]["partition"]
                kind = history.loss(kind, targets.get(value, source))
            yield kind, f"{history.sends[value]} was copied by {copies[value]}; the group is at {committed}"


def poll_order(history: History) -> Anomalies:
    logs = {partition: sorted(log) for partition, log in history.final.items()}
    positions: dict[tuple[str, str], int] = {}
    for event in history.of("poll", "assigned", "seek"):
        who = event["who"]
        if event["op"] == "seek":
            positions[who, event["partition"]] = event["offset"]
        for partition in event.get("partitions", []):
            positions.pop((who, partition), None)
        for partition, offset, _ in event.get("records", []):
            position = positions.get((who, partition), offset)
            log = logs.get(partition, [])
            details = f"{who} got {partition}@{offset} at position {position}, time {event['time']}"
            if offset < position:
                yield history.loss("nonmonotonic-poll", partition), details
            elif bisect_left(log, position) < bisect_left(log, offset):
                yield history.loss("poll-skip", partition), details
            positions[who, partition] = offset + 1


def unseen(history: History) -> Anomalies:
    """Each group of readers must have read every committed value. The copier's values come too late for that."""
    for group, topic in sorted({(event["group"], event["topic"]) for event in history.of("reader")}):
        if topic == "copies":
            continue
        polled = {read.value for read in history.reads if group_of(read.poll["who"]) == group}
        for value in history.final_values(topic) - polled:
            if history.outcome(history.sends[value]) == "ok":
                yield history.loss("unseen", history.sends[value]["partition"]), f"by {group}: {history.sends[value]}"


def group_of(who: str) -> str:
    """A client's name is `GROUP-MEMBER#INSTANCE`."""
    return who.split("-")[0]


def compaction(history: History) -> Anomalies:
    """The newest committed record of each key survives, unless it is a tombstone or a tombstone may follow it."""
    if not history.is_complete:
        return
    newest: dict[tuple[str, str], Event] = {}
    maybe_deleted = set()
    for send in history.sends.values():
        key = send["partition"], send["key"]
        if topic_of(send["partition"]) == "compact" and history.outcome(send) == "ok":
            newest[key] = max(newest.get(key, send), send, key=lambda it: it["offset"])
        elif send["tombstone"] and history.outcome(send) != "fail":
            maybe_deleted.add(key)
    found = {
        (partition, history.sends[value]["key"]): offset
        for partition, log in history.final.items()
        for offset, value in sorted(log.items())
    }
    for key, send in newest.items():
        is_deleted = key not in found and (send["tombstone"] or key in maybe_deleted)
        if found.get(key, -1) < send["offset"] and not is_deleted:
            kind = history.loss("compaction-lost-newest", send["partition"])
            yield kind, f"{send}, but the last offset of its key is {found.get(key)}"


CHECKS = (
    inconsistent_offsets,
    duplicates,
    send_order,
    lost_writes,
    isolation,
    atomicity,
    fencing,
    exactly_once,
    poll_order,
    unseen,
    compaction,
)
