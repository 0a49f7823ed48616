"""Runs rows in order, on one cluster of each broker, and stores each row's result as soon as it is complete."""

import contextlib
import dataclasses
import itertools
import math
import shutil
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import secure

from . import published, report, tools
from .cluster import Broker, Cluster, Setup, free_base_port
from .results import PUBLISHED, UNPUBLISHED, Build, Results, current_context
from .row import Row, Session
from .row_run import FAILURES, RowRun, describe

# The expected time to format and start one node of each broker.
START_S = 8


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
            self._start_clusters(remaining)
        except FAILURES as error:
            print(f"{row.name}: ERROR {describe(error)}", flush=True)
            self._stop_clusters()
            return False
        seconds = math.inf
        if self.deadline is not None:
            seconds = (self.deadline - time.monotonic()) * row.seconds / expected_seconds(remaining)
        brokers = self._measure(row, remaining[1:], seconds)
        is_stored = self._store(row, {"context": self._context(row, brokers), "brokers": brokers})
        print(report.terminal(row, brokers, time.monotonic() - begun), flush=True)
        has_failed = any("error" in measured for measured in brokers.values())
        if has_failed:
            self._stop_clusters()  # Their state is unknown.
        return is_stored and not has_failed

    def _context(self, row: Row, brokers: dict[str, Any]) -> dict[str, Any]:
        builds = self.options.builds
        context = current_context(builds.get("milena"), row.setup.kafka if "kafka" in brokers else None)
        context["scale"] = self.options.scale
        if "before" in brokers:
            context["before"] = builds.get("before", {"commit": "unknown"})
        return context

    def _store(self, row: Row, result: dict[str, Any]) -> bool:
        """Returns false if the result may not be published. It is then stored among the unpublished ones."""
        results = self.results
        objection = published.objection(row, result["brokers"]) if results.path == PUBLISHED else None
        if objection:
            print(f"{row.name}: NOT PUBLISHED, because {objection}")
            results = Results(UNPUBLISHED)
        results.rows[row.name] = result
        results.save()
        return not objection

    def _measure(self, row: Row, following: Sequence[Row], seconds: float) -> dict[str, dict[str, Any]]:
        new_sessions = {cluster.broker.name: Session(cluster, self.options.scale) for cluster in self.clusters}
        run = RowRun(row, self.sessions or new_sessions, self.options.rounds, self.options.warm_up_max_s)
        run.measure(seconds)
        self.sessions = {}
        if row.fixture and following and following[0].fixture == row.fixture:
            self.sessions = run.sessions
        else:
            run.clean_up()
        return run.measured

    def _start_clusters(self, remaining: Sequence[Row]) -> None:
        setup = remaining[0].setup
        if setup == self.setup:
            return
        self._stop_clusters()
        sharing = itertools.takewhile(lambda row: row.setup == setup, remaining)
        needs_kafka = any(row.measures_kafka for row in sharing)
        directory = Path(tempfile.mkdtemp(prefix="cluster-", dir=self.root))
        for broker in self.options.brokers:
            if broker.is_kafka and not needs_kafka:
                continue
            acls = 0 if broker.name == "before" else self.options.acls
            properties = setup.properties + (secure.authorizer() if acls else "")
            if setup.service:
                home = self.services.enter_context(tempfile.TemporaryDirectory(prefix="service-", dir=directory))
                properties += self.services.enter_context(setup.service(Path(home)))
            own = dataclasses.replace(setup, properties=properties)
            port = free_base_port(setup.nodes, {cluster.base_port for cluster in self.clusters})
            self.clusters.append(Cluster(broker, own, port, directory / broker.name, self.pem))
            if setup.nodes:
                self.clusters[-1].start()
            if setup.nodes and acls:
                secure.add_acls(port + 1, acls)
        self.setup = setup

    def _stop_clusters(self) -> None:
        for cluster in self.clusters:
            cluster.close()
            for directory in filter(Path.is_dir, cluster.root.iterdir()):
                shutil.rmtree(directory, ignore_errors=True)
        self.services.close()
        self.clusters, self.setup, self.sessions = [], None, {}
