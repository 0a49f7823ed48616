"""Routine events beside a producer and a group member that are not involved, at one size and at ten times that size.

The goals are a wait of at most 100 ms, and at most ten times the CPU time at ten times the size.
"""

import contextlib
import os
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

from ..cluster import Setup
from ..row import Figures, Metric, Row, Session

SECTION = "Isolation"
RETENTION = "log.retention.check.interval.ms=1000\n"
TWO_NODES = Setup(nodes=2, delays_syncs=True, properties=RETENTION + "auto.leader.rebalance.enable=false\n")
# Longer than two intervals of the high watermark checkpoint.
WINDOW_S = 12


@dataclass(frozen=True)
class Event:
    """`name` is the load generator's. `sync_delay_ms` is added to each sync, and scales if `is_slow_disk`."""

    name: str
    title: str
    sync_delay_ms: float = 0
    is_slow_disk: bool = False


EVENTS = (
    Event("idle", "checkpoints with 50 ms per sync", sync_delay_ms=50, is_slow_disk=True),
    Event("delete", "deleting 400 topics beside 200,000 offsets"),
    Event("load", "loading 240 MB of offsets"),
    Event("regex", "a new topic among 10,000, with 100 groups that subscribe by regex"),
    Event("subscriptions", "200 members with two subscriptions to 2,000 topics"),
    Event("rolls", "retention beside 40 segment rolls per second", sync_delay_ms=10),
    Event("aborts", "1,000 aborts with 50,000 known producers"),
    Event("list-offsets", "ten large ListOffsets beside Metadata requests of 20 clients, on busy cores"),
)


def metrics(event: Event) -> tuple[Metric, ...]:
    return (
        Metric(f"{event.name}_wait", f"{event.title}: a bystander's longest wait", "ms"),
        Metric(f"{event.name}_cpu", "CPU", "s"),
        Metric(f"{event.name}_secs", "duration", "s", is_compared=False),
    )


@contextlib.contextmanager
def busy_cores() -> Iterator[None]:
    spin = [sys.executable, "-c", "while True: pass"]
    processes = [subprocess.Popen(spin) for _ in os.sched_getaffinity(0)]
    try:
        yield
    finally:
        for process in processes:
            process.kill()
            process.wait()


def perform(session: Session, event: Event, factor: float) -> Figures:
    flags = {"event": event.name, "factor": factor * session.scale, "secs": session.seconds(WINDOW_S)}
    figures = session.generate("isolation", False, topic=session.name(), **flags)
    return {
        f"{event.name}_wait": max(figures["producer_wait"], figures["group_wait"]),
        f"{event.name}_cpu": figures["window_cpu"],
        f"{event.name}_secs": figures["secs"],
    }


def all_events(session: Session, factor: int) -> Figures:
    """Each event gets an empty cluster, so that its cost does not include the topics and offsets of the others."""
    cluster, figures = session.cluster, {}
    for event in EVENTS:
        delay_ms = event.sync_delay_ms * (factor if event.is_slow_disk else 1)
        cores = busy_cores() if event.name == "list-offsets" else contextlib.nullcontext()
        with cluster.sync_delay.applied(delay_ms), cores:
            figures.update(perform(session, event, factor))
        cluster.erase()
        cluster.start()
    return figures


def events_row(name: str, title: str, factor: int, seconds: int) -> Row:
    all_metrics = tuple(metric for event in EVENTS for metric in metrics(event))
    run = partial(all_events, factor=factor)
    return Row(name, SECTION, title, all_metrics, run, TWO_NODES, warm_up=False, rounds_max=1, seconds=seconds)


ROWS = [
    events_row("isolation", "Routine events", 1, seconds=600),
    events_row("isolation-10x", "The same events at ten times the size, except for the totals of topics", 10, 1800),
]
