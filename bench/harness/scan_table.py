"""Presents the results of `bench/scan`. In place of two brokers, its rows have the scan `off` and `on`."""

from . import report
from .results import Comparison, Results, Summary
from .row import CPU_PER_GB, Metric

P50 = Metric("p50", "p50", "ms")
P99 = Metric("p99", "p99", "ms")
SCAN_RATE = Metric("scan_rate", "the scan's rate", "MB/s", is_compared=False)
COSTS = {
    "small": "Batches of 1 kB, without a limit",
    "large": "Batches of 16 kB, without a limit",
    "limited": "Batches of 16 kB, at the default rate",
}
PRODUCERS = {"unsynced": "Default topic", "synced": "`flush.messages=1`"}


def markdown(results: Results) -> str:
    lines = [f"| Scan | {CPU_PER_GB.title} |", "|---|---|"]
    for name, title in COSTS.items():
        cost = report.cell("on", results.rows[name]["brokers"]["on"], CPU_PER_GB, with_range=False)
        lines.append(f"| {title} | {cost} |")

    lines += ["", "| Producer | Without the scan | With the scan | Ratio |", "|---|---|---|---|"]
    for name, title in PRODUCERS.items():
        measured = results.rows[name]["brokers"]
        for metric in (P50, P99, SCAN_RATE):
            label = f"{title}: {metric.title}" if metric == P50 else f"… {metric.title}"
            off, on = (report.cell(state, measured[state], metric, metric.is_compared) for state in ("off", "on"))
            ratio = Comparison.of(Summary.of(measured["off"], metric), Summary.of(measured["on"], metric), metric)
            lines.append(f"| {label} | {off} | {on} | {ratio or '–'} |")
    return "\n".join(lines)
