import dataclasses
import itertools
import math
import socket
import subprocess
import sys
import tempfile
import unittest
from functools import partial
from pathlib import Path
from unittest import mock
from xml.etree import ElementTree

from .. import (
    BenchError,
    chart,
    counters,
    manual,
    processes,
    published,
    report,
    rounds,
    tools,
)
from ..cluster import Broker
from ..results import Comparison, Results, Summary, number
from ..row import CPU_PER_GB, THROUGHPUT, Fairness, Metric, Row, Session
from ..row_run import RowRun
from ..rows import SUITES, catalog, distant_coordinators, sick, slow_syncs
from ..runner import Runner


def warm_up(values, jit_share=0.0, seconds_max=100, available_s=math.inf, metric=CPU_PER_GB):
    """Each round takes one second."""
    values, now = iter(values), [0]

    def run_round():
        now[0] += 1
        return {metric.key: next(values), "jit_share": jit_share}

    warm = rounds.warm_up_jvm(run_round, metric, rounds.Limits(seconds_max, available_s, 5), lambda: now[0])
    return warm.rounds, warm.is_stable


class Script:
    """A row without nodes. Each round takes a second on its clock, and its cost is its broker's number of rounds."""

    def __init__(self, jit_shares=(), **fields):
        self.jit_shares = itertools.chain(jit_shares, itertools.repeat(0))
        self.events = []
        self.now = 0
        self.sessions = {name: Session(mock.MagicMock(broker=Broker(name)), 1) for name in ("kafka", "milena")}
        self.row = Row("r", "s", "t", (CPU_PER_GB,), self.round, floor=lambda _: {"write": self.now}, **fields)

    def step(self, session, event):
        self.now += 1
        self.events.append(f"{session.cluster.broker.name} {event}")

    def round(self, session):
        self.step(session, "round")
        cost = self.events.count(self.events[-1])
        jit_share = next(self.jit_shares) if session.cluster.broker.is_kafka else 0
        return {"cpu": cost, "cpu_per_gb": cost, "jit_share": jit_share}

    def measure(self, warm_up_max_s=100, **fields):
        run = RowRun(dataclasses.replace(self.row, **fields), self.sessions, 3, warm_up_max_s)
        with mock.patch("time.monotonic", lambda: self.now), mock.patch("time.sleep"):
            run.measure()
        return run


def measured(*costs, stable=True):
    return {"rounds": [{"cpu_per_gb": cost, "MBps": 100 / cost} for cost in costs], "warm_up": {"stable": stable}}


def paced(cost, busy_share=0.5, stable=True):
    figures = dict.fromkeys(("cpu_per_million", "e2e_p50", "e2e_p99", "ack_p50", "ack_p99"), cost)
    return {"rounds": [{**figures, "busy_share": busy_share}] * 5, "warm_up": {"stable": stable}}


def recorded(**brokers_by_row):
    """Returns the rows and their results. In a row's name, `_` stands for `-`."""
    results = Results(None)
    for name, brokers in brokers_by_row.items():
        context = {"date": "D", "cores": 2, "cpu": "C", "commit": "M", "kafka": "K", "java": "J"}
        results.rows[name.replace("_", "-")] = {"context": context, "brokers": brokers}
    return [row for row in catalog() if row.name in results.rows], results


class WarmUpTest(unittest.TestCase):
    def test_it_ends_when_the_figure_no_longer_improves(self):
        costs = [16, 12, 9, 7, 6, 5, 5, 5, 5, 5, 1]
        self.assertEqual(warm_up(costs), (10, True))
        self.assertEqual(warm_up([100 / cost for cost in costs], metric=THROUGHPUT), (10, True))

    def test_noise_does_not_prevent_its_end(self):
        self.assertEqual(warm_up(itertools.cycle([7, 5])), (7, True))

    def test_a_busy_compiler_is_not_stable(self):
        self.assertEqual(warm_up(itertools.repeat(5), jit_share=0.3, seconds_max=8), (8, False))

    def test_intense_rounds_run_only_while_the_compiler_is_busy(self):
        shares, events = iter([0.4, 0.2, 0.04, 0.04, 0.2, 0.04]), []

        def run_round():
            events.append(next(shares))
            return {"cpu_per_gb": 5, "jit_share": events[-1]}

        limits = rounds.Limits(100, math.inf, 5)
        warm = rounds.warm_up_jvm(run_round, CPU_PER_GB, limits, lambda: 0, lambda: events.append("intense"))
        self.assertEqual(events, [0.4, "intense", 0.2, "intense", 0.04, "intense", 0.04, 0.2, 0.04])
        self.assertEqual((warm.rounds, warm.is_stable), (6, True))

    def test_it_leaves_time_for_the_counted_rounds(self):
        self.assertEqual(warm_up(itertools.repeat(5), jit_share=0.3, available_s=12), (7, False))
        self.assertEqual(warm_up([1], available_s=0), (1, False))


class RowRunTest(unittest.TestCase):
    def test_counted_rounds_are_replaced_while_the_jvm_compiles(self):
        measured = Script([0] * 6 + [0.2, 0.2, 0.2, 0, 0]).measure().measured
        self.assertEqual([figures["jit_share"] for figures in measured["kafka"]["rounds"]], [0.2, 0, 0])
        self.assertTrue(measured["kafka"]["warm_up"]["stable"])
        # Milena had three rounds of warm-up, and two were replaced.
        self.assertEqual([figures["cpu_per_gb"] for figures in measured["milena"]["rounds"]], [6, 7, 8])
        self.assertEqual(len(measured["milena"]["floors"]), 3)

    def test_a_jvm_that_compiles_in_the_counted_rounds_is_not_warm(self):
        measured = Script([0] * 6 + [0.2] * 100).measure().measured
        self.assertFalse(measured["kafka"]["warm_up"]["stable"])
        self.assertEqual(len(measured["kafka"]["rounds"]), 3)

    def test_rows_with_one_fixture_have_one_intense_period(self):
        script = Script(warm_up=False, intense_s=9)
        for _ in range(2):
            script.measure(intense_round=lambda session: script.step(session, "intense"))
        self.assertEqual(script.events.count("milena intense"), 1)
        self.assertEqual(script.events.count("kafka intense"), 5)

    def test_a_row_without_apache_kafka_finishes_only_what_was_prepared(self):
        for is_prepared in (False, True):
            script = Script()
            script.sessions["kafka"].is_prepared = is_prepared
            run = script.measure(measures_kafka=False, finish=partial(script.step, event="finish"))
            run.clean_up()
            self.assertEqual(list(run.measured), ["milena"])
            self.assertEqual([it for it in script.events if "kafka" in it], ["kafka finish"] * is_prepared)


class ResultsTest(unittest.TestCase):
    def test_ties_and_losses_are_named(self):
        def compare(kafka, milena, metric):
            return str(Comparison.of(Summary.of(kafka, metric), Summary.of(milena, metric), metric))

        for metric in (CPU_PER_GB, THROUGHPUT):
            self.assertEqual(compare(measured(5, 6, 9), measured(2, 2, 3), metric), "3.0×")
            self.assertEqual(compare(measured(1, 1, 1), measured(2, 2, 3), metric), "0.50× (worse)")
            self.assertEqual(compare(measured(2, 4, 5), measured(2, 2, 3), metric), "2.0× (tie)")
            self.assertEqual(compare(measured(102), measured(100), metric), "1.0× (tie)")
            self.assertEqual(compare({**measured(5), "error": "lost"}, measured(2), metric), "None")

    def test_an_explanatory_figure_is_neither_a_win_nor_a_loss(self):
        metric = Metric("MBps", "the disk's rate", "", is_compared=False)
        self.assertIsNone(Comparison.of(Summary.of(measured(5), metric), Summary.of(measured(2), metric), metric))

    def test_numbers_have_three_digits(self):
        values = [0, 0.012345, 9.996, 1234567]
        self.assertEqual([number(value) for value in values], ["0", "0.0123", "10.0", "1,230,000"])

    def test_a_later_run_keeps_earlier_rows_and_other_files(self):
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory, "results.json")
            for name in ("first", "second"):
                results = Results(path)
                results.rows[name] = {}
                results.save()
            self.assertEqual(list(Results(path).rows), ["first", "second"])
            path.write_text("[]")
            self.assertRaises(BenchError, Results, path)

    def test_the_source_hash_follows_the_contents(self):
        with tempfile.TemporaryDirectory() as directory:
            hashes = []
            for text in ("a", "b", "a"):
                Path(directory, "main.go").write_text(text)
                hashes.append(tools.source_hash(Path(directory)))
            self.assertNotEqual(hashes[0], hashes[1])
            self.assertEqual(hashes[0], hashes[2])


class CountersTest(unittest.TestCase):
    def test_new_counters_start_at_zero(self):
        self.assertEqual(counters.increase({"kept": 5, "exited": 9}, {"kept": 7, "new": 10}), 12)

    def test_only_the_segments_that_the_nodes_sent_are_fetches(self):
        sockets = (
            '0 0  127.0.0.1:1  127.0.0.1:9 users:(("java",pid=11,fd=4)) cubic segs_out:90 data_segs_out:40 rtt:1\n'
            '0 0  127.0.0.1:2  127.0.0.1:9 users:(("java",pid=11,fd=5)) cubic segs_out:2\n'
            '0 0  127.0.0.1:3  127.0.0.1:9 users:(("load",pid=12,fd=4)) cubic segs_out:80 data_segs_out:70\n'
        )
        self.assertEqual(counters.sent_segments(sockets, [11]), {"127.0.0.1:1 127.0.0.1:9": 40})


class SilenceTest(unittest.TestCase):
    def test_a_silent_process_neither_accepts_nor_refuses_connections(self):
        code = "import socket; s = socket.create_server(('127.0.0.1', 0)); print(s.getsockname()[1]); input()"
        pipe = subprocess.PIPE
        with subprocess.Popen([sys.executable, "-uc", code], stdin=pipe, stdout=pipe) as server:
            try:
                address = ("127.0.0.1", int(server.stdout.readline()))
                socket.create_connection(address, 60).close()
                try:
                    processes.silence(server)
                except (BenchError, PermissionError) as error:
                    self.skipTest(f"this environment does not permit it: {error}")
                self.assertRaises(TimeoutError, socket.create_connection, address, 0.3)
            finally:
                server.kill()


class FairnessTest(unittest.TestCase):
    def test_a_ratio_needs_a_warm_jvm_and_spare_cpu(self):
        unrecorded = paced(900)
        del unrecorded["rounds"][0]["busy_share"]
        for kafka, milena, cells in (
            (paced(900), paced(300), "900 µs | 300 µs | 3.0×"),
            (paced(900), paced(300, stable=False), "900 µs | 300 µs | 3.0×"),
            (paced(900, stable=False), paced(300), "900 µs † | 300 µs | –"),
            (paced(900, busy_share=0.9), paced(300), "900 µs ‡ | 300 µs | –"),
            (paced(900), paced(300, busy_share=0.9), "900 µs ‡ | 300 µs | –"),
            (unrecorded, paced(300), "900 µs | 300 µs | –"),
        ):
            brokers = {"kafka": kafka, "milena": milena}
            rows, results = recorded(small_100=brokers)
            details = report.details(rows, results).replace(" (900–900)", "").replace(" (300–300)", "")
            self.assertIn(f"CPU per record | {cells} |", details)
            self.assertEqual(published.objection(rows[0], brokers) is None, cells.endswith("×"))

    def test_without_a_warm_up_only_startup_and_memory_have_a_ratio(self):
        keys = ("ready_s", "cpu_per_gb", "rss_mb")
        brokers = {name: {"rounds": [dict.fromkeys(keys, cost)]} for name, cost in (("kafka", 6), ("milena", 2))}
        text = report.details(*recorded(cold_start=brokers))
        self.assertIn("ready (1 round) | 6.00 s | 2.00 s | 3.0× |", text)
        self.assertIn("first 100 MB (1 round) | 6.00 s † | 2.00 s | – |", text)
        self.assertIn("after 100 MB (1 round) | 6.00 MiB | 2.00 MiB | 3.0× |", text)

    def test_no_cluster_is_compared_regardless_of_its_load(self):
        for row in catalog():
            if row.setup.nodes == 3 and not row.name.startswith(("failover-", "memory-budget")):
                self.assertNotEqual(row.fairness, Fairness.ALWAYS, row.name)

    def test_each_row_has_its_build_and_its_date(self):
        brokers = {"kafka": paced(900), "milena": paced(300)}
        rows, results = recorded(small_1000=brokers, small_200=brokers, small_secure=brokers)
        results.rows["small-200"]["context"].update(date="E", commit="N", profile="release")
        text = report.details(rows, results)
        self.assertIn("- `small-200`: E on 2 cores (C), Milena N (`release` profile), Apache Kafka K, Java J.", text)
        self.assertIn("- All other rows: D on 2 cores (C), Milena M, Apache Kafka K, Java J.", text)

    def test_an_earlier_build_has_its_own_table(self):
        rows, results = recorded(small_1000={"kafka": paced(900), "before": paced(600), "milena": paced(300)})
        results.rows["small-1000"]["context"]["before"] = {"commit": "B", "profile": "release"}
        kafka, before = report.details(rows, results).split("## Against Milena B (`release` profile)")
        self.assertIn("| 900 µs (900–900) | 300 µs (300–300) | 3.0× |", kafka)
        self.assertIn("| 600 µs (600–600) | 300 µs (300–300) | 2.0× |", before)


class ReportTest(unittest.TestCase):
    def test_a_table_shows_ranges_and_caveats(self):
        results = Results(None)
        context = {"date": "D", "cores": 2, "cpu": "C", "commit": "M", "kafka": "K", "java": "J"}
        brokers = {"kafka": measured(5, 6, 9, stable=False), "milena": measured(2, 2, 3)}
        results.rows["produce-1k"] = {"context": context, "brokers": brokers}
        text = report.details([row for row in catalog() if row.name == "produce-1k"], results)
        self.assertIn("(3 rounds) | 6.00 s (5.00–9.00) † | 2.00 s (2.00–3.00) | – |", text)
        self.assertIn(report.NOTES[report.UNSTABLE], text)

    def test_both_brokers_are_compared_with_the_floor(self):
        steps = dict.fromkeys(report.FLOOR_STEPS, 0)
        floors = [{**steps, "receive": receive, "write": 1} for receive in (0.4, 0.5, 9)]
        brokers = {"kafka": measured(6), "milena": {**measured(3), "floors": floors}}
        results = Results(None)
        results.rows["produce-1k"] = {"brokers": brokers}
        rows = [row for row in catalog() if row.name == "produce-1k"]
        self.assertIn("| 0.500 | – | – | – | 1.000 | – | – | 1.500 | 4.0× | 2.0× |", report.floors(rows, results)[-1])
        brokers["milena"]["error"] = "lost"
        self.assertEqual(report.floors(rows, results), [])

    def test_a_row_can_be_without_apache_kafka(self):
        results = Results(None)
        context = {"date": "D", "cores": 2, "cpu": "C", "commit": "M"}
        results.rows["tiered-s3"] = {"context": context, "brokers": {"milena": measured(2, 2, 2, 2, 2)}}
        text = report.details([row for row in catalog() if row.name == "tiered-s3"], results)
        self.assertIn("throughput | – | 50.0 MB/s (50.0–50.0) | – |", text)
        self.assertIn("Milena M.", text)

    def test_a_delayed_rate_is_a_share_of_the_same_build(self):
        results = Results(None)
        for name, cost in (("tiered-s3", 1), ("tiered-s3-50ms", 4)):
            context = {"date": "D", "cores": 2, "cpu": "C", "commit": "M"}
            results.rows[name] = {"context": context, "brokers": {"milena": measured(cost)}}
        rows = [row for row in catalog() if row.name in results.rows]
        text = report.details(rows, results)
        self.assertIn("as a share of `tiered-s3` | – | 25 % | – |", text)
        # These results are older than this metric.
        self.assertNotIn("downloaded", text)
        results.rows["tiered-s3"]["context"]["commit"] = "other"
        self.assertNotIn("as a share", report.details(rows, results))
        del results.rows["tiered-s3"]
        self.assertNotIn("as a share", report.details(rows[1:], results))

    def test_the_floor_of_three_nodes_includes_the_sends(self):
        results = Results(None)
        milena = {**measured(3), "floors": [{"receive": 0.5, "write": 1, "send": 0.5}]}
        results.rows["replicated"] = {"brokers": {"kafka": measured(8), "milena": milena}}
        rows = [row for row in catalog() if row.name == "replicated"]
        self.assertIn("| 1.000 | 0.500 | – | 2.000 | – | 1.5× |", report.floors(rows, results)[-1])

    def test_the_chart_has_a_bar_for_each_ratio(self):
        drawn = chart.svg([("a < b", Comparison(0.2, "worse")), ("c", Comparison(200, "better"))])
        _, loss, gain = ElementTree.fromstring(drawn).findall("{*}rect")
        self.assertAlmostEqual(float(loss.get("x")) + float(loss.get("width")), float(gain.get("x")), delta=0.2)

    def test_a_report_is_written_beside_its_results(self):
        rows, results = recorded(produce_1k={"kafka": measured(6)}, replicated={"milena": measured(3)})
        with tempfile.TemporaryDirectory() as directory:
            results.path = Path(directory, "mine.json")
            report.write(rows, results)
            self.assertIn("| 6.00 s | – | – |", Path(directory, "mine.md").read_text())

    def test_the_catalog_is_consistent(self):
        names = [row.name for row in catalog()]
        self.assertEqual(len(names), len(set(names)))
        for suite in SUITES.values():
            self.assertLessEqual(set(suite.rows), set(names))
        for row in catalog():
            self.assertIn(row.baseline, ["", *names])


class PublishedTest(unittest.TestCase):
    def test_each_entry_has_lines_or_a_floor(self):
        rows = {row.name: row for row in catalog()}
        for entry in published.ENTRIES:
            row = rows[entry.row]
            self.assertEqual(len(published.metrics(row, entry.metrics)), len(entry.metrics), row.name)
            self.assertLessEqual(set(entry.summary), set(entry.metrics), row.name)
            self.assertTrue(row.fairness != Fairness.NEVER if entry.metrics else row.floor, row.name)

    def test_each_cluster_starts_once(self):
        rows = {row.name: row for row in catalog()}
        setups = [setup for setup, _ in itertools.groupby(rows[entry.row].setup for entry in published.ENTRIES)]
        self.assertEqual(len(setups), len(set(setups)))

    def test_the_titles_name_the_real_loads(self):
        for entry in published.ENTRIES:
            if entry.row.startswith("sick-"):
                self.assertIn(f"for {sick.FAULT_S} s", entry.title)
        for name, (ms, count) in itertools.product(("transactions", "acks"), distant_coordinators.FEW_CLIENTS.items()):
            self.assertIn(f"{ms} ms between brokers, {count} ", published.BY_ROW[f"remote-{name}-{ms}ms"].title)

    def test_every_routine_event_is_published(self):
        self.assertEqual(published.ROUTINE_EVENTS, tuple(slow_syncs.EVENTS))
        self.assertIn(f" {slow_syncs.SYNC_DELAY_MS} ms", published.BY_ROW["slow-syncs"].title)

    def test_the_readme_has_six_figures(self):
        self.assertEqual(sum(len(entry.summary) for entry in published.ENTRIES), 6)

    def test_the_readme_shows_every_loss(self):
        for cost, is_shown in ((3, False), (9, True)):
            text = manual.summary(*recorded(consume_tls={"kafka": measured(6), "milena": measured(cost)}))
            self.assertEqual("(worse)" in text, is_shown)
            self.assertEqual("TLS" in text, is_shown)

    def test_a_row_without_lines_shows_only_its_floor(self):
        text = manual.details(*recorded(replicated={"milena": {**measured(3), "floors": [{"write": 1.5}]}}))
        self.assertEqual(text.count("16 KiB batches"), 1)
        self.assertIn("CPU per GB | 3.00 s | 1.50 s | 2.0× |", text)

    def test_unfair_ratios_are_refused(self):
        for brokers_by_row in (
            {"consume_1k": {"kafka": measured(6, stable=False), "milena": measured(3)}},
            {"consume_1k": {"kafka": measured(6), "milena": {"rounds": [], "error": "lost"}}},
            {"sick_disk_slow": {"kafka": {"rounds": [{"bad_s": 20}]}, "milena": {"rounds": [{"bad_s": 0}]}}},
        ):
            self.assertRaisesRegex(BenchError, "may not be published", manual.measured_rows, *recorded(**brokers_by_row))

    def test_an_unfair_result_does_not_replace_a_published_one(self):
        (row,), _ = recorded(consume_1k={})
        fair, cold = ({"brokers": {"kafka": measured(6, stable=it), "milena": measured(3)}} for it in (True, False))
        with tempfile.TemporaryDirectory() as directory:
            paths = {"PUBLISHED": Path(directory, "published.json"), "UNPUBLISHED": Path(directory, "new/other.json")}
            runner = mock.Mock(results=Results(paths["PUBLISHED"]))
            with mock.patch.multiple("harness.runner", **paths), mock.patch("builtins.print"):
                self.assertEqual([Runner._store(runner, row, result) for result in (fair, cold)], [True, False])
            self.assertEqual([Results(path).rows[row.name] for path in paths.values()], [fair, cold])

    def test_a_resumed_run_omits_only_complete_rows_of_its_build(self):
        _, results = recorded(complete={"milena": measured(3)}, failed={"milena": {"rounds": [], "error": "lost"}})
        self.assertEqual([results.has(it, {"commit": "M"}) for it in ("complete", "failed", "new")], [True, False, False])
        self.assertFalse(results.has("complete", {"commit": "N"}))
        self.assertFalse(results.has("complete", {"commit": "M", "profile": "dist"}))
