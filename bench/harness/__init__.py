"""Measures Milena and Apache Kafka under the same load, and generates the published tables.

`rows` defines the measurements, `runner` runs them on a `cluster` of each broker, `rounds` decides when a broker is
warm, `results` stores the figures, and `report` and `chart` present them.
"""

from pathlib import Path

BENCH = Path(__file__).resolve().parent.parent
PROJECT = BENCH.parent


class BenchError(Exception):
    """A measurement failed, so it has no figures."""
