"""A release of the chart as its user sees it, and a producer whose acknowledged records are checked."""

import json
import re
import ssl
import subprocess
import time
import urllib.request
from pathlib import Path

from control_plane import Object, run, until
from kubelet import Kubelet
from machines import Kubelets

CHART = Path(__file__).resolve().parents[3] / "helm/milena"
TOPIC = "load"
QUICK = {"balancer.settle.ms": 2000, "offsets.topic.num.partitions": 3, "group.initial.rebalance.delay.ms": 0}
# The address of a deleted pod does not respond at all, and the default timeouts would stall a client for 30 seconds.
CLIENT_KEYS = "request.timeout.ms=8000\nsocket.connection.setup.timeout.ms=3000\n"


def http(url: str, headers: dict[str, str], body: object = None, tls: ssl.SSLContext | None = None) -> str:
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Content-Type": "application/json", **headers})
    with urllib.request.urlopen(request, timeout=60, context=tls) as response:
        return str(response.read().decode())


class Release:
    def __init__(self, helm: Path, milena: Path, home: Path, kubelet: Kubelet | Kubelets) -> None:
        self.program, self.milena, self.home, self.kubelet = helm, milena, home, kubelet
        self.namespace = namespace = kubelet.namespace
        self.chart = CHART
        self.values: Object = {}
        self.domain = f"milena-headless.{namespace.name}.svc.cluster.local"
        self.service = f"milena.{namespace.name}.svc.cluster.local"
        self.bootstrap = f"{self.service}:9092"
        self.client_file = home / f"{namespace.name}.properties"
        self.client_file.write_text(CLIENT_KEYS)
        self.acknowledgements = home / f"{namespace.name}.acknowledged"
        self.producer: subprocess.Popen[bytes] | None = None
        self.began = time.monotonic()

    def helm(self, *words: str | Path) -> str:
        flags = [f"--kubeconfig={self.namespace.plane.kubeconfig}", f"--namespace={self.namespace.name}"]
        return run(self.program, *words, *flags, timeout=1000)

    def apply(self, command: str = "upgrade", *flags: str, **changes: object) -> None:
        """Installs or upgrades the release. The values of a failed upgrade are not kept."""
        file = self.home / "values.json"
        file.write_text(json.dumps(self.values | changes))
        self.helm(command, "milena", self.chart, "--values", file, "--timeout=15m", *flags)
        self.values |= changes
        self.kubelet.settle()

    def fails(self, reason: str, command: str = "upgrade", *flags: str, **changes: object) -> None:
        try:
            self.apply(command, *flags, **changes)
        except RuntimeError as error:
            assert reason in str(error), error
        else:
            raise AssertionError(f"helm {command} succeeded with {changes}")

    def refuses(self, reason: str, **changes: object) -> None:
        before = [it["spec"] for it in self.namespace.items("statefulsets")]
        self.fails("pre-upgrade", **changes)
        assert reason in self.hook_log(), self.hook_log()
        assert [it["spec"] for it in self.namespace.items("statefulsets")] == before

    def uninstall(self, volumes: int = 0) -> None:
        self.helm("uninstall", "milena")
        until("all pods have stopped", lambda: not self.kubelet.pods)
        for ordinal in range(volumes):
            self.kubelet.delete_volume(f"milena-{ordinal}")

    def hook_log(self) -> str:
        return self.kubelet.hooks[-1].read_text() if self.kubelet.hooks else ""

    def warnings(self, reason: str) -> list[str]:
        events = self.namespace.items("events?fieldSelector=source%3Dmilena")
        return [event["message"] for event in events if event["reason"] == reason]

    def min_isr(self) -> int:
        (value,) = re.findall(r"^\s*min.insync.replicas=(\d+)", self.tool("kafka-configs", "--describe", "--all", "--topic", TOPIC), re.MULTILINE)
        return int(value)

    def tool(self, name: str, *words: str) -> str:
        return run(self.milena, name, "--bootstrap-server", self.bootstrap, "--command-config", self.client_file, *words)

    def quorum(self) -> tuple[str, dict[int, str]]:
        """The cluster id, and the directory id of each voter."""
        status = self.tool("kafka-metadata-quorum", "describe", "--status")
        fields = dict(re.findall(r"^(\w+):\s+(.*)$", status, re.MULTILINE))
        return fields["ClusterId"], {voter["id"]: voter["directoryId"] for voter in json.loads(fields["CurrentVoters"])}

    def brokers(self) -> dict[int, list[str]]:
        """The host, port, rack and state of each registered broker."""
        flags = ["--bootstrap-server", self.bootstrap, "--config", str(self.client_file), "--include-fenced-brokers"]
        rows = [line.split() for line in run(self.milena, "kafka-cluster", "list-endpoints", *flags).splitlines()[1:]]
        return {int(row[0]): row[1:] for row in rows}

    def hosts(self) -> set[int]:
        """The brokers that have in-sync replicas of the topic."""
        lists = re.findall(r"Isr: ([\d,]+)", self.tool("kafka-topics", "--describe", "--topic", TOPIC))
        return {int(broker) for brokers in lists for broker in brokers.split(",")}

    def check_web_services(self, headers: dict[str, str], tls: ssl.SSLContext | None = None) -> None:
        scheme = "https" if tls else "http"
        # All brokers but one forward the request to the registry's writer.
        for broker in self.brokers():
            url = f"{scheme}://milena-{broker}.{self.domain}:8081/subjects/s{broker}/versions"
            assert json.loads(http(url, headers, {"schema": '"string"'}, tls))["id"] == 1
        assert "s0" in json.loads(http(f"{scheme}://{self.service}:8081/subjects", headers, tls=tls))
        page = http(f"{scheme}://{self.service}:9080/login", {}, tls=tls)
        assert "Milena" in page, page

    def machine_index(self, pod: str) -> int:
        return int(self.kubelet.pods[pod].spec["nodeName"].removeprefix("machine-"))

    def start_load(self, partitions: int, *flags: str) -> None:
        self.tool("kafka-topics", "--create", "--topic", TOPIC, "--partitions", str(partitions), *flags)
        self.produce()

    def produce(self) -> None:
        flags = ["--bootstrap-server", self.bootstrap, "--command-config", str(self.client_file), "--topic", TOPIC, "--throughput", "100"]
        with open(self.acknowledgements, "a") as out:
            self.producer = subprocess.Popen([str(self.milena), "kafka-verifiable-producer", *flags], stdout=out, stderr=subprocess.DEVNULL)

    def acknowledged(self) -> dict[str, str]:
        """The value that was acknowledged at each partition and offset."""
        lines = self.acknowledgements.read_text().split("\n")[:-1]
        events = [json.loads(line) for line in lines if '"producer_send_success"' in line]
        records = {f"Partition:{it['partition']}\tOffset:{it['offset']}": str(it["value"]) for it in events}
        assert len(records) == len(events), "an offset was acknowledged twice"
        return records

    def passed(self, step: str) -> None:
        """Checks that writes succeed, and that every acknowledged record is at its offset."""
        before = len(self.acknowledged())
        until("more records are acknowledged", lambda: len(self.acknowledged()) > before + 30)
        expected = self.acknowledged()
        missing = dict(expected)
        flags = ["--bootstrap-server", self.bootstrap, "--command-config", str(self.client_file), "--topic", TOPIC, "--from-beginning"]
        flags += ["--formatter-property", "print.partition=true", "--formatter-property", "print.offset=true"]
        command = ["timeout", "300", str(self.milena), "kafka-console-consumer", *flags]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as consumer:
            try:
                for line in consumer.stdout or []:
                    place, _, value = line.rstrip("\n").rpartition("\t")
                    assert missing.pop(place, value) == value, f"the acknowledged record at {place!r} was replaced by {value}"
                    if not missing:
                        break
            finally:
                consumer.terminate()
        assert not missing, f"the consumer ended before it had read {len(missing)} of {len(expected)} acknowledged records"
        assert not self.kubelet.errors, "\n".join(self.kubelet.errors)
        print(f"  {time.monotonic() - self.began:4.0f} s  {step}: all {len(expected)} acknowledged records are there", flush=True)

    def stop_load(self) -> None:
        if self.producer:
            self.producer.kill()
            self.producer.wait()

    def close(self) -> None:
        self.stop_load()
        self.kubelet.close()
