"""The results file: every round of every row, with the circumstances of its measurement."""

import argparse
import datetime
import hashlib
import json
import os
import re
import statistics
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from . import BENCH, PROJECT, BenchError, tools
from .row import Figures, Metric

VERSION = 1
PUBLISHED = BENCH / "results.json"
UNPUBLISHED = PROJECT / "target" / "bench" / "results.json"
# Medians that differ by less than this factor are a tie.
TIE = 1.05

# The `commit` of a Milena binary, and its Cargo `profile`.
Build = dict[str, str]


def parse_build(text: str) -> Build:
    """Parses a command-line argument."""
    if not re.fullmatch(r"\w[^,]*,[\w-]+", text):
        raise argparse.ArgumentTypeError("it must have the form COMMIT,PROFILE, such as HEAD,release")
    commit, profile = text.split(",")
    try:
        commit = tools.run(["git", "-C", PROJECT, "rev-parse", "--verify", "--short=8", f"{commit}^{{commit}}"]).strip()
    except (BenchError, OSError):
        if commit != "HEAD":
            raise argparse.ArgumentTypeError(f"{commit} is not a commit of this repository") from None
        commit = "unknown"  # The sources are not a git checkout.
    return {"commit": commit, "profile": profile}


def parse_other_file(text: str) -> Path:
    """Parses the results file of another command than `bench/compare`."""
    if Path(text).resolve() == PUBLISHED:
        raise argparse.ArgumentTypeError("bench/results.json is only for bench/compare")
    return Path(text)


def current_context(build: Build | None, kafka: str | None = None) -> dict[str, Any]:
    """Describes the machine and the programs. `kafka` is the release of Apache Kafka, if it was measured."""
    models = re.findall(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    context = {
        "date": datetime.datetime.now(datetime.UTC).date().isoformat(),
        "cpu": models[0] if models else os.uname().machine,
        "cores": len(os.sched_getaffinity(0)),
        **(build or {"commit": "unknown"}),
        # The build is only what the caller claims.
        "binary": hashlib.sha256(Path(tools.milena()).read_bytes()).hexdigest()[:16],
    }
    if kafka:
        context |= {"kafka": kafka, "java": tools.run(["java", "--version"]).split()[1]}
    return context


class Results:
    """`rows[NAME]` has the `context` of its run, and by broker its `rounds`, `warm_up` and `floors`, or an `error`.

    A context includes the keys of Milena's `Build`, and has that of another build as `before`.
    """

    def __init__(self, path: Path | None) -> None:
        self.path = path
        self.rows: dict[str, Any] = {}
        self.limit: dict[str, float] = {}
        if path and path.exists():
            try:
                stored = json.loads(path.read_text())
            except ValueError:
                stored = None
            if not isinstance(stored, dict) or stored.get("version") != VERSION:
                raise BenchError(f"{path} is not a results file of version {VERSION}")
            self.rows, self.limit = stored["rows"], stored["limit"]

    def has(self, name: str, build: Build) -> bool:
        """Whether this build has been measured in a row without a failure."""
        result = self.rows.get(name)
        if not result or any(result["context"].get(key) != value for key, value in build.items()):
            return False
        return not any("error" in measured for measured in result["brokers"].values())

    def store(
        self, name: str, context: dict[str, Any], rounds_by_broker: dict[str, list[Figures]], **fields: object
    ) -> None:
        """Stores a row whose brokers have nothing but rounds."""
        brokers = {
            broker: {"rounds": [{key: rounded(value) for key, value in figures.items()} for figures in rounds]}
            for broker, rounds in rounds_by_broker.items()
        }
        self.rows[name] = {"context": context, "brokers": brokers, **fields}
        self.save()

    def save(self) -> None:
        if self.path:
            self.path.parent.mkdir(parents=True, exist_ok=True)
            unfinished = self.path.with_suffix(".new")
            stored = {"version": VERSION, "limit": self.limit, "rows": self.rows}
            unfinished.write_text(json.dumps(stored, indent=1) + "\n")
            unfinished.replace(self.path)


@dataclass(frozen=True)
class Summary:
    median: float
    low: float
    high: float

    @staticmethod
    def of(measured: dict[str, Any], metric: Metric) -> Summary | None:
        """Returns `None` if the broker failed in any round, or if the results are older than the metric."""
        if "error" in measured or not measured["rounds"] or metric.key not in measured["rounds"][0]:
            return None
        values = [figures[metric.key] for figures in measured["rounds"]]
        return Summary(statistics.median(values), min(values), max(values))


@dataclass(frozen=True)
class Comparison:
    """`ratio` is above 1 if Milena is better. `verdict` is `better`, `worse` or `tie`."""

    ratio: float
    verdict: str

    @staticmethod
    def of(other: Summary | None, milena: Summary | None, metric: Metric) -> Comparison | None:
        if not metric.is_compared or other is None or milena is None or min(other.median, milena.median) <= 0:
            return None
        ratio = milena.median / other.median if metric.higher_is_better else other.median / milena.median
        ranges_overlap = other.low <= milena.high and milena.low <= other.high
        return Comparison(ratio, "tie") if ranges_overlap else Comparison.of_ratio(ratio)

    @staticmethod
    def of_ratio(ratio: float) -> Comparison:
        if 1 / TIE < ratio < TIE:
            return Comparison(ratio, "tie")
        return Comparison(ratio, "better" if ratio > 1 else "worse")

    def __str__(self) -> str:
        return f"{number(self.ratio, 2)}×" + ("" if self.verdict == "better" else f" ({self.verdict})")


def rounded(figure: float) -> float:
    """Further digits would only be noise in a results file."""
    return float(f"{figure:.4g}")


def number(value: float, digits: int = 3) -> str:
    """Rounds to significant digits, without an exponent."""
    if value == 0:
        return "0"
    scientific = f"{value:.{digits - 1}e}"
    decimals = max(0, digits - 1 - int(scientific.split("e")[1]))
    return f"{float(scientific):,.{decimals}f}"
