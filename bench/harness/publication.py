"""Loads the results of all published tables, and checks that they are complete and of one binary."""

from collections.abc import Collection
from dataclasses import dataclass
from typing import Any

from . import BENCH, overload_table, published, scan_table
from .results import PUBLISHED, Results
from .survey import goals, loads
from .tool_survey import cases, table

# The keys of a context in which no two rows may differ.
COMMON_KEYS = ("commit", "binary", "cpu", "cores", "kafka", "java")
# The results of this commit may lack what was added later: the row `slow-syncs`, and the survey of tools.
EARLIER_COMMIT = "c9482c46"


@dataclass(frozen=True)
class Publication:
    comparison: Results
    survey: Results
    tools: Results
    overload: Results
    scan: Results
    survey_loads: list[loads.Load]

    @staticmethod
    def load() -> Publication:
        return Publication(
            comparison=Results(PUBLISHED),
            survey=Results(BENCH / "survey.json"),
            tools=Results(BENCH / "survey-tools.json"),
            overload=Results(BENCH / "overload.json"),
            scan=Results(BENCH / "scan.json"),
            survey_loads=loads.select(loads.catalog(), loads.DEFAULT),
        )

    def _is_earlier(self) -> bool:
        return any(result["context"]["commit"] == EARLIER_COMMIT for result in self.comparison.rows.values())

    def _expected_rows(self) -> list[tuple[Results, Collection[str]]]:
        compared = list(published.BY_ROW)
        tools = [table.row_name(case, size) for case in cases.select(cases.DEFAULT) for size in table.SIZES]
        if self._is_earlier():
            compared.remove("slow-syncs")
            tools.clear()
        return [
            (self.comparison, compared),
            (self.tools, tools),
            (self.survey, [row.name for goal in goals.GOALS.values() for row in goal.rows(self.survey_loads)]),
            (self.overload, overload_table.TITLES),
            (self.scan, scan_table.COSTS | scan_table.PRODUCERS),
        ]

    def _contexts(self) -> dict[str, dict[str, Any]]:
        """The keys name a row and its file."""
        return {
            f"{name} in {results.path}": result["context"]
            for results, _ in self._expected_rows()
            for name, result in results.rows.items()
        }

    def objection(self) -> str | None:
        """The reason why the tables may not be generated, if there is one."""
        return self._gap() or self._mixture()

    def _gap(self) -> str | None:
        for results, names in self._expected_rows():
            if missing := [name for name in names if name not in results.rows]:
                return f"{results.path} lacks the row {missing[0]}"
            for name, result in results.rows.items():
                if name not in names:
                    return f"{results.path} has the row {name}, which is not published"
                if any("error" in measured for measured in result["brokers"].values()):
                    return f"{name} in {results.path} has failed"

        compared = {name for _, name in goals.Cost().ratios(self.survey_loads, self.survey)}
        if others := [load.name for load in self.survey_loads if load.name not in compared]:
            return f"{others[0]} in {self.survey.path} has no ratio"
        if self.tools.rows and (others := table.incomplete(cases.select(cases.DEFAULT), self.tools)):
            return f"{others[0]} in {self.tools.path} is incomplete"
        return None

    def _mixture(self) -> str | None:
        contexts = self._contexts()
        for row, context in contexts.items():
            if context.get("profile") != published.PROFILE:
                return f"{row} was not measured with --build COMMIT,{published.PROFILE}"

        for key in COMMON_KEYS:
            rows_by_value = {context[key]: row for row, context in contexts.items() if key in context}
            if len(rows_by_value) > 1:
                return ", but ".join(f"{row} has {key}={value}" for value, row in rows_by_value.items())
        return None

    def circumstances(self) -> str:
        contexts = self._contexts().values()

        def values(key: str) -> str:
            return " and ".join(sorted({str(context[key]) for context in contexts if key in context}))

        return (
            f"All tables on this page are of Milena {values('commit')}, Apache Kafka {values('kafka')} and Java "
            f"{values('java')}.\nThey were measured on {values('date')}, on {values('cores')} cores ({values('cpu')})."
        )
