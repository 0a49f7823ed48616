"""Checks the survey's results against its goals, and presents them. A load without a result never meets a goal."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from .. import report
from ..results import Comparison, Results, Summary, number
from ..row import Row
from . import plan
from .loads import GROWTH_FACTOR, Load
from .plan import COST, INSTRUCTIONS

GROWTH_MAX = 15
# The aim of half of Apache Kafka's CPU time is reported, but missing it is no failure.
AIMED_RATIO = 2
NO_FIGURE = "–"


@dataclass(frozen=True)
class Outcome:
    """How one load relates to one goal."""

    cells: tuple[str, ...]
    # The reason why the load does not meet the goal, if there is one.
    miss: str | None = None


class Goal(Protocol):
    columns: tuple[str, ...]

    def rows(self, loads: Sequence[Load]) -> list[Row]: ...

    def outcome(self, load: Load, results: Results) -> Outcome: ...

    def summary(self, loads: Sequence[Load], results: Results) -> str: ...


def _brokers(row: Row, results: Results) -> dict[str, Any]:
    return results.rows.get(row.name, {}).get("brokers", {})


class Cost(Goal):
    """No load costs more CPU time than on a warm Apache Kafka. The medians decide, even in a tie."""

    columns = ("Apache Kafka", "Milena", "Ratio")

    def rows(self, loads: Sequence[Load]) -> list[Row]:
        return plan.comparison_rows(loads)

    def _comparison(self, load: Load, results: Results) -> Comparison | None:
        row = plan.comparison_row(load)
        return report.compare(row, _brokers(row, results), COST)

    def outcome(self, load: Load, results: Results) -> Outcome:
        brokers = _brokers(plan.comparison_row(load), results)
        if not brokers:
            return Outcome((NO_FIGURE,) * len(self.columns), "it was not compared")

        costs = [report.cell(name, brokers[name], COST, with_range=True) for name in ("kafka", "milena")]
        comparison = self._comparison(load, results)
        cells = (*costs, str(comparison or NO_FIGURE))
        if any("error" in measured for measured in brokers.values()):
            return Outcome(cells, "the comparison failed")
        if not comparison:
            return Outcome(cells, "Apache Kafka was not warm")
        if comparison.ratio < 1:
            return Outcome(cells, f"it costs {number(1 / comparison.ratio)} times Apache Kafka's CPU time")
        return Outcome(cells)

    def ratios(self, loads: Sequence[Load], results: Results) -> list[tuple[float, str]]:
        """The ratio and the name of each load that has one."""
        return [(found.ratio, load.name) for load in loads if (found := self._comparison(load, results))]

    def summary(self, loads: Sequence[Load], results: Results) -> str:
        ratios = self.ratios(loads, results)
        if not ratios:
            return "No load has a ratio."
        worst, name = min(ratios)
        cheap = sum(ratio >= AIMED_RATIO for ratio, _ in ratios)
        return (
            f"**The worst ratio is {number(worst, 2)}×** (`{name}`). "
            f"It is at least {AIMED_RATIO}× for {cheap} of the {len(ratios)} loads that have one."
        )


class Growth(Goal):
    """Milena's instructions grow at most a little faster than a load's size.

    CPU time would also grow faster when the data no longer fits into the processor's caches.
    """

    columns = ("Growth of Milena's instructions",)

    def rows(self, loads: Sequence[Load]) -> list[Row]:
        return plan.growth_rows(loads)

    def _factor(self, load: Load, results: Results) -> float | None:
        if not load.size:
            return None
        measured = (_brokers(row, results).get("milena", {"rounds": []}) for row in self.rows([load]))
        small, large = (Summary.of(milena, INSTRUCTIONS) for milena in measured)
        return large.median / small.median if small and large else None

    def outcome(self, load: Load, results: Results) -> Outcome:
        factor = self._factor(load, results)
        if factor is None:
            return Outcome((NO_FIGURE,), "its growth was not measured" if load.size else None)

        small, large = load.growth_sizes
        cell = f"{number(factor, 2)}× from {small:,} to {large:,}"
        if factor > GROWTH_MAX:
            miss = f"{GROWTH_FACTOR} times the size takes {number(factor)} times as many instructions"
            return Outcome((f"{cell} (above {GROWTH_MAX}×)",), miss)
        return Outcome((cell,))

    def steep_loads(self, loads: Sequence[Load], results: Results) -> list[Load]:
        """Those whose measured growth exceeds the limit."""
        return [load for load in loads if (self._factor(load, results) or 0) > GROWTH_MAX]

    def summary(self, loads: Sequence[Load], results: Results) -> str:
        factors = [(factor, load.name) for load in loads if (factor := self._factor(load, results))]
        if not factors:
            return "No load has its instructions counted at two sizes."
        worst, name = max(factors)
        return f"At {GROWTH_FACTOR} times the size, the instructions grow by at most {number(worst, 2)}× (`{name}`)."


GOALS: dict[str, Goal] = {"cost": Cost(), "growth": Growth()}


def misses(goals: Sequence[Goal], loads: Sequence[Load], results: Results) -> list[str]:
    return [f"{load.name}: {miss}" for goal in goals for load in loads if (miss := goal.outcome(load, results).miss)]


def markdown(goals: Sequence[Goal], loads: Sequence[Load], results: Results) -> str:
    titles = ["CPU time of one operation", *(column for goal in goals for column in goal.columns)]
    table = [f"| {' | '.join(titles)} |", "|---" * len(titles) + "|"]
    for load in loads:
        cells = (cell for goal in goals for cell in goal.outcome(load, results).cells)
        table.append(f"| {load.title_at(load.compared_size)} (`{load.name}`) | {' | '.join(cells)} |")

    summaries = [goal.summary(loads, results) for goal in goals]
    return "\n".join([*report.with_notes(table), "", *summaries])
