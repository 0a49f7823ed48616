"""A franz-go consumer on a follower against one on the leader, with three nodes in three zones.

Each has a topic of one partition, and a producer that sends 1 KiB records with acks=all and no linger. The load fails
if another broker serves the consumer. Only replication is delayed, as in `distant`, so the consumer on the leader does
not pay for its own distance. The bytes are those of Kafka's protocol in both directions, without the quorum's.
"""

from collections.abc import Callable
from functools import partial

from ..cluster import Cluster, Setup
from ..row import Fairness, Figures, Metric, Row, Session
from .replication import ALL_IN_SYNC

SECTION = "Consumers on followers"
SELECTOR = "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector\n"
REPLICAS = (1, 2, 3)
# The consumer's rack, and the broker that has to serve it.
SOURCES = {"leader": ("", 1), "follower": ("zone-2", 2)}
LOW_RATE, HIGH_RATE = 20, 1000
LATENCY_S, BYTES_S = 2, 6
LATENCIES = {
    "quiet_e2e": "end-to-end p50 on a quiet topic",
    "random_e2e": f"end-to-end mean at {LOW_RATE} records per second",
    "random_ack": f"acks=all mean at {LOW_RATE} records per second",
    "sequential_ack": "acks=all p50 of one record after another",
}
BYTES = {
    f"{link}_{rate}": f"{link} bytes between zones for each of {rate} records per second"
    for rate in (LOW_RATE, HIGH_RATE)
    for link in ("consumer", "replication")
}


def rack_property(_: Cluster, node: int) -> str:
    return f"broker.rack=zone-{node}"


SETUP = Setup(nodes=3, proxied=True, properties=SELECTOR, node_properties=rack_property)


def latencies(session: Session, rack: str, source: int, round_trip_ms: int) -> Figures:
    topic = session.topic(1, ALL_IN_SYNC, replicas=REPLICAS)
    seconds = session.scaled(LATENCY_S)
    with session.cluster.delayed_network(round_trip_ms):
        return session.generate("zone-latency", topic=topic, rack=rack, source=source, rate=LOW_RATE, secs=seconds)


def transferred_bytes(session: Session, rack: str, source: int) -> Figures:
    proxy = session.cluster.proxy
    seconds = session.scaled(BYTES_S)
    figures = {}
    for rate in (LOW_RATE, HIGH_RATE):
        topic = session.topic(1, ALL_IN_SYNC, replicas=REPLICAS)
        before = proxy.forwarded_bytes()
        load = session.generate("zone-bytes", topic=topic, rack=rack, source=source, rate=rate, secs=seconds)
        figures[f"consumer_{rate}"] = load["remote_bytes"] / load["records"]
        figures[f"replication_{rate}"] = (proxy.forwarded_bytes() - before) / load["records"]
    return figures


def zone_row(name: str, title: str, titles: dict[str, str], unit: str, load: Callable[..., Figures]) -> Row:
    def on_each_source(session: Session) -> Figures:
        by_role = {role: load(session, *source) for role, source in SOURCES.items()}
        return {f"{key}_{role}": by_role[role][key] for key in titles for role in SOURCES}

    def run(session: Session) -> Figures:
        return session.measure(partial(on_each_source, session))

    metrics = tuple(
        Metric(f"{key}_{role}", f"{text}, consumer on the {role}", unit)
        for key, text in titles.items()
        for role in SOURCES
    )
    return Row(
        name, SECTION, title, metrics, run, SETUP, warm_up=False, fairness=Fairness.NEVER, rounds_max=2, seconds=70
    )


ROWS = [
    *(
        zone_row(f"zones-{ms}ms", f"{ms} ms between zones", LATENCIES, "ms", partial(latencies, round_trip_ms=ms))
        for ms in (0, 2, 50)
    ),
    zone_row("zones-bytes", "Traffic between zones", BYTES, "B", transferred_bytes),
]
