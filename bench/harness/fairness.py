"""Decides whether a row's figures may be shown as a ratio to Apache Kafka's."""

import statistics
from typing import Any

from .row import Fairness, Metric, Row

# On busier cores, requests wait for a core and merge, so latency and CPU time describe the machine's overload.
BUSY_SHARE_MAX = 0.8
MEMORY_UNITS = ("KiB", "MiB")


def is_warm(name: str, measured: dict[str, Any], metric: Metric) -> bool:
    if name != "kafka":
        return True
    if "warm_up" in measured:
        return bool(measured["warm_up"]["stable"])
    return not metric.needs_warm_up or metric.unit in MEMORY_UNITS


def busy_share(measured: dict[str, Any]) -> float | None:
    """The median of a broker's rounds, if it was recorded."""
    shares = [figures["busy_share"] for figures in measured["rounds"] if "busy_share" in figures]
    return statistics.median(shares) if shares else None


def is_saturated(row: Row, brokers: dict[str, Any]) -> bool:
    if row.fairness == Fairness.WITH_SPARE_CPU:
        return any((busy_share(measured) or 0) > BUSY_SHARE_MAX for measured in _compared(brokers))
    return row.fairness == Fairness.NEVER


def permits_ratio(row: Row, brokers: dict[str, Any], metric: Metric) -> bool:
    if row.fairness == Fairness.WITH_SPARE_CPU and any(busy_share(measured) is None for measured in _compared(brokers)):
        return False
    return is_warm("kafka", brokers["kafka"], metric) and not is_saturated(row, brokers)


def _compared(brokers: dict[str, Any]) -> list[dict[str, Any]]:
    return [measured for name, measured in brokers.items() if name != "before"]
