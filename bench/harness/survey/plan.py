"""Turns loads into rows: one for the comparison with Apache Kafka, and two for Milena's growth.

The shared topics, groups and ACLs of a node only grow, so the rows of a scene run in the order of their sizes. Growth
is measured on a new node for each scene, so that the idle work for other scenes' data does not hide it.
"""

import dataclasses
from collections.abc import Sequence
from functools import partial

from .. import tools
from ..cluster import EXPORTER_PORT, METRICS_PORT, SCRAM_PORT, TLS_PORT
from ..driver import Driver
from ..row import Figures, Metric, Row, Session
from . import scenes
from .loads import Load

COST = Metric("cpu_per_operation", "CPU per operation", "µs")
COMPARISON_ROUND_S = 1
GROWTH_ROUND_S = 0.3
# In the scenes that write much, the memory for the page cache is touched before each round.
TOUCHED_BYTES_PER_S = {"records": 500 << 20, "logs": 100 << 20}


class Generator(Driver):
    NAME = "generator"

    def _command(self) -> list[str]:
        cluster = self._cluster
        flags = {
            "plain": cluster.address(1),
            "tls": cluster.address(1, TLS_PORT),
            "sasl": cluster.address(1, SCRAM_PORT),
            "exporter": cluster.address(1, EXPORTER_PORT),
            "metrics": cluster.address(1, EXPORTER_PORT if cluster.broker.is_kafka else METRICS_PORT),
            "pem": cluster.pem,
            "data": cluster.data(1),
        }
        return [str(tools.survey()), *(f"-{name}={value}" for name, value in flags.items())]


def prepare(session: Session, load: Load, size: int) -> None:
    Generator.of(session.cluster).call("prepare", load.name, size)


def run_round(session: Session, load: Load, seconds: float) -> Figures:
    generator = Generator.of(session.cluster)
    generator.call("stage")
    seconds *= min(1, session.scale)
    tools.touch_memory(round(TOUCHED_BYTES_PER_S.get(load.scene, 0) * seconds))

    figures = session.measure(partial(generator.call, "run", f"{seconds:f}"))
    return {**figures, COST.key: figures["cpu"] / figures["operations"] * 1e6}


def finish(session: Session) -> None:
    Generator.of(session.cluster).call("finish")


def growth_row(load: Load, size: int) -> Row:
    return Row(
        f"{load.name}@{size}",
        load.scene,
        load.title_at(size),
        (COST,),
        partial(run_round, load=load, seconds=GROWTH_ROUND_S),
        scenes.SETUPS[load.scene],
        prepare=partial(prepare, load=load, size=size),
        finish=finish,
        measures_kafka=False,
    )


def comparison_row(load: Load) -> Row:
    return dataclasses.replace(
        growth_row(load, load.compared_size),
        name=load.name,
        round=partial(run_round, load=load, seconds=COMPARISON_ROUND_S),
        setup=scenes.for_comparison(load.scene),
        measures_kafka=True,
    )


def _position(load: Load, size: int) -> tuple[int, int]:
    return list(scenes.SETUPS).index(load.scene), size


def comparison_rows(loads: Sequence[Load]) -> list[Row]:
    ordered = sorted(loads, key=lambda load: _position(load, load.compared_size))
    return [comparison_row(load) for load in ordered]


def growth_rows(loads: Sequence[Load]) -> list[Row]:
    cases = [(load, size) for load in loads for size in load.growth_sizes]
    return [growth_row(load, size) for load, size in sorted(cases, key=lambda case: _position(*case))]
