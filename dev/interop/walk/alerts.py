"""A Prometheus that scrapes a cluster and evaluates the shipped alert rules."""

import json
import os
import time
from contextlib import closing
from datetime import datetime
from http.client import HTTPConnection
from typing import Any
from urllib.parse import quote

from launcher import free_port
from launcher.programs import PROJECT
from nodes import TIMEOUT_S, Cluster, Failure, spawn, until

RULES = PROJECT / "docs/operations/prometheus-rules.yml"
ROUTINE_STEPS = {"create", "delete", "add_partition", "produce", "transact", "consume", "share", "grant", "register",
                 "toggle_tiering", "expire", "change_policy", "delete_records", "reassign", "scale", "balance", "roll", "settle"}
"""The steps that must fire no alert."""
ANY_ALERT = 'alertname!="ConsumerGroupLate"'
"""The walk's groups commit arbitrary offsets and do not consume, so in a long walk they really are late."""


class Prometheus:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.port = free_port()
        folder = cluster.shell.folder / "prometheus"
        folder.mkdir()
        self.targets = folder / "targets.json"
        config = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [str(RULES)],
            "scrape_configs": [{"job_name": "kafka", "file_sd_configs": [{"files": [str(self.targets)], "refresh_interval": "1s"}]}],
        }
        (folder / "config.yml").write_text(json.dumps(config))
        spawn(folder / "log", os.environ.get("PROMETHEUS_BIN", "prometheus"), f"--config.file={folder}/config.yml",
              f"--storage.tsdb.path={folder}/data", f"--web.listen-address=127.0.0.1:{self.port}")
        self.require_none_fired()

    def get(self, path: str) -> Any:
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT_S)) as connection:
            connection.request("GET", f"/api/v1/{path}")
            response = connection.getresponse()
            if response.status != 200:
                raise ConnectionError(f"Prometheus returns {response.status} for {path}")
            return json.load(response)["data"]

    def labels(self, query: str, name: str) -> list[str]:
        """The values of one label in the result of a query."""
        return sorted(series["metric"][name] for series in self.get(f"query?query={quote(query)}")["result"])

    def await_evaluation(self) -> None:
        """Waits until all nodes have been scraped from now on, and every rule has been evaluated after that."""
        targets = sorted(str(node.settings["metrics.listener"]) for node in self.cluster.nodes.values())
        self.targets.with_suffix(".new").write_text(json.dumps([{"targets": targets}]))
        self.targets.with_suffix(".new").rename(self.targets)
        began = time.time()

        def unscraped() -> str | None:
            try:
                scraped = self.labels(f"up == 1 and timestamp(up) > {began}", "instance")
            except ConnectionError as error:
                return str(error)
            return None if scraped == targets else f"Prometheus has scraped {scraped} instead of {targets}"
        until(unscraped)

        scraped_at = time.time()

        def unevaluated() -> str | None:
            [group] = self.get("rules")["groups"]
            if broken := [rule["name"] for rule in group["rules"] if rule["health"] != "ok"]:
                return f"Prometheus cannot evaluate {broken}"
            is_current = datetime.fromisoformat(group["lastEvaluation"]).timestamp() > scraped_at
            return None if is_current else "Prometheus does not evaluate the rules"
        until(unevaluated)

    def require_none_fired(self) -> None:
        self.await_evaluation()
        if fired := self.labels(f'count_over_time(ALERTS{{alertstate="firing",{ANY_ALERT}}}[1d])', "alertname"):
            raise Failure(f"routine steps have fired {fired}")

    def require_none_pending(self) -> None:
        """Most alerts fire only after minutes, so at the end, the condition of none may remain."""
        def problem() -> str | None:
            pending = self.labels(f"ALERTS{{{ANY_ALERT}}}", "alertname")
            return f"routine steps will fire {pending}" if pending else None
        self.require_none_fired()
        until(problem)
