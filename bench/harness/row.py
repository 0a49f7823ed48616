"""What a row of the benchmark consists of, and the operations that its rounds can use."""

import enum
import itertools
import json
import tempfile
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from . import BenchError, tools
from .cluster import TLS_PORT, Cluster, Setup
from .processes import ProcessGroup, idle_cores_s

# The figures of one round, by the keys of metrics.
Figures = dict[str, float]

GB = 10**9
_topic_numbers = itertools.count(1)


@dataclass(frozen=True)
class Metric:
    key: str
    title: str
    unit: str
    higher_is_better: bool = False
    # If false, the figure only explains others, and gets no ratio.
    is_compared: bool = True
    # If false, it is the time of a start, or timeouts or round trips determine it, so the JVM need not be warm.
    needs_warm_up: bool = True


class Fairness(enum.Enum):
    """When a row's load permits a ratio to Apache Kafka."""

    ALWAYS = enum.auto()
    # The row measures a cluster's maximum rate, and the manual says that this saturates the cores.
    AT_FULL_SPEED = enum.auto()
    # The rate is fixed, but it may be too high for this machine.
    WITH_SPARE_CPU = enum.auto()
    # Several JVMs receive as much load as they can take, so the figures mostly show how they compete for the cores.
    NEVER = enum.auto()


CPU_PER_GB = Metric("cpu_per_gb", "CPU per GB", "s")
CPU_PER_MILLION = Metric("cpu_per_million", "CPU per million records", "s")
THROUGHPUT = Metric("MBps", "throughput", "MB/s", higher_is_better=True)
RECORD_RATE = Metric("rps", "records per second", "", higher_is_better=True)
P50 = Metric("e2e_p50", "end-to-end p50", "ms")
P99 = Metric("e2e_p99", "end-to-end p99", "ms")
READY = Metric("ready_s", "time until ready", "s", needs_warm_up=False)
RESIDENT = Metric("rss_mb", "resident memory", "MiB")


class Session:
    """One row on one cluster, or several with the same fixture. `scale` multiplies the amount of work in a round."""

    def __init__(self, cluster: Cluster, scale: float) -> None:
        self.cluster, self.scale = cluster, scale
        self.is_prepared = False
        # The topic that the row's `prepare` has created, if any.
        self.prepared = ""
        # The topics to delete. The runner deletes a round's topics after the round, and the others after the row.
        self.topics: list[str] = []

    def scaled(self, amount: float, least: int = 1) -> int:
        return max(least, round(amount * self.scale))

    def seconds(self, standard: int) -> int:
        """Scales a duration, which never exceeds the standard one."""
        return min(standard, self.scaled(standard))

    def name(self) -> str:
        """Returns an unused name for a topic or a prefix of names."""
        return f"bench{next(_topic_numbers)}"

    def topic(self, partitions: int = 1, *configs: str, replicas: Sequence[int] = ()) -> str:
        """Creates a topic with a replica on every node, or on `replicas`. `configs` have the form `KEY=VALUE`."""
        cluster, name = self.cluster, self.name()
        options = [word for config in configs for word in ("--config", config)]
        shape = ["--partitions", partitions, "--replication-factor", len(cluster.nodes)]
        if replicas:
            shape = ["--replica-assignment", ",".join([":".join(map(str, replicas))] * partitions)]
        cluster.tool("kafka-topics", "--create", "--topic", name, *shape, *options)
        self.topics.append(name)
        logs = partitions * len(replicas or cluster.nodes)
        tools.wait_until(f"{name} has its logs", lambda: self._log_count(name) == logs, pause_s=0.02)
        tools.run([tools.probe(), "ready", cluster.address(1), 60, f"{name}:{partitions - 1}"])
        return name

    def _log_count(self, topic: str) -> int:
        return len(list(self.cluster.root.glob(f"data*/{topic}-*")))

    def delete_topics(self, keep: int = 0) -> None:
        """Deletes all but the first `keep` topics, and waits until their files are gone."""
        while len(self.topics) > keep:
            name = self.topics[-1]
            self.cluster.tool("kafka-topics", "--delete", "--topic", name)
            tools.wait_until(f"{name} is deleted", lambda: self._log_count(self.topics[-1]) == 0, pause_s=0.02)
            self.topics.pop()

    def measure(self, work: Callable[[], Figures], processes: ProcessGroup | None = None) -> Figures:
        """Adds the CPU time and memory of the brokers, or of `processes`, to the figures of `work`.

        `busy_share` is the share of the time in which the cores were not idle, whichever process used them.
        """
        processes = processes or self.cluster
        processes.reset_peak()
        jit, cpu = processes.jit_cpu(), processes.cpu()
        idle, begun = idle_cores_s(), time.monotonic()
        figures = work()
        cpu = processes.cpu() - cpu
        figures.update(busy_share=max(0, 1 - (idle_cores_s() - idle) / (time.monotonic() - begun)))
        figures.update(cpu=cpu, jit_share=max(0, processes.jit_cpu() - jit) / cpu)
        figures.update(rss_mb=processes.resident_mib(), peak_mb=processes.peak_mib())
        if figures.get("gb"):
            figures["cpu_per_gb"] = cpu / figures["gb"]
        if figures.get("records"):
            figures.setdefault("cpu_per_million", cpu / figures["records"] * 1e6)
        return figures

    def load(self, mode: str, tls: bool = False, **flags: object) -> Figures:
        """Measures one run of the load generator in `bench/load`, with these command-line flags."""
        return self.measure(lambda: self.generate(mode, tls, **flags))

    def generate(self, mode: str, tls: bool = False, **flags: object) -> Figures:
        """Runs the load generator without measuring the brokers."""
        cluster = self.cluster
        common = {"bootstrap": cluster.bootstrap(TLS_PORT if tls else 0), "ca": cluster.pem if tls else ""}
        common.update(mode=mode, rf=str(len(cluster.nodes)), pids=",".join(map(str, cluster.pids)))
        output = tools.run([tools.load(), *(f"-{key}={value}" for key, value in {**common, **flags}.items())], 900)
        figures = json.loads(output.splitlines()[-1])
        del figures["mode"]
        if figures.get("failed"):
            raise BenchError(f"{figures['failed']} requests failed")
        return figures

    def record_count(self, topic: str, partitions: int, least: int = 0) -> int:
        """Returns the sum of the first partitions' high watermarks, as soon as it is at least `least`."""
        return int(self.generate("await-offsets", topic=topic, partitions=partitions, count=least, secs=180)["offsets"])

    def await_records(self, topic: str, partitions: int, records: int) -> None:
        """Waits until the high watermarks add up to `records`, and fails if they exceed it."""
        if (count := self.record_count(topic, partitions, least=records)) != records:
            raise BenchError(f"{topic} has {count} records instead of {records}")

    def produce(self, mode: str, topic: str, partitions: int, tls: bool = False, /, **flags: object) -> Figures:
        """Measures a producing mode of the load generator, and checks that the topic has each acknowledged record."""
        before = self.record_count(topic, partitions)
        figures = self.load(mode, tls, topic=topic, partitions=partitions, **flags)
        self.await_records(topic, partitions, before + int(figures["records"]))
        return figures

    def probe(self, topic: str, rate: int, seconds: int, size: int = 1024, acks: int = -1) -> Figures:
        """Measures latency on partition 0, in milliseconds. The probe runs one more second that it does not count."""

        def work() -> Figures:
            raw = json.loads(tools.run([tools.probe(), self.cluster.address(1), topic, rate, seconds, size, acks]))
            if raw["received"] < raw["expected"]:
                raise BenchError(f"{raw['received']} of {raw['expected']} records arrived")
            latencies = {key.replace("_us_", "_"): value / 1000 for key, value in raw.items() if "_us_" in key}
            return {**latencies, "records": rate * (seconds + 1)}

        return self.measure(work)

    def floor(self, tls: bool = False) -> Figures:
        """The CPU seconds of each step that no broker can avoid for the batches of the newest topic."""
        segments = list(self.cluster.data(1).glob(f"{self.topics[-1]}-*/*.log"))
        protocol = "tls" if tls else "plain"
        with tempfile.TemporaryDirectory(dir=self.cluster.root) as scratch:
            return json.loads(tools.run([tools.floor(), protocol, len(self.cluster.nodes), scratch, *segments]))

    def timed(self, work: Callable[[], None]) -> Figures:
        """Measures the duration and the CPU time of something that the brokers do by themselves."""

        def run() -> Figures:
            begun = time.monotonic()
            work()
            return {"secs": time.monotonic() - begun}

        return self.measure(run)


@dataclass(frozen=True)
class Row:
    """One measurement. `round` runs once per round, and raises `BenchError` if a record is lost or refused."""

    name: str
    # The heading of its table in the report of unpublished results.
    section: str
    title: str
    metrics: tuple[Metric, ...]
    round: Callable[[Session], Figures]
    setup: Setup = Setup()  # noqa: RUF009 (it is frozen)
    # Runs once before the first round.
    prepare: Callable[[Session], None] | None = None
    # Runs once after the last round.
    finish: Callable[[Session], None] | None = None
    # Consecutive rows with the same fixture share one session, so `prepare` and `finish` run once for all of them.
    fixture: str = ""
    # If true, rounds are repeated without counting until the broker is warm.
    warm_up: bool = True
    # A round of the same load for the warm-up, if it needs another length than the counted round.
    warm_up_round: Callable[[Session], Figures] | None = None
    # The same requests at a higher rate. It runs after `prepare`, and during a warm-up while the JVMs compile a lot.
    intense_round: Callable[[Session], object] | None = None
    # For this time after `prepare`, Apache Kafka runs intense rounds even if its compilers seem idle.
    intense_s: int = 0
    # If false, only the builds of Milena are measured. Apache Kafka may keep running for other rows.
    measures_kafka: bool = True
    fairness: Fairness = Fairness.ALWAYS
    # The most rounds that make sense, for a row that is slow or that changes the cluster permanently.
    rounds_max: int | None = None
    # The expected time for both brokers on two cores, including warm-up. A suite divides its time in this proportion.
    seconds: int = 30
    # Runs after each counted round of Milena, and returns the CPU seconds of the round's unavoidable steps.
    floor: Callable[[Session], Figures] | None = None
    # The name of another row. The table then also has the first metric as a share of that row's.
    baseline: str = ""
