"""Routine events of two nodes whose syncs take 80 ms longer, beside producers that are not involved.

`bench/load/routine.go` has the events. The goal is that no such producer waits longer than with Apache Kafka.
"""

from collections.abc import Sequence
from functools import partial

from .. import BenchError
from ..cluster import Cluster, Setup
from ..row import Figures, Metric, Row, Session

SECTION = "Slow syncs"
SYNC_DELAY_MS = 80
# The leader change is last, because its partitions would add to the other events' checkpoints.
EVENTS = {
    "retention": "retention deletes 256 segments",
    "rolling": "256 segments roll",
    "compaction": "256 segments are compacted",
    "delete-records": "DeleteRecords removes 256 segments",
    "create-topics": "50 topics are created",
    "delete-topics": "50 topics are deleted",
    "broker-moves": "8 partitions move to another broker",
    "directory-moves": "2 replicas move to another directory",
    "leader-change": "1,000 partitions change their leader",
}
PROPERTIES = """\
log.retention.check.interval.ms=1000
log.cleaner.backoff.ms=1000
auto.leader.rebalance.enable=false
"""
WARM_UP_FACTOR = 0.1


def two_log_dirs(cluster: Cluster, node: int) -> str:
    return f"log.dirs={cluster.data(node)},{cluster.data(node)}-second"


SETUP = Setup(nodes=2, traps_syncs=True, properties=PROPERTIES, node_properties=two_log_dirs)


def wait_metric(key: str, title: str) -> Metric:
    """Syncs determine these waits, and not the speed of the code."""
    return Metric(key, title, "ms", needs_warm_up=False)


LONGEST_WAIT = wait_metric("wait", "longest wait of an unrelated producer")


def perform(session: Session, event: str, factor: float, delay_ms: float) -> Figures:
    flags = {"event": event, "factor": factor * session.scale, "topic": session.name(), "root": session.cluster.root}
    session.generate("prepare-routine", False, **flags)
    with session.cluster.sync_delay.applied(delay_ms):
        return session.generate("routine", False, **flags)


def load_classes(session: Session, events: Sequence[str]) -> None:
    """A producer must not wait because a JVM runs an event's code for the first time."""
    if session.cluster.broker.is_kafka:
        for event in events:
            perform(session, event, WARM_UP_FACTOR, delay_ms=0)


def run_events(session: Session, events: Sequence[str]) -> Figures:
    sync_delay = session.cluster.sync_delay
    figures: dict[str, float] = {}
    for event in events:
        before = len(sync_delay.trapped_calls())
        performed = perform(session, event, 1, SYNC_DELAY_MS)
        syncs = len(sync_delay.trapped_calls()) - before
        if not syncs:
            raise BenchError(f"no sync was delayed while {EVENTS[event]}")
        figures |= {event: performed["wait"], f"{event}_secs": performed["secs"], f"{event}_syncs": syncs}
    return {LONGEST_WAIT.key: max(figures[event] for event in events), **figures}


def metrics(event: str) -> tuple[Metric, ...]:
    return (
        wait_metric(event, f"while {EVENTS[event]}"),
        Metric(f"{event}_secs", "the event's duration", "s", is_compared=False, needs_warm_up=False),
        Metric(f"{event}_syncs", "its syncs", "", is_compared=False, needs_warm_up=False),
    )


def events_row(name: str, events: Sequence[str]) -> Row:
    return Row(
        name,
        SECTION,
        f"Two nodes with syncs of {SYNC_DELAY_MS} ms: {EVENTS[events[0]] if len(events) == 1 else 'routine events'}",
        (LONGEST_WAIT, *(metric for event in events for metric in metrics(event))),
        partial(run_events, events=events),
        SETUP,
        prepare=partial(load_classes, events=events),
        warm_up=False,
        rounds_max=1,
        seconds=50 * len(events),
    )


ROWS = [events_row("slow-syncs", list(EVENTS)), *(events_row(f"slow-syncs-{event}", [event]) for event in EVENTS)]
