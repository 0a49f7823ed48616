"""Transactions and share groups with a delay between three brokers. An operation is local if the leader of its
partition is also its coordinator, and remote otherwise.

Each raw client begins an operation when its last one is complete: a transaction with one record, or a share fetch that
acknowledges one record and acquires the next. All operations are remote, and there are so few clients that round trips
limit the rate on two cores too.
"""

import time
from collections.abc import Callable
from functools import partial

from .. import BenchError, clients
from ..clients import Client, Queue
from ..row import Fairness, Figures, Metric, Row, Session
from .distant import SECTION, SETUP

# No consumer gets through more records in a round.
QUEUED_RECORDS = 1000
# The clients of the rows `remote-*`, by the milliseconds of a round trip.
FEW_CLIENTS = {2: 1, 50: 24}
INTENSE_CLIENTS, INTENSE_S = 24, 8
GROUPS_MAX = 10

# Creates this many remote clients.
Load = Callable[[Session, int], list[Client]]


def create_transactions_topic(session: Session) -> None:
    """A record in each partition shows that its leader and its followers are ready."""
    session.prepared = session.topic(12)
    clients.fill(session.cluster, session.prepared, 1)


def create_queue(session: Session, partitions: int) -> None:
    """Each partition has one replica, because only the state of its consumers is measured."""
    name = session.name()
    session.cluster.tool("kafka-topics", "--create", "--topic", name, "--partitions", partitions, "--replication-factor", 1)
    session.topics.append(name)
    session.prepared = name
    clients.fill(session.cluster, name, QUEUED_RECORDS)


def producers(session: Session, count: int) -> list[Client]:
    ids = [session.name() for _ in range(count)]
    return clients.transactional_producers(session.cluster, session.prepared, ids)


def consumers(session: Session, count: int) -> list[Client]:
    group = session.name()
    queue = Queue(session.cluster, session.prepared, [group])
    partitions = [it for it in queue.leaders if not queue.is_local(group, it)]
    return [queue.consumer(group, it, QUEUED_RECORDS) for it in partitions[:count]]


def all_consumers(session: Session, count: int) -> list[Client]:
    """The name of a group decides how many of its partitions are local, so one group may not suffice."""
    created: list[Client] = []
    for _ in range(GROUPS_MAX):
        created += consumers(session, count - len(created))
        if len(created) == count:
            return created
    raise BenchError(f"{GROUPS_MAX} groups have only {len(created)} of {count} suitable partitions")


def timed_rate(load: list[Client], seconds: int) -> float:
    begun = time.monotonic()
    return clients.run(load, seconds) / (time.monotonic() - begun)


def measure_remote(session: Session, load: Load, round_trip_ms: int, seconds: int) -> Figures:
    created = load(session, FEW_CLIENTS[round_trip_ms])
    with session.cluster.delayed_network(round_trip_ms):
        # With the delay, these first operations leave enough records in a queue.
        clients.run(created, 0.5)
        figures = session.measure(lambda: {"rate": timed_rate(created, session.seconds(seconds))})
    if not 0 < figures["rate"] * round_trip_ms / 1000 <= len(created):
        raise BenchError(f"{figures['rate']:.0f} operations per second are impossible if each takes a round trip")
    return figures


def run_intensely(session: Session, load: Load) -> None:
    clients.run(load(session, INTENSE_CLIENTS), session.seconds(INTENSE_S))


def remote_rows(name: str, operations: str, prepare: Callable[[Session], None], load: Load) -> list[Row]:
    """At 50 ms, the brokers' own work is a few percent of an operation, so the intense rounds are warm-up enough."""

    def row(round_trip_ms: int, round_s: int, warm_up: bool) -> Row:
        return Row(
            f"remote-{name}-{round_trip_ms}ms",
            SECTION,
            f"Remote coordinators, {round_trip_ms} ms per round trip, {FEW_CLIENTS[round_trip_ms]} at a time",
            (Metric("rate", f"{operations} per second", "", higher_is_better=True, needs_warm_up=warm_up),),
            partial(measure_remote, load=load, round_trip_ms=round_trip_ms, seconds=round_s),
            SETUP,
            prepare,
            fixture=f"remote-{name}",
            warm_up=warm_up,
            intense_round=partial(run_intensely, load=load),
            intense_s=120,
            fairness=Fairness.WITH_SPARE_CPU,
            rounds_max=None if warm_up else 3,
            seconds=240 if warm_up else 60,
        )

    return [row(2, round_s=3, warm_up=True), row(50, round_s=6, warm_up=False)]


ROWS = [
    *remote_rows("transactions", "transactions", create_transactions_topic, producers),
    *remote_rows("acks", "acknowledgements", partial(create_queue, partitions=2 * INTENSE_CLIENTS), all_consumers),
]
