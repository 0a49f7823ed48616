"""The cluster that most teams have: three nodes with TLS, many idle partitions, little traffic, and monitoring.

There are 100 topics with ten partitions and three replicas. Ten groups read ten topics each, of which one receives
records. The clients are librdkafka's with their defaults, so the consumers fetch without sessions.

A round is one monitoring interval. After its first third, a lag exporter requests all offsets, and each node is scraped
with the JMX exporter's rules. That third is also reported alone, to show how much of a ratio is due to monitoring.
"""

import contextlib
import gzip
import http.client
import importlib.util
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

from .. import BenchError, clients, exporter, tools, wire
from ..cluster import EXPORTER_PORT, Cluster, Setup
from ..row import Fairness, Figures, Metric, Row, Session

if TYPE_CHECKING:
    from ..librdkafka import Clients

SECTION = "A typical cluster"
SETUP = Setup(nodes=3, inter_broker_tls=True, java_options=exporter.java_option)
GROUPS = 10
TOPICS_PER_GROUP = 10
PARTITIONS_PER_TOPIC = 10
# At 50 records per second, Apache Kafka saturates two slow cores, so the row would have no ratio.
RATE = 30
INTERVAL_S = 15
# Each record is a request, so a much higher rate only makes the producers time out.
INTENSE_RATE = 200
INTENSE_S = 20
TOTAL = Metric("core_percent", "use of one core", "%")
UNMONITORED = Metric("unmonitored_core_percent", "the same between scrapes", "%")


def check_requirements() -> None:
    if not importlib.util.find_spec("confluent_kafka"):
        raise BenchError("the row typical needs the Python package confluent-kafka")


def clients_of(session: Session) -> Clients:
    from ..librdkafka import Clients

    return session.cluster.client(Clients)


def subscriptions(session: Session) -> dict[str, list[str]]:
    groups = (f"service-{index}" for index in range(session.scaled(GROUPS)))
    return {group: [f"{group}.events-{index}" for index in range(TOPICS_PER_GROUP)] for group in groups}


def prepare(session: Session) -> None:
    """Each partition gets a record, so that its group commits an offset for it."""
    groups = subscriptions(session)
    for topics in groups.values():
        wire.create_topics(session.cluster, topics, PARTITIONS_PER_TOPIC)
        for topic in topics:
            clients.fill(session.cluster, topic, batches=1)

    applications = clients_of(session)
    for group, topics in groups.items():
        applications.add_group(group, topics)
    send(session, RATE, seconds=1)

    partitions = len(groups) * TOPICS_PER_GROUP * PARTITIONS_PER_TOPIC

    def are_committed() -> bool:
        with contextlib.suppress(BenchError):  # Some partitions of the offsets topic may still be loading.
            return applications.export_lag() == partitions
        return False

    tools.wait_until("the lag exporter finds an offset for each partition", are_committed, pause_s=1)


def send(session: Session, rate: int, seconds: float) -> None:
    busy_topics = [topics[0] for topics in subscriptions(session).values()]
    clients_of(session).send(busy_topics, rate, seconds)


def scrape(cluster: Cluster, node: int) -> None:
    """Like Prometheus, it accepts gzip."""
    connection = http.client.HTTPConnection(cluster.address(node, EXPORTER_PORT), timeout=300)
    with contextlib.closing(connection):
        connection.request("GET", "/metrics", headers={"Accept-Encoding": "gzip"})
        response = connection.getresponse()
        page = response.read()

    if response.getheader("Content-Encoding") == "gzip":
        page = gzip.decompress(page)
    if b"kafka_log_log_logendoffset{" not in page:
        raise BenchError(f"the scrape of node {node} has the status {response.status}, and no metrics of partitions")


def monitor(session: Session) -> None:
    clients_of(session).export_lag()
    for node in session.cluster.nodes:
        scrape(session.cluster, node)


def run_interval(session: Session) -> Figures:
    interval_s = session.seconds(INTERVAL_S)
    unmonitored_s = interval_s / 3

    def work() -> Figures:
        unmonitored = session.timed(lambda: send(session, RATE, unmonitored_s))
        with ThreadPoolExecutor(1) as pool:
            monitoring = pool.submit(monitor, session)
            send(session, RATE, interval_s - unmonitored_s)
            monitoring.result()
        return {UNMONITORED.key: 100 * unmonitored["cpu"] / unmonitored_s}

    figures = session.measure(work)
    return {**figures, TOTAL.key: 100 * figures["cpu"] / interval_s}


def run_intensely(session: Session) -> None:
    """Sends more records, and repeats the monitoring without a pause."""
    with ThreadPoolExecutor(1) as pool:
        sending = pool.submit(send, session, INTENSE_RATE, session.seconds(INTENSE_S))
        while not sending.done():
            monitor(session)
        sending.result()


ROWS = [
    Row(
        "typical",
        SECTION,
        f"Three nodes, librdkafka, TLS, 1,000 partitions, {RATE} records per second, monitoring",
        (TOTAL, UNMONITORED),
        run_interval,
        SETUP,
        prepare,
        intense_round=run_intensely,
        intense_s=240,
        fairness=Fairness.WITH_SPARE_CPU,
        seconds=800,
    ),
]
