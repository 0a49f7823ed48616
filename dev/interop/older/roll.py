"""Moves a running cluster of an older Apache Kafka to Milena and back, one node at a time: roll.py CASE

Each node is replaced as in the manual's rolling restart. Transactions must then commit with every coordinator and
leader, and forwarded requests must work through every broker. `clusters.py` has the cases. `dev` must be on
`PYTHONPATH`. A failed run keeps its folder.
"""

import json
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from clusters import (
    CASES,
    MOVED_TOPIC,
    Case,
    brokers_of,
    metadata_records,
    new_cluster,
    start_with_topics,
)
from launcher import (
    KAFKA_RELEASE,
    Cluster,
    LaunchError,
    Node,
    Server,
    kafka_classpath,
    milena,
    run,
    wait_until,
)
from launcher.programs import WaitTimeoutError, milena_binary
from workload import Workload, WrongResultError, require

# The exit status after a failed download, or after a timeout, which a busy machine can cause.
RETRIABLE = 75
RETRY_TIMEOUT_S = 120
BUG = re.compile(r"(panicked|an invariant is violated|failed to encode).*")


def repeat[Result](step: Callable[[], Result]) -> Result:
    """Repeats a command that may fail while a node catches up or a leader is elected."""
    deadline = time.monotonic() + RETRY_TIMEOUT_S
    while time.monotonic() < deadline:
        try:
            return step()
        except LaunchError:
            time.sleep(1)
    return step()


def check_with_doctor(node: Node) -> None:
    command = [milena_binary(), "doctor", str(node.properties)]
    report = subprocess.run(command, capture_output=True, text=True, timeout=RETRY_TIMEOUT_S, check=False)
    if report.returncode:
        raise LaunchError(f"the doctor does not pass node {node.id}: {report.stdout}{report.stderr}")


class Roll:
    def __init__(self, case: Case, cluster: Cluster) -> None:
        self.case = case
        self.cluster = cluster
        self.workload = Workload(cluster)
        self.workload.await_progress()

    def move_to(self, server: Server) -> None:
        self.workload.commit_idle_offset()
        remaining = list(self.cluster.nodes.values())
        while remaining:
            node = self.next_node(remaining)
            remaining.remove(node)
            self.replace(node, server)
            self.check_service()
            print(f"  node {node.id} runs {'Milena' if server.is_milena else self.case.release}", flush=True)
        self.workload.verify_idle_offset()

    def next_node(self, remaining: list[Node]) -> Node:
        active = repeat(self.cluster.active_controller)
        ordered = sorted(remaining, key=lambda node: (node.is_controller, node is active))
        return ordered[-1] if self.case.begins_with_active_controller else ordered[0]

    def replace(self, node: Node, server: Server) -> None:
        if server.is_milena:
            repeat(lambda: check_with_doctor(node))
        # The only controller is never safe to stop.
        if self.cluster.controllers() != [node]:
            repeat(lambda: self.cluster.tool("doctor", "--safe-to-stop", node.id))

        status = node.stop(signal.SIGTERM)
        require(status == 0 or not node.server.is_milena, f"node {node.id} has stopped with status {status}")
        node.server = server
        started_at_ms = time.time() * 1000
        self.cluster.start(node)
        wait_until(f"node {node.id} has caught up", lambda: self.has_caught_up(node, started_at_ms), 300, 1)

    def has_caught_up(self, node: Node, started_at_ms: float) -> bool:
        self.cluster.require_alive()
        quorum = repeat(lambda: self.cluster.tool("kafka-metadata-quorum", "describe", "--replication"))
        rows = [line.split() for line in quorum.splitlines()]
        column = rows[0].index("LastCaughtUpTimestamp")
        if not any(row[0] == str(node.id) and int(row[column]) > started_at_ms for row in rows):
            return False
        return not self.cluster.tool("kafka-topics", "--describe", "--under-replicated-partitions").strip()

    def check_service(self) -> None:
        """The election gives every broker partitions and coordinators."""
        election = ["kafka-leader-election", "--election-type", "preferred", "--all-topic-partitions"]
        repeat(lambda: self.cluster.tool(*election))
        self.workload.await_progress()
        for broker in brokers_of(self.cluster):
            if broker.server.is_milena:
                self.check_forwarding(broker)

    def check_forwarding(self, broker: Node) -> None:
        """Sends the requests whose newest versions an older controller lacks."""

        def tool(name: str, *arguments: object) -> str:
            return run([milena_binary(), name, "--bootstrap-server", broker.address, *arguments])

        replicas = sorted(self.case.brokers, key=lambda other: other != broker.id)
        plan = self.cluster.folder / "reassignment.json"
        partition = {"topic": MOVED_TOPIC, "partition": 0, "replicas": replicas}
        plan.write_text(json.dumps({"version": 1, "partitions": [partition]}))
        tool("kafka-reassign-partitions", "--execute", "--additional", "--reassignment-json-file", plan)
        tool("kafka-metadata-quorum", "describe", "--status")
        level = self.case.level or self.case.release.rpartition(".")[0]
        tool("kafka-features", "upgrade", "--metadata", level, "--dry-run")

    def upgrade(self) -> None:
        """The second step succeeds only if the controllers have registered after the first."""
        self.cluster.tool("kafka-features", "upgrade", "--release-version", "3.7")
        repeat(lambda: self.cluster.tool("kafka-features", "upgrade", "--release-version", "4.4"))
        brokers = brokers_of(self.cluster)

        def have_registered_directories() -> bool:
            records = metadata_records(brokers[0])
            return all(f'"logDirs":["{broker.directory_id()}"]' in records for broker in brokers)

        wait_until("all brokers have registered their log directories", have_registered_directories, pause_s=1)
        self.workload.await_progress()
        print("  the levels are those of 4.4", flush=True)


def require_no_bug(cluster: Cluster) -> None:
    for log in cluster.folder.glob("*.log"):
        if found := BUG.search(log.read_text(errors="replace")):
            raise WrongResultError(f"{log}: {found[0]}")
    for node in cluster.running():
        require(node.is_running or not node.server.is_milena, f"node {node.id} has exited; its log is {node.log}")


def run_case(case: Case, cluster: Cluster) -> None:
    start_with_topics(case, cluster)
    roll = Roll(case, cluster)
    roll.move_to(milena())
    roll.move_to(cluster.server)
    if case.upgrades:
        roll.move_to(milena())
        roll.upgrade()
    roll.workload.stop_and_verify()


def download_jars(case: Case) -> None:
    try:
        for release in (case.release, KAFKA_RELEASE):
            kafka_classpath(release)
    except LaunchError as error:
        exit_for_retry(error)


def exit_for_retry(error: Exception) -> None:
    print(error, file=sys.stderr)
    sys.exit(RETRIABLE)


def main(name: str) -> None:
    download_jars(CASES[name])
    folder = Path(tempfile.mkdtemp(prefix=f"milena-older-{name}-"))
    print(f"  Apache Kafka {CASES[name].release} in {folder}", flush=True)
    with new_cluster(CASES[name], folder) as cluster:
        try:
            run_case(CASES[name], cluster)
        finally:
            require_no_bug(cluster)
    shutil.rmtree(folder)


if __name__ == "__main__":
    if len(sys.argv) != 2 or sys.argv[1] not in CASES:
        sys.exit(f"usage: roll.py {'|'.join(CASES)}")
    try:
        main(sys.argv[1])
    except (WaitTimeoutError, subprocess.TimeoutExpired) as error:
        exit_for_retry(error)
