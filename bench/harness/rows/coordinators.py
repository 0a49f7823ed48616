"""Consumer groups, transactions and share groups."""

from functools import partial

from ..row import (
    CPU_PER_MILLION,
    DURATION,
    P50,
    P99,
    RECORD_RATE,
    Figures,
    Metric,
    Row,
    Session,
)

SECTION, QUEUES = "Coordinators", "Queues"
# The brokers' CPU time without the load generator's preparations.
WINDOW_CPU = Metric("window_cpu", "CPU", "s")
COMMITS = (WINDOW_CPU, Metric("ack_p50", "commit p50", "ms"), Metric("ack_p99", "commit p99", "ms"))
TRANSACTIONS = (
    WINDOW_CPU,
    DURATION,
    Metric("commit_p50", "commit p50", "ms"),
    Metric("commit_p99", "commit p99", "ms"),
)


def heartbeats(session: Session) -> Figures:
    return session.load("heartbeats", topic=session.name(), groups=session.scaled(1000), secs=session.seconds(60))


def commits(session: Session, rate: int) -> Figures:
    return session.load("commits", topic=session.topic(6), clients=50, rate=rate, secs=session.seconds(2))


def transactions(session: Session, count: int, rate: int = 0) -> Figures:
    return session.load(
        "transactions", topic=session.topic(6), clients=10, count=session.scaled(count), paced=rate > 0, rate=rate
    )


def rebalance(session: Session) -> Figures:
    partitions = session.scaled(1000, least=10)
    return session.load("rebalance", topic=session.name(), topics=10, partitions=partitions, members=partitions)


def shares(session: Session, members: int, count: int) -> Figures:
    return session.load("shares", topic=session.name(), members=members, size=100, count=session.scaled(count))


def share_latency(session: Session) -> Figures:
    return session.load(
        "share-latency", topic=session.name(), members=10, size=100, rate=1000, secs=session.seconds(10)
    )


def share_locks(session: Session) -> Figures:
    return session.load("share-locks", topic=session.name(), partitions=session.scaled(500), count=2000)


def shares_row(members: int, count: int) -> Row:
    title = f"{members} share consumers of one partition"
    run = partial(shares, members=members, count=count)
    return Row(f"shares-{members}", QUEUES, title, (RECORD_RATE, CPU_PER_MILLION), run, seconds=80)


ROWS = [
    Row(
        "heartbeats-1000x10",
        SECTION,
        "1,000 groups of 10 members for a minute",
        (WINDOW_CPU,),
        heartbeats,
        warm_up=False,
        rounds_max=1,
    ),
    Row(
        "commits-5k",
        SECTION,
        "5,000 offset commits per second for 2 s",
        COMMITS,
        partial(commits, rate=5000),
        seconds=60,
    ),
    Row("commits-20k", SECTION, "20,000 offset commits per second for 2 s", COMMITS, partial(commits, rate=20_000)),
    Row(
        "transactions-10x1000",
        SECTION,
        "10,000 transactions of 10 producers",
        TRANSACTIONS,
        partial(transactions, count=1000),
        seconds=120,
    ),
    Row(
        "transactions-300",
        SECTION,
        "3,000 transactions at 300 per second",
        TRANSACTIONS,
        partial(transactions, count=300, rate=300),
    ),
    Row(
        "rebalance-1000",
        SECTION,
        "One of 1,000 members leaves a group with 10,000 partitions",
        (WINDOW_CPU, DURATION),
        rebalance,
        warm_up=False,
        rounds_max=1,
    ),
    shares_row(10, 30_000),
    shares_row(100, 30_000),
    Row("share-latency-1k", QUEUES, "1,000 records per second to 10 share consumers", (P50, P99), share_latency),
    Row(
        "share-locks-500",
        QUEUES,
        "2,000 locked records in each of 500 partitions",
        (Metric("more_mb", "additional memory", "MiB"),),
        share_locks,
        warm_up=False,
        rounds_max=1,
    ),
]
