"""librdkafka's tests that use a broker. They call Milena's tools."""

import itertools
import re
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import librdkafka_build
from launcher import KAFKA_RELEASE, Cluster, free_port, replication_settings
from launcher.programs import PROJECT, milena_binary
from suite import (
    AUTHORIZER,
    FOLLOWER_FETCHING,
    PLAIN_LOGIN,
    Result,
    Status,
    Suite,
    Variables,
    run_test,
)

SASL_TESTS = ("0135_sasl_credentials", "0142_reauthentication")
ONE_NODE_TESTS = (
    # It looks for its connection on the bootstrap broker, but the client replaces that with one to any broker.
    "0016_client_swname",
    # It sends about 300,000 batches of one record, more than a debug build replicates within the time limits.
    "0174_share_consumer_concurrency",
)
LOGINS = f'{PLAIN_LOGIN} username="admin" password="admin" user_admin="admin" user_myuser="mypassword";'
# The nodes log in as a super user, because the tests' ACLs would otherwise apply to replication.
SETTINGS: dict[str, object] = {
    **AUTHORIZER,
    **FOLLOWER_FETCHING,
    "listener.security.protocol.map": "CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL:SASL_PLAINTEXT",
    "inter.broker.listener.name": "SASL",
    "sasl.enabled.mechanisms": "PLAIN",
    "sasl.mechanism.inter.broker.protocol": "PLAIN",
    "sasl.mechanism.controller.protocol": "PLAIN",
    "listener.name.sasl.plain.sasl.jaas.config": LOGINS,
    "listener.name.controller.plain.sasl.jaas.config": LOGINS,
    "super.users": "User:admin",
    "num.partitions": 4,
    "group.share.min.record.lock.duration.ms": 1000,
}


@dataclass
class Librdkafka(Suite):
    name: str
    scenario: str = "default"
    group_protocol: str = "classic"
    has_sasl: bool = False
    nodes: int = 3
    jobs: int = 8
    # This test briefly makes all topics compacted.
    exclusive_tests = ("0081_admin",)

    @property
    def runner(self) -> Path:
        return librdkafka_build.HOME / f"{self.name}-runner"

    def fetch(self) -> None:
        librdkafka_build.fetch()

    def tests(self) -> list[str]:
        return [test for test, flags in librdkafka_build.declarations().items() if self._includes(test, flags)]

    def _includes(self, test: str, flags: str) -> bool:
        if "TEST_F_LOCAL" in flags or "TEST_F_MANUAL" in flags or test.endswith("_mock"):
            return False
        if (test in ONE_NODE_TESTS) != (self.nodes == 1):
            return False
        if self.group_protocol == "consumer":
            joins_group = "subscribe" in librdkafka_build.source(test).read_text()
            if not joins_group or "share_consumer" in test:
                return False
        scenario = "noautocreate" if "noautocreate" in flags else "default"
        return scenario == self.scenario and (test in SASL_TESTS) == self.has_sasl

    def build(self, tests: list[str]) -> None:
        librdkafka_build.build(tests, self.runner)

    @contextmanager
    def serve(self, cluster: Cluster) -> Iterator[Variables]:
        cluster.settings |= SETTINGS | replication_settings(self.nodes)
        cluster.settings["default.replication.factor"] = self.nodes
        cluster.settings["auto.create.topics.enable"] = "true" if self.scenario == "default" else "false"
        if self.has_sasl:
            cluster.settings["connections.max.reauth.ms"] = 10_000
        for node_id in range(1, self.nodes + 1):
            cluster.add(node_id, listeners={"SASL": free_port()}, settings={"broker.rack": f"RACK{node_id}"})
        metrics_port = free_port()
        cluster.nodes[1].settings["metrics.listener"] = f"127.0.0.1:{metrics_port}"
        cluster.format_all()
        cluster.start()

        variables = {
            "BROKERS": cluster.bootstrap,
            "CI": "true",
            "KAFKA_PATH": str(PROJECT),
            "MILENA_BIN": str(_write_tool_wrapper(cluster.folder)),
            "RDKAFKA_TEST_CONF": str(self._write_client_settings(cluster)),
            "TEST_CONSUMER_GROUP_PROTOCOL": self.group_protocol,
            "TEST_KAFKA_VERSION": KAFKA_RELEASE,
            "TEST_SCENARIO": self.scenario,
        }
        # Test 0016 reads a metric with Milena's JmxTool, which cannot read those of Apache Kafka.
        if cluster.server.is_milena:
            variables |= {"BROKER_ADDRESS_2": cluster.nodes[1].address, "BROKER_JMX_PORT_2": str(metrics_port)}
        yield variables

    def _write_client_settings(self, cluster: Cluster) -> Path:
        settings = {"bootstrap.servers": cluster.bootstrap, "test.timeout.multiplier": "3"}
        if self.has_sasl:
            settings |= {
                "bootstrap.servers": ",".join(f"{node.host}:{node.listeners['SASL']}" for node in cluster.running()),
                "security.protocol": "SASL_PLAINTEXT",
                "sasl.mechanisms": "PLAIN",
                "sasl.username": "myuser",
                "sasl.password": "mypassword",
            }
        path = cluster.folder / "test.conf"
        path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        return path

    def batches(self, tests: list[str]) -> list[list[str]]:
        """The runner selects by a number, which several tests can share. The highest take longest, and start first."""
        return [list(batch) for _, batch in itertools.groupby(sorted(tests, reverse=True), lambda test: test[:4])]

    def run(self, batch: list[str], variables: Variables, logs: Path) -> list[Result]:
        number = batch[0][:4]
        log = logs / f"{number}.log"
        run_test([self.runner, "-L"], librdkafka_build.TESTS, {**variables, "TESTS": number}, log)
        output = re.sub(r"\x1b\[[0-9;]*m", "", log.read_text(errors="replace"))
        return [Result(test, _status(test, output), log) for test in batch]


def _write_tool_wrapper(folder: Path) -> Path:
    """Delays JmxTool as the start of a JVM does. Test 0016 runs it while the client is replacing its connection."""
    path = folder / "milena-tools"
    path.write_text(f'#!/bin/sh\ncase "$*" in *JmxTool*) sleep 2;; esac\nexec {shlex.quote(milena_binary())} "$@"\n')
    path.chmod(0o755)
    return path


def _status(test: str, output: str) -> Status:
    if f"= Test {test} SKIPPED =" in output or re.search(rf"^\| {test} +\| +SKIPPED ", output, re.MULTILINE):
        return Status.SKIPPED
    if f"Running test {test} " not in output:
        return Status.NOT_RUN
    return Status.PASSED if f"= Test {test} PASSED =" in output else Status.FAILED


SUITES = (
    Librdkafka("librdkafka"),
    Librdkafka("librdkafka-noautocreate", scenario="noautocreate"),
    Librdkafka("librdkafka-sasl", has_sasl=True),
    Librdkafka("librdkafka-one-node", nodes=1),
    Librdkafka("librdkafka-consumer", group_protocol="consumer"),
)
