"""A cluster whose topics have one partition with small segments, and the operator's commands for it."""

import json
import signal
import subprocess
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from confluent_kafka.admin import AdminClient, NewTopic
from launcher import Cluster, Node, Partition, free_port, replication_settings
from launcher.scan import FAST_SCAN
from records import Records, client_settings
from results import TIMEOUT_S, expect, expect_none

NODES = (1, 2, 3)
SETTINGS: dict[str, object] = {
    **FAST_SCAN,
    **replication_settings(3),
    "log.scan.interval.ms": 300,
    "min.insync.replicas": 2,
    # The cases first look at the findings.
    "log.segment.repair.enable": "false",
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "share.coordinator.state.topic.num.partitions": 1,
    "group.initial.rebalance.delay.ms": 0,
    # The cases choose the leaders, also on a busy machine.
    "auto.leader.rebalance.enable": "false",
    "broker.demotion.mode": "report",
    "broker.heartbeat.interval.ms": 300,
    "broker.session.timeout.ms": 4000,
    "log.index.interval.bytes": 1024,
    "log.initial.task.delay.ms": 0,
    "log.retention.check.interval.ms": 500,
    "log.cleaner.backoff.ms": 500,
    "log.cleaner.min.cleanable.ratio": 0,
    "log.cleaner.dedupe.buffer.size": 4 << 20,
}
# Six batches fill a segment.
SMALL_SEGMENTS = {"internal.segment.bytes": "16000"}


class Testbed(Cluster):
    """A case can change the settings and the nodes before `begin`. `victim` is the node whose files it damages."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, SETTINGS)
        for node_id in NODES:
            listeners = {key: f"127.0.0.1:{free_port()}" for key in ("metrics.listener", "console.listener")}
            self.add(node_id, settings=listeners)
        self.victim = self.nodes[1]
        self.records = Records(self)

    def begin(self, topics: Collection[str], *format_flags: str) -> None:
        """Starts the nodes, and gives each topic three closed segments and two leader epochs. The victim leads."""
        self.format_all(*format_flags)
        self.start()
        self.create(dict.fromkeys(topics, SMALL_SEGMENTS), (2, 1, 3))
        self.records.write_transactions(topics, 12)
        self.lead(topics, 1)
        self.records.write(topics, 9)

    def create(self, configs: Mapping[str, dict[str, str]], replicas: Sequence[int]) -> None:
        admin = AdminClient(client_settings(self))
        topics = [NewTopic(name, 1, replica_assignment=[list(replicas)], config=configs[name]) for name in configs]
        for creation in admin.create_topics(topics, request_timeout=TIMEOUT_S).values():
            creation.result()
        self.await_in_sync(configs)

    def views(self) -> list[dict[str, Partition]]:
        """The partitions by topic, as each running node sees them."""
        self.require_alive()
        return [{partition.topic: partition for partition in node.partitions()} for node in self.running()]

    def await_in_sync(self, topics: Collection[str]) -> None:
        def is_in_sync(partition: Partition | None) -> bool:
            return partition is not None and partition.leader > 0 and set(partition.isr) == set(partition.replicas)

        def lagging() -> list[str]:
            views = self.views()
            return [topic for topic in topics if not all(is_in_sync(view.get(topic)) for view in views)]

        expect_none("not in sync", lagging)

    def assign(self, topics: Collection[str], replicas: list[int]) -> None:
        plan = self.folder / "reassignment.json"
        partitions = [{"topic": topic, "partition": 0, "replicas": replicas} for topic in topics]
        plan.write_text(json.dumps({"version": 1, "partitions": partitions}))
        self.tool("kafka-reassign-partitions", "--execute", "--additional", "--reassignment-json-file", plan)

    def lead(self, topics: Collection[str], leader: int) -> None:
        self.await_in_sync(topics)
        self.assign(topics, sorted(NODES, key=lambda node_id: node_id != leader))

        def is_elected() -> bool:
            self.attempt("kafka-leader-election", "--election-type", "preferred", "--all-topic-partitions")
            return all(topic in view and view[topic].leader == leader for view in self.views() for topic in topics)

        expect(f"node {leader} leads", is_elected)

    def attempt(self, name: str, *arguments: str) -> str:
        """Returns the output of a tool that may fail."""
        command = self.tool_command(name, *arguments)
        return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False).stdout

    def doctor(self) -> str:
        """The findings about damage, each on one line with its level and its remedy."""
        findings = json.loads(self.attempt("doctor", "--json"))["findings"]
        about_damage = (finding for finding in findings if finding["about"] == "damage")
        return "\n".join("{level}: {says} {remedy}".format_map(finding) for finding in about_damage)

    def set_default(self, setting: str) -> None:
        self.tool("kafka-configs", "--alter", "--entity-type", "brokers", "--entity-default", "--add-config", setting)

    def alter_topic(self, topic: str, settings: str) -> None:
        self.tool("kafka-configs", "--alter", "--topic", topic, "--add-config", settings)

    @contextmanager
    def victim_stopped(self, how: signal.Signals = signal.SIGTERM) -> Iterator[None]:
        self.victim.stop(how)
        yield
        self.start(self.victim)

    def restart_victim(self, how: signal.Signals = signal.SIGTERM) -> None:
        self.victim.stop(how)
        self.start(self.victim)

    def verify_replicas(self, topics: Collection[str], node_ids: Sequence[int] = NODES) -> None:
        for node_id in node_ids:
            self.lead(topics, node_id)
            self.records.compare(f"librdkafka from node {node_id}", self.records.read(topics))


def folder_of(node: Node, topic: str) -> Path:
    (folder,) = (folder for log_dir in node.log_dirs for folder in log_dir.glob(f"{topic}-0"))
    return folder


def await_pass(node: Node) -> None:
    """Waits until each log directory has completed a pass that began after this call."""
    name = "milena_log_scan_passes_total"
    earlier = node.metric(name)

    def has_passed() -> bool:
        return sum(count >= earlier[labels] + 2 for labels, count in node.metric(name).items()) == len(node.log_dirs)

    expect(f"node {node.id} completes a pass", has_passed)
