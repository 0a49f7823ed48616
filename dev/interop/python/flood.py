"""A librdkafka producer without idempotence loads more than capped links can replicate within its request timeout.

It must be slowed down, so that no request times out and each record is stored once. This needs root and `tc`.
"""

import sys
import tempfile
from collections import Counter
from pathlib import Path

from confluent_kafka import Producer

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from launcher import Cluster, machines, run

TOPIC = "load"
RECORDS = 3000
RECORD_BYTES = 20_000
# Two followers share it, so the load takes 30 s.
LINK = "4mbps"
REQUEST_TIMEOUT_MS = 15_000


def cap_responses(port):
    """Caps what a node sends to its followers. Requests are not capped, so the producer can outrun them."""
    run(["ip", "link", "set", "lo", "mtu", 9000, "gso_max_size", 16384])
    commands = [
        "qdisc add dev lo root handle 1: htb",
        f"class add dev lo parent 1: classid 1:1 htb rate {LINK} burst 128k cburst 128k",
        f"filter add dev lo parent 1: protocol ip u32 match ip sport {port} 0xffff flowid 1:1",
    ]
    run(["tc", "-batch", "-"], stdin="\n".join(commands))


def load(cluster):
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "request.timeout.ms": REQUEST_TIMEOUT_MS})
    results = Counter()

    def on_delivery(error, _):
        results[error.name() if error else "acknowledged"] += 1

    for _ in range(RECORDS):
        producer.produce(TOPIC, b"v" * RECORD_BYTES, on_delivery=on_delivery)
    producer.flush(120)
    return results


def main():
    machines.isolate()
    with tempfile.TemporaryDirectory() as folder, Cluster(Path(folder), {"min.insync.replicas": 2}) as cluster:
        leader, *_ = [cluster.add(node_id) for node_id in (1, 2, 3)]
        cluster.format_all()
        cluster.start()
        cluster.tool("kafka-topics", "--create", "--topic", TOPIC, "--replica-assignment", "1:2:3")
        cap_responses(leader.port)
        results = load(cluster)
        stored = int(cluster.tool("kafka-get-offsets", "--topic", TOPIC).split(":")[-1])
        states = [(it.leader, sorted(it.isr)) for it in leader.partitions()]
    print(f"  {RECORDS} records sent, {results['acknowledged']} acknowledged, {stored} stored")
    assert results == {"acknowledged": RECORDS}, results
    assert stored == RECORDS, "requests have timed out and were appended again"
    assert states == [(1, [1, 2, 3])], f"the leader or the ISR has changed: {states}"


main()
