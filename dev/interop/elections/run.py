"""Idempotent producers write through elections and clean restarts. Each record must be stored once, in one epoch."""

import argparse
import json
import random
import shutil
import signal
import socket
import struct
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

import checks
from launcher import Cluster, LaunchError, Node, Partition, wait_until
from load import PARTITIONS, TOPIC, Producer, write_to_all_partitions, writing

NODES = (1, 2, 3)
SETTINGS = {
    "min.insync.replicas": 2,
    # Only this script moves leaders.
    "auto.leader.rebalance.enable": "false",
    "broker.demotion.mode": "off",
    # These shorten the waits after an election and a restart.
    "replica.fetch.backoff.ms": 20,
    "replica.fetch.wait.max.ms": 50,
    "broker.heartbeat.interval.ms": 200,
}
# ElectLeaders version 1, for the preferred leaders of all partitions.
ELECT_LEADERS = struct.pack(">hhihbii", 43, 1, 0, 0, 0, -1, 60_000)
PAUSE_MAX_S = 0.1
# No leader changes while a node starts, so a light load suffices.
STARTUP_BURST_INTERVAL_S = 0.2


def holds_everywhere(cluster: Cluster, holds: Callable[[Partition], bool]) -> bool:
    cluster.require_alive()
    views = (node.partitions() for node in cluster.nodes.values())
    return all(sum(it.topic == TOPIC and holds(it) for it in view) == PARTITIONS for view in views)


def await_full_isrs(cluster: Cluster) -> None:
    wait_until("all replicas are in sync", lambda: holds_everywhere(cluster, lambda it: len(it.isr) == len(NODES)))


def prefer_other_leaders(cluster: Cluster) -> dict[int, int]:
    """Returns the new preferred leader of each partition."""
    orders = {}
    for partition in cluster.nodes[1].partitions():
        followers = [node for node in NODES if node != partition.leader]
        random.shuffle(followers)
        orders[partition.index] = [*followers, partition.leader]
    moves = [{"topic": TOPIC, "partition": index, "replicas": order} for index, order in orders.items()]
    plan = cluster.folder / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": moves}))
    cluster.tool("kafka-reassign-partitions", "--execute", "--reassignment-json-file", plan)
    return {index: order[0] for index, order in orders.items()}


def request_election(receiver: Node, late: Node) -> None:
    """One node is paused briefly, so that the producers learn of its leaderships first. A tool might wait for it."""
    with socket.create_connection((receiver.host, receiver.port), 90) as connection:
        late.send_signal(signal.SIGSTOP)
        connection.sendall(struct.pack(">i", len(ELECT_LEADERS)) + ELECT_LEADERS)
        time.sleep(random.uniform(0, PAUSE_MAX_S))
        late.send_signal(signal.SIGCONT)
        connection.recv(1 << 16)


def elect(cluster: Cluster, producers: list[Producer]) -> None:
    """Gives every partition another leader."""
    leaders = prefer_other_leaders(cluster)

    def have_moved() -> bool:
        return holds_everywhere(cluster, lambda it: it.leader == leaders[it.index])

    with writing(producers):
        request_election(*random.sample(list(cluster.nodes.values()), 2))
        wait_until("all leaders have changed", have_moved, pause_s=0.02)


def restart(cluster: Cluster, producers: list[Producer]) -> None:
    node = cluster.nodes[random.choice(cluster.nodes[1].partitions()).leader]
    with writing(producers):
        if status := node.stop(signal.SIGTERM):
            raise LaunchError(f"node {node.id} has stopped with status {status}")
    with writing(producers, STARTUP_BURST_INTERVAL_S):
        cluster.start(node)
        await_full_isrs(cluster)


def change_leaders(cluster: Cluster, producers: list[Producer], elections: int, restarts: int) -> None:
    steps = [elect] * elections + [restart] * restarts
    random.shuffle(steps)
    write_to_all_partitions(producers)
    for step in steps:
        step(cluster, producers)
        # A further election would extend the time in which gaps are retriable, and so hide a slow recovery.
        for producer in producers:
            producer.flush()
    # An epoch shows only in the batches that follow it.
    write_to_all_partitions(producers)


def run(cluster: Cluster, arguments: argparse.Namespace) -> bool:
    for node_id in NODES:
        cluster.add(node_id)
    cluster.format_all()
    cluster.start()
    cluster.tool("kafka-topics", "--create", "--topic", TOPIC, "--partitions", PARTITIONS, "--replication-factor", len(NODES))
    await_full_isrs(cluster)
    producers = [
        Producer("librdkafka", [sys.executable, str(Path(__file__).with_name("librdkafka.py"))], cluster),
        Producer("Java", arguments.java, cluster),
        Producer("franz-go", [arguments.franz_go], cluster),
    ]
    change_leaders(cluster, producers, arguments.elections, arguments.restarts)
    print(f"  {arguments.elections} elections of {PARTITIONS} leaders each, and {arguments.restarts} restarts")
    logs = checks.read_topic(cluster)
    anomalies = 0
    for producer in producers:
        found = checks.count_anomalies(cluster, logs, producer)
        counts = ", ".join(f"{count} {kind}" for kind, count in found.items())
        print(f"  {producer.name}: {sum(map(len, producer.sent))} records, {counts}")
        anomalies += found.total()
    return not anomalies


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("elections", type=int)
    parser.add_argument("restarts", type=int)
    parser.add_argument("--franz-go", required=True, help="the program of that producer")
    parser.add_argument("--java", required=True, nargs=argparse.REMAINDER, help="the command of that producer")
    arguments = parser.parse_args()
    if min(arguments.elections, arguments.restarts) < 0 or arguments.elections + arguments.restarts == 0:
        parser.error("the counts must not be negative, and one must be positive")
    folder = Path(tempfile.mkdtemp(prefix="elections-"))
    print(f"  a failed run keeps its files in {folder}", flush=True)
    with Cluster(folder, SETTINGS) as cluster:
        if not run(cluster, arguments):
            sys.exit("not every record was stored once, in order and in its producer's first epoch")
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()
