"""Presents the results of any rows, in the terminal and as a report beside their results file."""

import statistics
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from . import fairness
from .results import Build, Comparison, Results, Summary, number
from .row import Metric, Row

HEADER = ["| Measurement | Apache Kafka | Milena | Ratio |", "|---|---|---|---|"]
UNSTABLE, SATURATED = "†", "‡"
NOTES = {
    UNSTABLE: "Apache Kafka was not warm, so the ratio is omitted.",
    SATURATED: f"The load had no fixed rate, or kept the cores over {fairness.BUSY_SHARE_MAX * 100:.0f} % busy, so the "
    "ratio is omitted.",
}
STANDARD_ROUNDS = 5
FLOOR_STEPS = ("receive", "decrypt", "checksum", "decompress", "write", "send", "messages")


def cell(name: str, measured: dict[str, Any], metric: Metric, with_range: bool) -> str:
    summary = Summary.of(measured, metric)
    if summary is None:
        return "failed"
    text = f"{number(summary.median)} {metric.unit}".strip()
    if with_range and len(measured["rounds"]) > 1:
        text += f" ({number(summary.low)}–{number(summary.high)})"
    return text if fairness.is_warm(name, measured, metric) else f"{text} {UNSTABLE}"


def _cells(row: Row, brokers: dict[str, Any], metric: Metric) -> dict[str, str]:
    cells = {name: cell(name, measured, metric, with_range=True) for name, measured in brokers.items()}
    if "kafka" in cells and fairness.is_saturated(row, brokers):
        cells["kafka"] += f" {SATURATED}"
    return cells


def compare(row: Row, brokers: dict[str, Any], metric: Metric, other: str = "kafka") -> Comparison | None:
    if not {"milena", other} <= set(brokers):
        return None
    if other == "kafka" and not fairness.permits_ratio(row, brokers, metric):
        return None
    return Comparison.of(Summary.of(brokers[other], metric), Summary.of(brokers["milena"], metric), metric)


def floor_steps(brokers: dict[str, Any]) -> dict[str, float]:
    """The median cost of each unavoidable step. It is empty if the row has no floor, or if a broker failed."""
    floors = brokers.get("milena", {}).get("floors")
    if not floors or any("error" in measured for measured in brokers.values()):
        return {}
    return {step: statistics.median(steps.get(step, 0) for steps in floors) for step in FLOOR_STEPS}


def floor_multiple(measured: dict[str, Any], metric: Metric, floor: float) -> str:
    summary = Summary.of(measured, metric)
    return f"{number(summary.median / floor, 2)}×" if summary else "–"


def terminal(row: Row, brokers: dict[str, Any], seconds: float) -> str:
    lines = [f"{row.name}: {row.title} ({seconds:.0f} s)"]
    width = max(32, *(len(metric.title) for metric in row.metrics))
    for metric in row.metrics:
        cells = "".join(f"{name} {text:32}" for name, text in _cells(row, brokers, metric).items())
        comparisons = {name: compare(row, brokers, metric, name) for name in brokers if name != "milena"}
        ratios = ", ".join(f"{comparison} against {name}" for name, comparison in comparisons.items() if comparison)
        lines.append(f"  {metric.title:{width}} {cells}{ratios}".rstrip())
    if floor := floor_steps(brokers):
        steps = ", ".join(f"{step} {number(cost, 2)}" for step, cost in floor.items() if cost)
        total, metric = sum(floor.values()), row.metrics[0]
        multiple = floor_multiple(brokers["milena"], metric, total)
        lines.append(f"  floor: {number(total)} {metric.unit} ({steps}); milena ÷ floor: {multiple}")
    for name, measured in brokers.items():
        if "error" in measured:
            lines.append(f"  {name}: ERROR {measured['error']}")
        elif notes := _notes(name, measured):
            lines.append(f"  {name}: {'; '.join(notes)}")
    return "\n".join(lines)


def _notes(name: str, measured: dict[str, Any]) -> list[str]:
    notes = []
    if warm := measured.get("warm_up"):
        state = "warm" if warm["stable"] else "not warm"
        notes.append(f"{state} after {warm['rounds']} rounds and {warm['seconds']} s")
    if name == "kafka" and "jit_share" in measured["rounds"][0]:
        shares = ", ".join(f"{figures['jit_share']:.0%}" for figures in measured["rounds"])
        notes.append(f"the JIT took {shares} of the rounds' CPU time")
    if busy := fairness.busy_share(measured):
        notes.append(f"the cores were {busy:.0%} busy")
    return notes


def limit_sentence(limit: dict[str, float]) -> str:
    return (
        f"The machine itself needs {number(limit['sendfile'], 2)} s of CPU to send a GB. It wakes a sleeping thread "
        f"after {number(limit['wake_us_p50'] / 1000, 2)} ms (p99: {number(limit['wake_us_p99'] / 1000, 2)} ms)."
    )


def rounds_note(brokers: dict[str, Any]) -> str:
    rounds = min(len(measured["rounds"]) for measured in brokers.values())
    return f" ({rounds} round{'s' if rounds > 1 else ''})" if 0 < rounds < STANDARD_ROUNDS else ""


def _lines(row: Row, metrics: Sequence[Metric], results: Results, other: str = "kafka") -> list[str]:
    brokers, lines = results.rows[row.name]["brokers"], []
    for index, metric in enumerate(metrics):
        label = f"{row.title} (`{row.name}`): {metric.title}" if index == 0 else f"… {metric.title}"
        label += rounds_note(brokers)
        cells, ratio = _cells(row, brokers, metric), compare(row, brokers, metric, other)
        lines.append(f"| {label} | {cells.get(other, '–')} | {cells.get('milena', '–')} | {ratio or '–'} |")
    return lines


def _build_name(build: Build) -> str:
    return build["commit"] + (f" (`{build['profile']}` profile)" if "profile" in build else "")


def circumstances(rows: Sequence[Row], results: Results) -> list[str]:
    """A list that names the date and the builds of each row. Its longest group of rows is last, without their names."""
    groups: dict[str, list[Row]] = {}
    for row in rows:
        context = results.rows[row.name]["context"]
        run = "{date} on {cores} cores ({cpu}), Milena ".format(**context) + _build_name(context)
        groups.setdefault(run, []).append(row)
    lines = []
    for index, (run, group) in enumerate(sorted(groups.items(), key=lambda item: len(item[1])), 1):
        names = ", ".join(f"`{row.name}`" for row in group)
        if index == len(groups):
            names = "All other rows" if index > 1 else "All rows"
        contexts = [context for row in group if "kafka" in (context := results.rows[row.name]["context"])]
        others = {text.format(**context) for context in contexts for text in ("Apache Kafka {kafka}", "Java {java}")}
        lines.append(", ".join([f"- {names}: {run}", *sorted(others)]) + ".")
    return lines


def with_notes(lines: list[str]) -> list[str]:
    used = (mark for mark in NOTES if any(mark in line for line in lines))
    return [*lines, *(line for mark in used for line in ("", f"{mark} {NOTES[mark]}"))]


def floors(rows: Sequence[Row], results: Results) -> list[str]:
    """The table that compares both brokers with the floor, if any row has one."""
    lines = []
    for row in rows:
        brokers, metric = results.rows[row.name]["brokers"], row.metrics[0]
        if floor := floor_steps(brokers):
            total = sum(floor.values())
            is_fair = "kafka" in brokers and fairness.permits_ratio(row, brokers, metric)
            kafka = floor_multiple(brokers["kafka"], metric, total) if is_fair else "–"
            costs = [f"{cost:.{3 if total < 10 else 1}f}" if cost else "–" for cost in (*floor.values(), total)]
            label, milena = f"`{row.name}`: {metric.title} ({metric.unit})", brokers["milena"]
            lines.append("| " + " | ".join([label, *costs, kafka, floor_multiple(milena, metric, total)]) + " |")
    titles = ["Measurement", *map(str.capitalize, FLOOR_STEPS), "Floor", "Apache Kafka ÷ floor", "Milena ÷ floor"]
    header = ["", "## The machine's floor", "", "| " + " | ".join(titles) + " |", "|---" * len(titles) + "|"]
    return header + lines if lines else []


def _earlier_builds(rows: Sequence[Row], results: Results) -> list[str]:
    """A table for each other build of Milena that ran beside the published one."""
    tables: dict[str, list[str]] = {}
    for row in rows:
        if before := results.rows[row.name]["context"].get("before"):
            header = ["", f"## Against Milena {_build_name(before)}", ""]
            header += [HEADER[0].replace("Apache Kafka", before["commit"]), HEADER[1]]
            table = tables.setdefault(_build_name(before), header)
            table += _lines(row, _recorded_metrics(row, results), results, other="before")
    return [line for table in tables.values() for line in table]


def _recorded_metrics(row: Row, results: Results) -> list[Metric]:
    """Omits the metrics that were added after the row was measured."""
    rounds = [figures for measured in results.rows[row.name]["brokers"].values() for figures in measured["rounds"]]
    return [metric for metric in row.metrics if all(metric.key in figures for figures in rounds)]


def _baseline_lines(row: Row, results: Results) -> list[str]:
    """The row's first metric as a share of its baseline's, if one build was measured for both."""
    own, baseline, metric = results.rows[row.name], results.rows.get(row.baseline), row.metrics[0]
    if not baseline or own["context"]["commit"] != baseline["context"]["commit"]:
        return []
    cells = []
    for name in ("kafka", "milena"):
        part, whole = (Summary.of(result["brokers"].get(name, {"rounds": []}), metric) for result in (own, baseline))
        cells.append(f"{number(part.median / whole.median * 100, 2)} %" if part and whole else "–")
    return [f"| … {metric.title} as a share of `{row.baseline}` | {cells[0]} | {cells[1]} | – |"]


def details(rows: Sequence[Row], results: Results) -> str:
    lines = circumstances(rows, results)
    lines += ["", limit_sentence(results.limit)] if results.limit else []
    for section in dict.fromkeys(row.section for row in rows):
        lines += ["", f"## {section}", "", *HEADER]
        for row in (row for row in rows if row.section == section):
            lines += _lines(row, _recorded_metrics(row, results), results) + _baseline_lines(row, results)
    return "\n".join(with_notes(lines + _earlier_builds(rows, results)) + floors(rows, results))


def write(catalog: Sequence[Row], results: Results) -> Path:
    assert results.path
    rows = [row for row in catalog if row.name in results.rows]
    path = results.path.with_suffix(".md")
    path.write_text(f"# Benchmark results\n\n{details(rows, results)}\n")
    return path
