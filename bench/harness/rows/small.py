"""The load that most clusters have: Java's default clients send many small requests to three nodes, at a fixed rate.

Four producers take turns to send keyed records of 200 bytes at even intervals, and two groups read everything.

- `small-counts` needs `perf` with permission to read tracepoints. Its context switches include preemptions.
- In `small-streams`, Kafka Streams counts the records of each key in a store with a changelog, and forwards them to a
  second topic. It commits every 100 ms. The groups read that topic with `read_committed`. CPU is per input record.
- In `small-secure`, the clients use TLS, SCRAM-SHA-512 and prefixed ACLs. The nodes replicate over TLS as super users.

The floor exchanges one produce request, two replica fetches and two consumer fetches for a record, and writes it three
times. At a higher rate, they merge as in Kafka. It omits parsing, checksums, indexes, producer state, timeouts, reading
the log, responses that carry only a high watermark, and the traffic of groups and of the metadata quorum.
"""

import dataclasses
import json
import tempfile
from functools import partial
from pathlib import Path

from .. import BenchError, counters, tools
from ..applications import Applications
from ..cluster import SCRAM_MECHANISM, SCRAM_MODULE, SCRAM_PORT, Setup
from ..row import (
    CPU_PER_MILLION,
    P50,
    P99,
    Fairness,
    Figures,
    Metric,
    Row,
    Session,
)
from .replication import ALL_IN_SYNC, THREE

SECTION = "Many small requests"
PARTITIONS = 48
LOWEST_RATE, LOW_RATE, HIGH_RATE, INTENSE_RATE = 100, 200, 1000, 2000
ROUND_S, COUNTING_S, FLOOR_S, INTENSE_S = 4, 1, 2, 10
USER, PASSWORD = "application", "benchmark"
# The nodes and the harness's own tools do not log in.
SECURE = Setup(
    nodes=3,
    inter_broker_tls=True,
    scram=True,
    properties="authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n"
    "super.users=User:ANONYMOUS\n",
)
METRICS = (
    # A second for a million records is a microsecond for one.
    Metric(CPU_PER_MILLION.key, "CPU per record", "µs"),
    P50,
    P99,
    Metric("ack_p50", "producer p50", "ms"),
    Metric("ack_p99", "producer p99", "ms"),
)
COUNTS = tuple(
    Metric(f"{key}_{rate}", f"{key.replace('_', ' ')} at {rate:,} per second", "")
    for rate in (HIGH_RATE, LOW_RATE)
    for key in ("system_calls", "context_switches")
)


def open_clients(session: Session, properties: dict[str, str] | None = None, output: str = "") -> None:
    topics = [session.topic(PARTITIONS, ALL_IN_SYNC), *([output] if output else [])]
    applications = Applications.of(session.cluster)
    applications.open({"bootstrap.servers": session.cluster.bootstrap(), **(properties or {})}, *topics)
    # The first records open connections and load classes.
    applications.run(HIGH_RATE, 1)


def open_secure_clients(session: Session) -> None:
    """The nodes have the user and the ACLs by the time that they have the topic, which is created later."""
    cluster = session.cluster
    credential = f"{SCRAM_MECHANISM}=[password={PASSWORD}]"
    user = ["--entity-type", "users", "--entity-name", USER]
    cluster.tool("kafka-configs", "--alter", *user, "--add-config", credential)
    resources = ["--resource-pattern-type", "prefixed", "--topic", "bench", "--group", "bench"]
    cluster.tool("kafka-acls", "--add", "--allow-principal", f"User:{USER}", "--producer", "--consumer", *resources)
    properties = {
        "bootstrap.servers": cluster.bootstrap(SCRAM_PORT),
        "security.protocol": "SASL_SSL",
        "sasl.mechanism": SCRAM_MECHANISM,
        "sasl.jaas.config": f'{SCRAM_MODULE} required username="{USER}" password="{PASSWORD}";',
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": str(Path(cluster.pem).with_name("certificate.pem")),
    }
    open_clients(session, properties)


def open_streams(session: Session) -> None:
    output = session.topic(PARTITIONS, ALL_IN_SYNC)
    open_clients(session, output=output)
    session.topics.append(f"{output}-counts-changelog")


def close_clients(session: Session) -> None:
    Applications.of(session.cluster).close()


def send(session: Session, rate: int, seconds: int = ROUND_S) -> Figures:
    return session.measure(partial(Applications.of(session.cluster).run, rate, session.seconds(seconds)))


def count_events(session: Session) -> Figures:
    """It is a separate row, because counting makes each system call more expensive."""
    cluster, counts = session.cluster, {}
    for rate in (HIGH_RATE, LOW_RATE):
        with counters.counting_system_calls(cluster) as system_calls:
            before = counters.context_switches(cluster)
            records = Applications.of(cluster).run(rate, COUNTING_S)["records"]
            switches = counters.increase(before, counters.context_switches(cluster))
        counts[f"system_calls_{rate}"] = sum(system_calls) / records
        counts[f"context_switches_{rate}"] = switches / records
    if not all(counts.values()):
        raise BenchError(f"a count is zero: {counts}")
    return counts


def floor(session: Session, rate: int) -> Figures:
    with tempfile.TemporaryDirectory(dir=session.cluster.root) as scratch:
        steps = json.loads(tools.run([tools.messages(), rate, FLOOR_S, scratch], 60))
    return {step: seconds * ROUND_S / FLOOR_S for step, seconds in steps.items()}


def small_row(name: str, title: str, rate: int, seconds: int) -> Row:
    return Row(
        name,
        SECTION,
        title,
        METRICS,
        partial(send, rate=rate),
        THREE,
        prepare=open_clients,
        finish=close_clients,
        intense_round=partial(send, rate=INTENSE_RATE, seconds=INTENSE_S),
        intense_s=240,
        fairness=Fairness.WITH_SPARE_CPU,
        seconds=seconds,
    )


def plain_row(rate: int, seconds: int) -> Row:
    row = small_row(f"small-{rate}", f"Three nodes, Java clients, {rate:,} records per second", rate, seconds)
    return dataclasses.replace(row, fixture="small", floor=partial(floor, rate=rate))


ROWS = [
    # It is the first row of its cluster, so it also warms up the code that all rows share.
    plain_row(HIGH_RATE, seconds=540),
    plain_row(LOW_RATE, seconds=160),
    # At the higher rates, Apache Kafka and the clients saturate two slow cores.
    plain_row(LOWEST_RATE, seconds=160),
    dataclasses.replace(
        small_row("small-counts", "The same loads, counted per record", HIGH_RATE, seconds=70),
        metrics=COUNTS,
        round=lambda session: session.measure(partial(count_events, session)),
        fixture="small",
        rounds_max=3,
    ),
    dataclasses.replace(
        small_row("small-streams", f"{LOW_RATE} per second through exactly-once Kafka Streams", LOW_RATE, seconds=230),
        prepare=open_streams,
    ),
    dataclasses.replace(
        small_row("small-secure", f"{LOW_RATE} per second with TLS, SCRAM and ACLs", LOW_RATE, seconds=320),
        setup=SECURE,
        prepare=open_secure_clients,
    ),
]
