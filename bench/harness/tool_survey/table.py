"""Checks the results against the goal, and presents them. A case without a complete result never meets the goal."""

import math
from collections import Counter
from collections.abc import Sequence
from typing import Any

from ..results import Results, number
from .cases import Case

SIZES = (100, 10_000)
# A command is to take at most half of the time of Apache Kafka's, and no more round trips.
AIMED_RATIO = 2
NO_FIGURE = "–"
HEADER = [
    "| Command or page | Items | Apache Kafka: time, round trips, requests | Milena | Ratio of the times |",
    "|---|---|---|---|---|",
]

# What `Site.measure` returns.
Measured = dict[str, Any]


def row_name(case: Case, size: int) -> str:
    return f"{case.name}@{size}"


def _projects(case: Case, size: int, results: Results) -> dict[str, Measured]:
    return results.rows.get(row_name(case, size), {}).get("brokers", {})


def cell(measured: Measured | None) -> str:
    if not measured:
        return NO_FIGURE
    if "error" in measured:
        return "failed"
    figures = f"{number(measured['seconds'])} s, {measured['round_trips']:,}, {sum(measured['requests'].values()):,}"
    return figures if measured["is_finished"] else f"stopped after {figures}"


def progress(measured: Measured) -> str:
    if "error" in measured:
        return f"ERROR {measured['error']}"
    requests: Counter[str] = Counter(measured["requests"])
    frequent = ", ".join(f"{count:,} {api}" for api, count in requests.most_common(4))
    return f"{cell(measured)} ({frequent})"


def _ratio(projects: dict[str, Measured]) -> str:
    kafka, milena = (projects.get(name, {}) for name in ("kafka", "milena"))
    if not ("seconds" in kafka and milena.get("is_finished")):
        return NO_FIGURE
    return ("" if kafka["is_finished"] else "over ") + f"{number(kafka['seconds'] / milena['seconds'], 2)}×"


def _gap(case: Case, projects: dict[str, Measured]) -> str | None:
    for name in ("milena", "kafka") if case.has_peer else ("milena",):
        if name not in projects:
            return f"{name} was not measured"
        if "error" in projects[name]:
            return f"{name} failed"
    return None


def incomplete(cases: Sequence[Case], results: Results) -> list[str]:
    return [row_name(case, size) for case in cases for size in SIZES if _gap(case, _projects(case, size, results))]


def _miss(case: Case, size: int, results: Results) -> str | None:
    """The figures of a peer that was stopped are lower bounds, so they can only make the goal harder."""
    projects = _projects(case, size, results)
    if gap := _gap(case, projects):
        return gap

    milena = projects["milena"]
    if not milena["is_finished"]:
        return "it reached the time limit"
    if not case.has_peer:
        return None
    kafka = projects["kafka"]
    if milena["round_trips"] > kafka["round_trips"]:
        return f"it takes {milena['round_trips']:,} round trips instead of {kafka['round_trips']:,}"
    if milena["seconds"] * AIMED_RATIO > kafka["seconds"]:
        return f"it takes {milena['seconds'] / kafka['seconds']:.0%} of Apache Kafka's time"
    return None


def misses(cases: Sequence[Case], sizes: Sequence[int], results: Results) -> list[str]:
    reasons = {row_name(case, size): _miss(case, size, results) for case in cases for size in sizes}
    return [f"{name}: {reason}" for name, reason in reasons.items() if reason]


def _slowness(case: Case, sizes: Sequence[int], results: Results) -> list[float]:
    """Milena's times, from the largest size to the smallest, which decides between runs that were stopped."""
    runs = (_projects(case, size, results).get("milena", {}) for size in sorted(sizes, reverse=True))
    return [run["seconds"] if run.get("is_finished") else math.inf for run in runs]


def markdown(cases: Sequence[Case], sizes: Sequence[int], results: Results) -> str:
    """The case in which Milena is slowest comes first."""
    lines = list(HEADER)
    for case in sorted(cases, key=lambda case: _slowness(case, sizes, results), reverse=True):
        for index, size in enumerate(sizes):
            projects = _projects(case, size, results)
            cells = ["…" if index else f"`{case.name}`", f"{size:,}"]
            cells += [cell(projects.get("kafka")), cell(projects.get("milena")), _ratio(projects)]
            lines.append(f"| {' | '.join(cells)} |")

    total = len(cases) * len(sizes)
    met = total - len(misses(cases, sizes, results))
    return "\n".join([*lines, "", f"{met} of these {total} lines meet the goal."])
