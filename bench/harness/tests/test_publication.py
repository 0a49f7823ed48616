import unittest

from .. import BenchError, manual, overload_table, scan_table
from ..publication import Publication
from ..results import Results
from ..rows import catalog

TABLES = ("comparison", "survey", "overload", "scan")
FLOOD = {"rate": 5, "recovery": 100, "duplicates": 0, "removed": 0}


def floods(kafka=FLOOD, missed_goals=(), **changes_by_scene):
    """All scenes are ties, except for the changes to Milena's figures. In a scene's name, `_` stands for `-`."""
    results = Results(None)
    for scene in overload_table.TITLES:
        changes = changes_by_scene.get(scene.replace("-", "_"), {})
        results.store(scene, {}, {"kafka": [kafka], "milena": [FLOOD | changes]}, missed_goals=missed_goals)
    return results


class PublicationTest(unittest.TestCase):
    def assert_refused(self, change, reason):
        for table in TABLES:
            publication = Publication.load()
            rows = getattr(publication, table).rows
            change(rows, max(rows))
            with self.subTest(table), self.assertRaisesRegex(BenchError, reason):
                manual.files(catalog(), publication)

    def test_the_documents_and_the_chart_match_the_results(self):
        for path, text in manual.files(catalog(), Publication.load()).items():
            self.assertEqual(path.read_text(), text, path)

    def test_a_second_commit_is_refused(self):
        self.assert_refused(lambda rows, name: rows[name]["context"].update(commit="other"), "commit=other")

    def test_a_second_binary_of_the_same_commit_is_refused(self):
        self.assert_refused(lambda rows, name: rows[name]["context"].update(binary="other"), "binary=other")

    def test_a_failed_row_is_refused(self):
        self.assert_refused(lambda rows, name: rows[name]["brokers"].update(milena={"error": "lost"}), "has failed")

    def test_a_load_on_a_cold_jvm_is_refused(self):
        publication = Publication.load()
        publication.survey.rows["log-dirs"]["brokers"]["kafka"]["warm_up"]["stable"] = False
        self.assertRegex(publication.objection(), "log-dirs in .* has no ratio")

    def test_another_profile_is_refused(self):
        self.assert_refused(lambda rows, name: rows[name]["context"].update(profile="dist"), "COMMIT,release")

    def test_a_missing_row_is_refused(self):
        self.assert_refused(lambda rows, name: rows.pop(name), "lacks the row")

    def test_only_the_earlier_commit_may_lack_the_newer_results(self):
        publication = Publication.load()
        publication.comparison.rows.pop("slow-syncs", None)
        publication.tools.rows.clear()
        for result in publication.comparison.rows.values():
            result["context"]["commit"] = "later"
        self.assertRegex(publication.objection(), "lacks the row slow-syncs")
        publication.comparison.rows["slow-syncs"] = publication.comparison.rows["cold-start"]
        self.assertRegex(publication.objection(), "survey-tools.json lacks the row")

    def test_a_row_that_no_table_shows_is_refused(self):
        self.assert_refused(lambda rows, name: rows.update(other=rows[name]), "other, which is not published")


class TablesTest(unittest.TestCase):
    def test_a_minor_figure_of_a_scene_is_shown_only_as_a_loss(self):
        text = overload_table.markdown(floods(flood={"rate": 10, "recovery": 50, "duplicates": 1200}))
        self.assertIn("(`flood`): throughput | 5.00 MB/s | 10.0 MB/s | 2.0× |\n| … duplicates | 0 | 1,200 | worse |", text)
        text = overload_table.markdown(floods(flood={"recovery": 125}))
        self.assertIn("| 1.0× (tie) |\n| … time until all is replicated | 100 s | 125 s | 0.80× (worse) |", text)

    def test_lost_records_are_shown_even_if_kafka_loses_more(self):
        results = floods(FLOOD | {"duplicates": -100}, ["duplicates"], flood={"duplicates": -5})
        self.assertIn("| … lost records | 100 | 5 | 20×, misses its goal |", overload_table.markdown(results))

    def test_the_worst_loss_is_the_largest_of_the_most_harmful_kind(self):
        self.assertIsNone(overload_table.worst_loss(floods()))
        slower = {"flood": {"rate": 4}, "flood_java": {"rate": 1}}
        self.assertEqual(overload_table.worst_loss(floods(**slower)).scene, "flood-java")
        results = floods(**slower, flood_commits={"removed": 1, "duplicates": 3}, flood_disks={"removed": 2})
        self.assertEqual(overload_table.worst_loss(results).scene, "flood-disks")

    def test_a_latency_that_the_scan_raises_is_a_loss(self):
        results = Results(None)
        off = {"p50": 1, "p99": 10, "scan_rate": 0}
        for name in scan_table.COSTS | scan_table.PRODUCERS:
            results.store(name, {}, {"off": [off], "on": [off | {"p99": 20, "cpu_per_gb": 2}]})
        self.assertIn("| … p99 | 10.0 ms | 20.0 ms | 0.50× (worse) |", scan_table.markdown(results))
