import unittest

from .. import BenchError
from ..results import Results
from ..tool_survey import cases, table
from ..tool_survey.cases import Case

COMMAND = Case("command", "kafka-topics --list", "topic-{last}")
PAGE = Case("page", "/topics", "topic-0")


def run(seconds, round_trips, is_finished=True):
    return {"seconds": seconds, "round_trips": round_trips, "requests": {"Fetch": 1200}, "is_finished": is_finished}


def recorded(**projects_by_case):
    results = Results(None)
    results.rows = {f"{name}@100": {"brokers": projects} for name, projects in projects_by_case.items()}
    return results


class GoalTest(unittest.TestCase):
    def test_the_limits_themselves_meet_the_goal(self):
        results = recorded(command={"kafka": run(2, 5), "milena": run(1, 5)}, page={"milena": run(9, 99)})
        self.assertEqual(table.misses([COMMAND, PAGE], [100], results), [])

    def test_each_miss_has_its_reason(self):
        for projects, reason in (
            ({"kafka": run(2, 5), "milena": run(1.2, 5)}, "it takes 60% of Apache Kafka's time"),
            ({"kafka": run(2, 5), "milena": run(1, 6)}, "it takes 6 round trips instead of 5"),
            ({"kafka": run(2, 5), "milena": run(1, 5, is_finished=False)}, "it reached the time limit"),
            ({"kafka": {"error": "lost"}, "milena": run(1, 5)}, "kafka failed"),
            ({"milena": run(1, 5)}, "kafka was not measured"),
            ({}, "milena was not measured"),
        ):
            self.assertEqual(table.misses([COMMAND], [100], recorded(command=projects)), [f"command@100: {reason}"])

    def test_the_slowest_case_is_first_and_a_stopped_peer_gives_a_lower_bound(self):
        results = recorded(command={"kafka": run(30, 9, False), "milena": run(1, 5)}, page={"milena": run(2, 7)})
        self.assertEqual(
            table.markdown([COMMAND, PAGE], [100], results).splitlines()[2:4],
            [
                "| `page` | 100 | – | 2.00 s, 7, 1,200 | – |",
                "| `command` | 100 | stopped after 30.0 s, 9, 1,200 | 1.00 s, 5, 1,200 | over 30× |",
            ],
        )


class CasesTest(unittest.TestCase):
    def test_a_line_names_all_items(self):
        case = Case("case", "tool {each:--group=group} {all:topic} {last}", "")
        self.assertEqual(case.words(2), ["tool", "--group=group-0", "--group=group-1", "topic-0,topic-1", "1"])

    def test_deletions_run_last_and_every_pattern_must_match(self):
        selected = cases.select(["topics-delete", "topics-l*"])
        self.assertEqual([case.name for case in selected], ["topics-list", "topics-delete"])
        self.assertRaises(BenchError, cases.select, ["topics-list", "other"])

    def test_the_names_are_unique_and_ten_are_the_default(self):
        self.assertEqual(len({case.name for case in cases.ALL}), len(cases.ALL))
        self.assertEqual(len(cases.select([])), 10)
