"""Measures Milena and Apache Kafka under the same load, and generates the published tables.

`rows` defines the measurements, `runner` runs them on a `cluster` of each broker, `row_run` runs one row's rounds,
`rounds` decides when a broker is warm, and `results` stores the figures. `manual` and `chart` present the lines that
`published` selects, and `report` presents any rows. `survey` makes rows of many small loads, and checks their goals.
`tool_survey` times commands and the console's pages at a distance.
`overload_table` and `scan_table` present the results of two other commands, and `publication` has those of all tables.
"""

import sys
from pathlib import Path

BENCH = Path(__file__).resolve().parent.parent
PROJECT = BENCH.parent
sys.path.append(str(PROJECT / "dev"))

import launcher

# A measurement failed, so it has no figures.
BenchError = launcher.LaunchError
