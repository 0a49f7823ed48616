import itertools
import unittest

from .. import BenchError, exporter
from ..results import Results
from ..survey import goals, loads, plan, scenes
from ..survey.loads import Load

FIRST = Load("logs", "first", "N records", 1000)
SECOND = Load("logs", "second", "One record", 0)
GOALS = list(goals.GOALS.values())


def measured(cost, stable=True):
    return {"rounds": [{plan.COST.key: cost}], "warm_up": {"stable": stable}}


def counted(instructions):
    return {"rounds": [{plan.INSTRUCTIONS.key: instructions}]}


def recorded(changes):
    """Without changes, both loads just meet the goals. A row that is changed to None has no result."""
    rows = {
        "first": {"kafka": measured(60), "milena": measured(20)},
        "second": {"kafka": measured(10), "milena": measured(10)},
        "first@1000": {"milena": counted(20)},
        "first@10000": {"milena": counted(300)},
        **changes,
    }
    context = {"date": "D", "cores": 2, "cpu": "C", "commit": "M"}
    results = Results(None)
    results.rows = {name: {"context": context, "brokers": brokers} for name, brokers in rows.items() if brokers}
    return results


class GoalsTest(unittest.TestCase):
    def test_the_limits_themselves_meet_the_goals(self):
        self.assertEqual(goals.misses(GOALS, [FIRST, SECOND], recorded({})), [])

    def test_each_miss_has_its_reason(self):
        failed = {"rounds": [], "error": "lost"}
        for row, brokers, reason in (
            ("first", {"kafka": measured(100), "milena": measured(101)}, "it costs 1.01 times Apache Kafka's CPU time"),
            ("first", {"kafka": measured(60, stable=False), "milena": measured(20)}, "Apache Kafka was not warm"),
            ("first", {"kafka": measured(60), "milena": failed}, "the comparison failed"),
            ("first", None, "it was not compared"),
            ("first@10000", {"milena": counted(302)}, "10 times the size takes 15.1 times as many instructions"),
            ("first@10000", {"milena": failed}, "its growth was not measured"),
            ("first@10000", {"milena": measured(200)}, "its growth was not measured"),
            ("first@1000", None, "its growth was not measured"),
        ):
            self.assertEqual(goals.misses(GOALS, [FIRST, SECOND], recorded({row: brokers})), [f"first: {reason}"])

    def test_the_table_has_each_ratio_and_the_worst(self):
        text = goals.markdown(GOALS, [FIRST, SECOND], recorded({}))
        self.assertIn("| 1,000 records (`first`) | 60.0 µs | 20.0 µs | 3.0× | 15× from 1,000 to 10,000 |", text)
        self.assertIn("**The worst ratio is 1.0×** (`second`). It is at least 2× for 1 of the 2 loads", text)
        text = goals.markdown(GOALS, [FIRST], recorded({"first@10000": {"milena": counted(302)}}))
        self.assertIn("| 15× from 1,000 to 10,000 (above 15×) |", text)

    def test_only_a_measured_growth_above_the_limit_is_steep(self):
        for larger, steep in (({"milena": counted(300)}, []), ({"milena": counted(302)}, [FIRST]), (None, [])):
            self.assertEqual(goals.Growth().steep_loads([FIRST, SECOND], recorded({"first@10000": larger})), steep)


class PlanTest(unittest.TestCase):
    def test_the_harness_and_the_generator_agree(self):
        catalog = loads.catalog()
        names = {load.name for load in catalog}
        self.assertEqual(len(names), len(catalog))
        self.assertLessEqual(set(loads.COMPARED_WHEN_LARGE), names)
        self.assertEqual({load.scene for load in catalog}, set(scenes.SETUPS))

    def test_the_default_loads_share_two_jvms(self):
        rows = plan.comparison_rows(loads.select(loads.catalog(), []))
        self.assertEqual(len(rows), 20)
        self.assertEqual(len(list(itertools.groupby(row.setup for row in rows))), 2)

    def test_a_small_size_never_follows_a_larger_one(self):
        rows = plan.growth_rows([FIRST, SECOND, Load("logs", "third", "N", 200)])
        self.assertEqual([row.name for row in rows], ["third@200", "first@1000", "third@2000", "first@10000"])

    def test_every_pattern_must_match(self):
        self.assertEqual(loads.select([FIRST, SECOND], ["s*", "second"]), [SECOND])
        self.assertRaises(BenchError, loads.select, [FIRST, SECOND], ["first", "third"])

    def test_the_exporter_caches_every_rule(self):
        rules = exporter.cached_rules()
        self.assertEqual(rules.count("cache: true"), rules.count("pattern:"))
