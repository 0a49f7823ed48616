"""A librdkafka producer without idempotence loads more than capped links can replicate within its request timeout.

It must be slowed down, so that no request times out and each record is stored once. Its backlog must wait in the
client, and not in a large receive buffer of the node. This needs root, `tc` and `ss`.
"""

import re
import sys
import tempfile
from collections import Counter
from pathlib import Path

from confluent_kafka import Producer

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from launcher import Cluster, machines, run, wait_until

TOPIC = "load"
RECORDS = 3000
RECORD_BYTES = 20_000
# Two followers share it, so the load takes 30 s.
LINK = "4mbps"
REQUEST_TIMEOUT_MS = 15_000
# Every socket begins with the buffer that the kernel gives a fast sender. It holds 8 s of this load.
GROWN_BUFFER_BYTES = 16 << 20
KAFKA_BUFFER_BYTES = 200 * 1024


def cap_responses(port):
    """Caps what a node sends to its followers. Requests are not capped, so the producer can outrun them."""
    run(["ip", "link", "set", "lo", "mtu", 9000, "gso_max_size", 16384])
    commands = [
        "qdisc add dev lo root handle 1: htb",
        f"class add dev lo parent 1: classid 1:1 htb rate {LINK} burst 128k cburst 128k",
        f"filter add dev lo parent 1: protocol ip u32 match ip sport {port} 0xffff flowid 1:1",
    ]
    run(["tc", "-batch", "-"], stdin="\n".join(commands))


def smallest_receive_buffer(port):
    sockets = run(["ss", "--tcp", "--numeric", "--memory", "sport", "=", port])
    return min(int(size) for size in re.findall(r",rb(\d+),", sockets))


def load(cluster, port):
    """Returns the results of the records, and the node's smallest receive buffer at two thirds of the load."""
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "request.timeout.ms": REQUEST_TIMEOUT_MS})
    results = Counter()

    def on_delivery(error, _):
        results[error.name() if error else "acknowledged"] += 1

    def is_mostly_done():
        producer.poll(0)
        return results.total() >= RECORDS * 2 // 3

    for _ in range(RECORDS):
        producer.produce(TOPIC, b"v" * RECORD_BYTES, on_delivery=on_delivery)
    wait_until("two thirds of the records have a result", is_mostly_done)
    buffer_bytes = smallest_receive_buffer(port)
    producer.flush(120)
    return results, buffer_bytes


def main():
    machines.isolate()
    Path("/proc/sys/net/ipv4/tcp_rmem").write_text(f"4096 {GROWN_BUFFER_BYTES} {GROWN_BUFFER_BYTES}")
    with tempfile.TemporaryDirectory() as folder, Cluster(Path(folder), {"min.insync.replicas": 2}) as cluster:
        leader, *_ = [cluster.add(node_id) for node_id in (1, 2, 3)]
        cluster.format_all()
        cluster.start()
        cluster.tool("kafka-topics", "--create", "--topic", TOPIC, "--replica-assignment", "1:2:3")
        cap_responses(leader.port)
        results, buffer_bytes = load(cluster, leader.port)
        stored = int(cluster.tool("kafka-get-offsets", "--topic", TOPIC).split(":")[-1])
        states = [(it.leader, sorted(it.isr)) for it in leader.partitions()]
    print(f"  {RECORDS} records sent, {results['acknowledged']} acknowledged, {stored} stored")
    assert results == {"acknowledged": RECORDS}, results
    assert stored == RECORDS, "requests have timed out and were appended again"
    assert buffer_bytes == KAFKA_BUFFER_BYTES, f"the producer's backlog waited in a buffer of {buffer_bytes} bytes"
    assert states == [(1, [1, 2, 3])], f"the leader or the ISR has changed: {states}"


main()
