"""Runs rows in order, on one cluster of each broker, and stores each row's result as soon as it is complete."""

import contextlib
import dataclasses
import datetime
import itertools
import math
import os
import re
import shutil
import subprocess
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import secure

from . import BenchError, report, rounds, tools
from .cluster import Broker, Cluster, Setup, free_base_port
from .results import Build, Results
from .row import Figures, Row, Session

# The expected time to format and start one node of each broker.
START_S = 8
# With a time limit, Milena's part of a row's time, if it is compared with Apache Kafka. Its rounds are shorter, and it
# needs few of them to be stable.
MILENA_SHARE = 0.35
# Milena has no compiler. If its rounds still differ after this time, the machine is the cause.
MILENA_WARM_UP_S_MAX = 25
# The figures that are stored beside a row's metrics.
CIRCUMSTANCES = ("jit_share", "busy_share")
# What a broker that misbehaves can cause, also by unexpected output. It fails one row instead of the whole run.
FAILURES = (BenchError, OSError, LookupError, ValueError, ArithmeticError, StopIteration, subprocess.SubprocessError)


@dataclass(frozen=True)
class Options:
    brokers: tuple[Broker, ...]
    rounds: int
    scale: float
    key: str
    acls: int
    # The longest warm-up of one broker for one row.
    warm_up_max_s: float
    # The time for all rows together.
    seconds_max: float | None
    # The builds of `milena` and `before`, if they are known.
    builds: dict[str, Build]


def expected_seconds(rows: Sequence[Row]) -> int:
    """The expected time of these rows, if the cluster of the first one is running."""
    starts = (row.setup.nodes for before, row in itertools.pairwise(rows) if row.setup != before.setup)
    return sum(row.seconds for row in rows) + START_S * sum(starts)


class Runner:
    def __init__(self, options: Options, results: Results) -> None:
        self.options, self.results = options, results
        self.root = Path(tempfile.mkdtemp(prefix="compare-"))
        self.pem = secure.certificate(str(self.root), options.key)
        self.clusters: list[Cluster] = []
        self.services = contextlib.ExitStack()
        self.setup: Setup | None = None
        # The sessions that the previous row has left for this one.
        self.sessions: dict[str, Session] = {}
        self.context = _context(options)
        self.deadline = None if options.seconds_max is None else time.monotonic() + options.seconds_max

    def run(self, rows: Sequence[Row]) -> list[str]:
        """Returns the names of the rows that failed or were not measured."""
        missing = [row.name for row in rows]
        try:
            self._measure_limit()
            for index, row in enumerate(rows):
                if self.deadline is not None and time.monotonic() > self.deadline:
                    print("The time limit is reached.")
                    break
                if self._run_row(row, rows[index:]):
                    missing.remove(row.name)
        except KeyboardInterrupt:
            print("Interrupted.")
        finally:
            self._stop_clusters()
        print(f"The brokers' logs are in {self.root}.")
        return missing

    def _measure_limit(self) -> None:
        if self.options.scale >= 1:
            lines = (line.split(":") for line in tools.run([tools.limit(), 1]).splitlines())
            self.results.limit = {name: float(value.split()[0]) for name, value in lines}
            print(report.limit_sentence(self.results.limit), flush=True)

    def _run_row(self, row: Row, remaining: Sequence[Row]) -> bool:
        begun = time.monotonic()
        try:
            self._start_clusters(row.setup)
        except FAILURES as error:
            print(f"{row.name}: ERROR {_describe(error)}", flush=True)
            self._stop_clusters()
            return False
        seconds = None
        if self.deadline is not None:
            seconds = (self.deadline - time.monotonic()) * row.seconds / expected_seconds(remaining)
        brokers = self._measure(row, remaining[1:], seconds)
        today = datetime.datetime.now(datetime.UTC).date().isoformat()
        context = {**self.context, "date": today, **({"kafka": row.setup.kafka} if "kafka" in brokers else {})}
        self.results.rows[row.name] = {"context": context, "brokers": brokers}
        self.results.save()
        print(report.terminal(row, brokers, time.monotonic() - begun), flush=True)
        has_failed = any("error" in measured for measured in brokers.values())
        if has_failed:
            self._stop_clusters()  # Their state is unknown.
        return not has_failed

    def _measure(self, row: Row, following: Sequence[Row], seconds: float | None) -> dict[str, dict[str, Any]]:
        new_sessions = {cluster.broker.name: Session(cluster, self.options.scale) for cluster in self.clusters}
        run = _RowRun(row, self.options, self.sessions or new_sessions)
        run.measure(seconds, is_prepared=bool(self.sessions))
        self.sessions = {}
        if row.fixture and following and following[0].fixture == row.fixture:
            self.sessions = run.sessions
        else:
            run.clean_up()
        return run.measured

    def _start_clusters(self, setup: Setup) -> None:
        if setup == self.setup:
            return
        self._stop_clusters()
        directory = Path(tempfile.mkdtemp(prefix="cluster-", dir=self.root))
        for broker in self.options.brokers:
            if broker.is_kafka and setup.milena_only:
                continue
            acls = 0 if broker.name == "before" else self.options.acls
            properties = setup.properties + (secure.authorizer() if acls else "")
            if setup.service:
                home = self.services.enter_context(tempfile.TemporaryDirectory(prefix="service-", dir=directory))
                properties += self.services.enter_context(setup.service(Path(home)))
            own = dataclasses.replace(setup, properties=properties)
            port = free_base_port(setup.nodes, {cluster.base_port for cluster in self.clusters})
            self.clusters.append(Cluster(broker, own, port, directory / broker.name, self.pem))
            self.clusters[-1].start()
            if acls:
                secure.add_acls(port + 1, acls)
        self.setup = setup

    def _stop_clusters(self) -> None:
        for cluster in self.clusters:
            cluster.close()
            for directory in filter(Path.is_dir, cluster.root.iterdir()):
                shutil.rmtree(directory, ignore_errors=True)
        self.services.close()
        self.clusters, self.setup, self.sessions = [], None, {}


class _RowRun:
    """The rounds of one row. A broker that fails runs no further rounds."""

    def __init__(self, row: Row, options: Options, sessions: dict[str, Session]) -> None:
        self.row, self.warm_up_max_s = row, options.warm_up_max_s
        self.round_count = min(options.rounds, row.rounds_max or options.rounds)
        self.sessions = sessions
        self.measured: dict[str, dict[str, Any]] = {name: {"rounds": []} for name in self.sessions}

    def measure(self, seconds: float | None, is_prepared: bool) -> None:
        names = list(self.sessions)
        end = None if seconds is None else time.monotonic() + seconds
        # Apache Kafka is first in `names`. It warms up last, so that it gets all the remaining time.
        for name in reversed(names):
            share = 1 if name == names[0] else MILENA_SHARE if "kafka" in names else 0.5
            own_end = None if end is None else time.monotonic() + (end - time.monotonic()) * share
            reserved_s = self._warm_up(name, own_end, is_prepared)
            end = None if end is None else end - reserved_s
        for index in range(self.round_count):
            for name in names if index % 2 == 0 else reversed(names):
                self._count_round(name)

    def _warm_up(self, name: str, end: float | None, is_prepared: bool) -> float:
        """Returns the expected time of the broker's counted rounds."""
        session, intense = self.sessions[name], self.row.intense_round
        seconds_max = self.warm_up_max_s if name == "kafka" else min(self.warm_up_max_s, MILENA_WARM_UP_S_MAX)
        try:
            if self.row.prepare and not is_prepared:
                self.row.prepare(session)
            if not self.row.warm_up:
                return 0
            available_s = math.inf if end is None else end - time.monotonic()
            with session.cluster.preferring_compilers():
                warm = rounds.warm_up(
                    partial(self._round, name),
                    seconds_max,
                    available_s,
                    self.round_count,
                    run_intense_round=partial(intense, session) if intense else None,
                )
        except FAILURES as error:
            self.measured[name]["error"] = _describe(error)
            return 0
        self.measured[name]["warm_up"] = {
            "rounds": warm.rounds,
            "seconds": round(warm.seconds),
            "stable": warm.is_stable,
        }
        return warm.last_round_s * self.round_count

    def _round(self, name: str, is_counted: bool = False) -> Figures:
        session = self.sessions[name]
        prepared = len(session.topics)
        run = self.row.round if is_counted else self.row.warm_up_round or self.row.round
        figures = run(session)
        if is_counted and name == "milena" and self.row.floor and session.scale >= 1:
            # In the unit of the row's first metric.
            unit = figures[self.row.metrics[0].key] / figures["cpu"]
            steps = {step: _rounded(seconds * unit) for step, seconds in self.row.floor(session).items()}
            self.measured[name].setdefault("floors", []).append(steps)
        session.delete_topics(keep=prepared)
        return figures

    def _count_round(self, name: str) -> None:
        measured = self.measured[name]
        if "error" in measured:
            return
        try:
            figures = self._round(name, is_counted=True)
        except FAILURES as error:
            measured["error"] = _describe(error)
            return
        keys = [metric.key for metric in self.row.metrics] + [key for key in CIRCUMSTANCES if key in figures]
        measured["rounds"].append({key: _rounded(figures[key]) for key in keys})

    def clean_up(self) -> None:
        for name in (name for name, measured in self.measured.items() if "error" not in measured):
            try:
                if self.row.finish:
                    self.row.finish(self.sessions[name])
                self.sessions[name].delete_topics()
            except FAILURES as error:
                self.measured[name]["error"] = _describe(error)


def _rounded(figure: float) -> float:
    return float(f"{figure:.4g}")


def _describe(error: Exception) -> str:
    return str(error) if isinstance(error, BenchError) else repr(error)


def _context(options: Options) -> dict[str, Any]:
    """Describes the machine and the programs."""
    models = re.findall(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    context: dict[str, Any] = {
        "cpu": models[0] if models else os.uname().machine,
        "cores": len(os.sched_getaffinity(0)),
        **options.builds.get("milena", {"commit": "unknown"}),
        "scale": options.scale,
    }
    if any(broker.name == "before" for broker in options.brokers):
        context["before"] = options.builds.get("before", {"commit": "unknown"})
    if any(broker.is_kafka for broker in options.brokers):
        context["java"] = tools.run(["java", "--version"]).split()[1]
    return context
