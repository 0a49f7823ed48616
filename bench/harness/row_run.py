"""Runs the rounds of one row: each broker's warm-up, and then the counted rounds in turns."""

import math
import subprocess
import time
from functools import partial
from typing import Any

from . import BenchError, rounds
from .results import rounded
from .row import Figures, Row, Session

# With a time limit, Milena's part of a row's time, if it is compared with Apache Kafka.
MILENA_SHARE = 0.35
# A broker is idle between its counted rounds. A JVM that has never been idle would discard compiled code then.
IDLE_S = 1
# The figures that are stored beside a row's metrics.
CIRCUMSTANCES = ("jit_share", "busy_share")
# What a broker that misbehaves can cause, also by unexpected output. It fails one row instead of the whole run.
FAILURES = (BenchError, OSError, LookupError, ValueError, ArithmeticError, StopIteration, subprocess.SubprocessError)


class RowRun:
    """`measured` has each broker's part of the row's results. A broker that fails runs no further rounds."""

    def __init__(self, row: Row, sessions: dict[str, Session], round_count: int, warm_up_max_s: float) -> None:
        self.row = row
        self.sessions = sessions
        self.round_count = min(round_count, row.rounds_max or round_count)
        self.warm_up_max_s = warm_up_max_s
        names = (name for name in sessions if name != "kafka" or row.measures_kafka)
        self.measured: dict[str, dict[str, Any]] = {name: {"rounds": []} for name in names}

    def measure(self, seconds: float = math.inf) -> None:
        names = list(self.measured)
        end = time.monotonic() + seconds
        # Apache Kafka is first in `names`. It warms up last, so that it gets all the remaining time.
        for name in reversed(names):
            share = 1 if name == names[0] else MILENA_SHARE if "kafka" in names else 0.5
            now = time.monotonic()
            limits = rounds.Limits(now + self.warm_up_max_s, now + (end - now) * share, self.round_count)
            try:
                end -= self._warm_up(name, limits)
            except FAILURES as error:
                self.measured[name]["error"] = describe(error)
        for index in range(self.round_count):
            self._take_turns(index)
        if self.measured.get("kafka", {}).get("warm_up", {}).get("stable"):
            self._repeat_while_compiling(min(limits.warm_up_end, limits.row_end))

    def _warm_up(self, name: str, limits: rounds.Limits) -> float:
        """Returns the expected time of the broker's counted rounds."""
        row, session = self.row, self.sessions[name]
        is_new = not session.is_prepared
        if is_new and row.prepare:
            row.prepare(session)
        session.is_prepared = True
        begun = time.monotonic()
        run_round = partial(self._round, name)
        with session.cluster.preferring_compilers():
            if is_new and row.intense_round:
                self._exercise(name, limits)
            if not row.warm_up:
                return 0
            if name == "kafka":
                intense = partial(row.intense_round, session) if row.intense_round else None
                warm = rounds.warm_up_jvm(run_round, row.metrics[0], limits, time.monotonic, intense)
            else:
                warm = rounds.warm_up_native(run_round, limits, time.monotonic)
        seconds = round(time.monotonic() - begun)
        self.measured[name]["warm_up"] = {"rounds": warm.rounds, "seconds": seconds, "stable": warm.is_stable}
        return warm.last_round_s * self.round_count

    def _exercise(self, name: str, limits: rounds.Limits) -> None:
        """Runs one intense round, and more for a JVM, within half of the time for the warm-up.

        Ordinary rounds and pauses come between them, so that the JVM compiles the paths that only those take.
        """
        assert self.row.intense_round
        begun = time.monotonic()
        available_s = min(limits.warm_up_end, limits.row_end) - begun
        end = begun + min(self.row.intense_s, available_s / 2)
        self.row.intense_round(self.sessions[name])
        while name == "kafka" and time.monotonic() < end:
            time.sleep(IDLE_S)
            self._round(name)
            self.row.intense_round(self.sessions[name])

    def _repeat_while_compiling(self, end: float) -> None:
        """Replaces each broker's oldest counted round with a new one, until the JVM was warm in those that count."""
        kafka = self.measured["kafka"]
        repeated = 0
        while not self.has_failed() and rounds.jit_share(kafka["rounds"]) > rounds.JIT_SHARE_MAX:
            if time.monotonic() > end:
                kafka["warm_up"]["stable"] = False
                return
            self._take_turns(self.round_count + repeated)
            repeated += 1
            kafka["warm_up"]["rounds"] += 1
            for measured in self.measured.values():
                del measured["rounds"][: -self.round_count]
                del measured.get("floors", [])[: -self.round_count]

    def _take_turns(self, index: int) -> None:
        names = list(self.measured)
        for name in names if index % 2 == 0 else reversed(names):
            self._count_round(name)

    def _round(self, name: str, is_counted: bool = False) -> Figures:
        session = self.sessions[name]
        prepared = len(session.topics)
        run = self.row.round if is_counted else self.row.warm_up_round or self.row.round
        figures = run(session)
        if is_counted and name == "milena" and self.row.floor and session.scale >= 1:
            # In the unit of the row's first metric.
            unit = figures[self.row.metrics[0].key] / figures["cpu"]
            steps = {step: rounded(seconds * unit) for step, seconds in self.row.floor(session).items()}
            self.measured[name].setdefault("floors", []).append(steps)
        session.delete_topics(keep=prepared)
        return figures

    def _count_round(self, name: str) -> None:
        measured = self.measured[name]
        if "error" in measured:
            return
        try:
            figures = self._round(name, is_counted=True)
        except FAILURES as error:
            measured["error"] = describe(error)
            return
        keys = [metric.key for metric in self.row.metrics] + [key for key in CIRCUMSTANCES if key in figures]
        measured["rounds"].append({key: rounded(figures[key]) for key in keys})

    def has_failed(self) -> bool:
        return any("error" in measured for measured in self.measured.values())

    def clean_up(self) -> None:
        """Also finishes the session that an earlier row has prepared for a broker that this row omits."""
        for name, session in self.sessions.items():
            if not session.is_prepared or "error" in self.measured.get(name, {}):
                continue
            try:
                if self.row.finish:
                    self.row.finish(session)
                session.delete_topics()
            except FAILURES as error:
                self.measured.setdefault(name, {"rounds": []})["error"] = describe(error)


def describe(error: Exception) -> str:
    return str(error) if isinstance(error, BenchError) else repr(error)
