"""One Java producer sends records of 1 kB without keys to six partitions on three nodes, and one consumer reads them.

The clients have their default settings, except for `batch.size` in the rows that name it. A round lasts until the
consumer has received each record once. The module `distant` describes the delay between the brokers.

At its maximum rate, a broker saturates the cores by definition. These rows have a ratio nevertheless, which shows what
the brokers and the clients achieve together on this machine.
"""

import contextlib
import dataclasses
from collections.abc import Iterator
from functools import partial

from .. import tools
from ..applications import VolumeApplications
from ..row import CPU_PER_GB, P99, THROUGHPUT, Fairness, Figures, Row, Session
from . import distant
from .replication import ALL_IN_SYNC, THREE

SECTION = "Replicated volume"
# These records open the connections, and are not measured.
FIRST_RECORDS = 2000


@dataclasses.dataclass(frozen=True)
class Load:
    records: int
    batch_bytes: int = 16 << 10
    records_per_s: int = VolumeApplications.UNLIMITED


DEFAULTS = Load(150_000)
LARGE_BATCHES = Load(300_000, batch_bytes=256 << 10)
WARM_UP = Load(500_000)
FIXED_RATE = Load(25_000, records_per_s=5000)
# At this rate, Apache Kafka improves so slowly that short rounds would make it seem warm too early.
FIXED_RATE_WARM_UP = dataclasses.replace(FIXED_RATE, records=100_000)


@contextlib.contextmanager
def open_clients(session: Session, load: Load) -> Iterator[VolumeApplications]:
    """Yields clients that are connected to a new topic."""
    cluster = session.cluster
    topic = distant.create_replicating_topic(session, ALL_IN_SYNC)
    clients = VolumeApplications.of(cluster)
    clients.open({"bootstrap.servers": cluster.bootstrap(), "batch.size": str(load.batch_bytes)}, topic)
    clients.transfer(FIRST_RECORDS)
    yield clients
    clients.close()


def transfer(session: Session, load: Load, round_trip_ms: int = 0) -> Figures:
    cluster = session.cluster
    records = session.scaled(load.records)
    delay = cluster.delayed_network(round_trip_ms) if round_trip_ms else contextlib.nullcontext()
    with open_clients(session, load) as clients, delay:
        tools.touch_memory(records * clients.RECORD_BYTES * len(cluster.nodes))
        return session.measure(partial(clients.transfer, records, load.records_per_s))


def warm_clients(session: Session) -> None:
    """Milena's few rounds of warm-up would leave the JVM of its clients cold."""
    transfer(session, WARM_UP)
    session.delete_topics()


def volume_row(name: str, title: str, load: Load, round_trip_ms: int = 0) -> Row:
    return Row(
        name,
        SECTION,
        title,
        (THROUGHPUT, CPU_PER_GB),
        partial(transfer, load=load, round_trip_ms=round_trip_ms),
        distant.SETUP if round_trip_ms else THREE,
        prepare=warm_clients,
        fixture=f"volume-{round_trip_ms}ms",
        fairness=Fairness.AT_FULL_SPEED,
        seconds=300,
    )


ROWS = [
    volume_row("replicated-java", "Three nodes, Java's default producer at full speed", DEFAULTS),
    volume_row("replicated-java-256k", "Three nodes, Java's producer with 256 KiB batches", LARGE_BATCHES),
    dataclasses.replace(
        volume_row("replicated-java-fixed", "Three nodes, Java's default producer at 5 MB/s", FIXED_RATE),
        metrics=(CPU_PER_GB, P99, dataclasses.replace(THROUGHPUT, is_compared=False)),
        warm_up_round=partial(transfer, load=FIXED_RATE_WARM_UP),
        fairness=Fairness.WITH_SPARE_CPU,
    ),
    volume_row("replicated-java-2ms", "2 ms between brokers, Java's default producer at full speed", DEFAULTS, 2),
    volume_row(
        "replicated-java-256k-2ms", "2 ms between brokers, Java's producer with 256 KiB batches", LARGE_BATCHES, 2
    ),
]
