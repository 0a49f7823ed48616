"""Turns loads into rows: one for the comparison with Apache Kafka, and two for Milena's growth.

The shared topics, groups and ACLs of a node only grow, so the rows of a scene run in the order of their sizes. Growth
is measured on a new node for each scene, so that the idle work for other scenes' data does not hide it.
"""

import dataclasses
from collections.abc import Callable, Sequence
from functools import partial

from .. import instructions, tools
from ..cluster import EXPORTER_PORT, METRICS_PORT, SCRAM_PORT, TLS_PORT
from ..driver import Driver
from ..row import Figures, Metric, Row, Session
from . import scenes
from .loads import Load

COST = Metric("cpu_per_operation", "CPU per operation", "µs")
INSTRUCTIONS = Metric("instructions_per_operation", "instructions per operation", "")
ROUND_S = 1
# The median excludes what the first operation initializes, and a round with unusually much idle work.
GROWTH_ROUNDS = 3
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


def stage(session: Session) -> Callable[[], Figures]:
    """Does the part of a round that is not measured, and returns the rest."""
    generator = Generator.of(session.cluster)
    generator.call("stage")
    return partial(generator.call, "run", f"{ROUND_S * min(1, session.scale):f}")


def time_round(session: Session, load: Load) -> Figures:
    run = stage(session)
    tools.touch_memory(round(TOUCHED_BYTES_PER_S.get(load.scene, 0) * ROUND_S * min(1, session.scale)))
    figures = session.measure(run)
    return {**figures, COST.key: figures["cpu"] / figures["operations"] * 1e6}


def count_round(session: Session) -> Figures:
    figures, count = instructions.count(session.cluster.root, session.cluster.pids[0], stage(session))
    return {INSTRUCTIONS.key: count / figures["operations"]}


def finish(session: Session) -> None:
    Generator.of(session.cluster).call("finish")


def growth_row(load: Load, size: int) -> Row:
    return Row(
        f"{load.name}@{size}",
        load.scene,
        load.title_at(size),
        (INSTRUCTIONS,),
        count_round,
        dataclasses.replace(scenes.SETUPS[load.scene], counts_instructions=True),
        prepare=partial(prepare, load=load, size=size),
        finish=finish,
        warm_up=False,
        measures_kafka=False,
        rounds_max=GROWTH_ROUNDS,
    )


def comparison_row(load: Load) -> Row:
    return Row(
        load.name,
        load.scene,
        load.title_at(load.compared_size),
        (COST,),
        partial(time_round, load=load),
        scenes.for_comparison(load.scene),
        prepare=partial(prepare, load=load, size=load.compared_size),
        finish=finish,
    )


def _position(load: Load, size: int) -> tuple[int, int]:
    return list(scenes.SETUPS).index(load.scene), size


def comparison_rows(loads: Sequence[Load]) -> list[Row]:
    ordered = sorted(loads, key=lambda load: _position(load, load.compared_size))
    return [comparison_row(load) for load in ordered]


def growth_rows(loads: Sequence[Load]) -> list[Row]:
    cases = [(load, size) for load in loads for size in load.growth_sizes]
    return [growth_row(load, size) for load, size in sorted(cases, key=lambda case: _position(*case))]
