"""Runs client libraries' own tests. After the downloads, it continues in a network that has only loopback."""

import argparse
import re
import shutil
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

import librdkafka_suites
import verdicts
from franz_go import FranzGo
from kafka_go import KafkaGo
from launcher import (
    KAFKA_RELEASE,
    Cluster,
    LaunchError,
    Server,
    apache_kafka,
    machines,
    milena,
)
from launcher.programs import SMALL_JVM
from sarama import Sarama
from suite import Result, Suite, Variables

SUITES = {suite.name: suite for suite in (*librdkafka_suites.SUITES, FranzGo(), Sarama(), KafkaGo())}
# With this exit status, `cargo xtask interop` runs the part again.
SETUP_FAILED = 75
UNEXPECTED = "UNEXPECTED"
LOG_LINES_SHOWN = 25


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("selection", nargs="*", metavar="SUITE[:REGEX,…]", help=f"by default, {', '.join(SUITES)}")
    parser.add_argument("--kafka", action="store_true", help="test Apache Kafka instead, as a control")
    parser.add_argument("--alone", action="store_true", help="run one test at a time")
    return parser.parse_args()


def select(selector: str) -> tuple[Suite, list[str]]:
    name, _, listed = selector.partition(":")
    if name not in SUITES:
        sys.exit(f"there is no suite {name!r}; the suites are {', '.join(SUITES)}")
    suite = SUITES[name]
    suite.fetch()
    tests = suite.tests()
    if unknown := verdicts.load(name, is_milena=True).keys() - tests:
        sys.exit(f"{name} lacks tests that have a verdict: {', '.join(sorted(unknown))}")

    patterns = listed.split(",")
    for pattern in patterns:
        if not any(re.search(pattern, test) for test in tests):
            sys.exit(f"no test of {name} matches {pattern!r}")
    return suite, [test for test in tests if re.search("|".join(patterns), test)]


def results(suite: Suite, tests: list[str], variables: Variables, logs: Path, jobs: int) -> Iterator[Result]:
    batches = suite.batches([test for test in tests if test not in suite.exclusive_tests])
    pool = ThreadPoolExecutor(jobs)
    try:
        for done in as_completed([pool.submit(suite.run, batch, variables, logs) for batch in batches]):
            yield from done.result()
    finally:
        # After an interruption, no further test starts.
        pool.shutdown(wait=False, cancel_futures=True)
    for test in suite.exclusive_tests:
        if test in tests:
            yield from suite.run([test], variables, logs)


def run_tests(suite: Suite, tests: list[str], cluster: Cluster, jobs: int) -> Counter[str]:
    """Prints the outcome of each test, and returns how often each occurred."""
    expected = verdicts.load(suite.name, cluster.server.is_milena)
    counts: Counter[str] = Counter()
    with suite.serve(cluster) as variables:
        for result in results(suite, tests, variables, cluster.folder, jobs):
            verdict = expected.get(result.test)
            if problem := verdicts.problem(result, verdict):
                counts[UNEXPECTED] += 1
                print(f"{suite.name}:{result.test} {UNEXPECTED}: {problem}. {result.log} ends with:")
                for line in result.log.read_text(errors="replace").splitlines()[-LOG_LINES_SHOWN:]:
                    print(f"    {line[:300]}")
            else:
                outcome = verdict.kind if verdict else "passed"
                counts[outcome] += 1
                print(f"{suite.name}:{result.test} {outcome}")
    return counts


def run_suite(suite: Suite, tests: list[str], server: Server, jobs: int) -> Counter[str]:
    """The logs are kept only after an unexpected result."""
    folder = Path(tempfile.mkdtemp(prefix=f"client-tests-{suite.name}-"))
    with Cluster(folder, server=server) as cluster:
        counts = run_tests(suite, tests, cluster, jobs)
        cluster.require_alive()
    for node in cluster.nodes.values():
        if "panicked at" in node.log.read_text(errors="replace"):
            sys.exit(f"{node.log} has a panic")
        node.wipe()
    if not counts[UNEXPECTED]:
        shutil.rmtree(folder)
    return counts


def main() -> int:
    arguments = parse_arguments()
    try:
        server = apache_kafka(KAFKA_RELEASE, (*SMALL_JVM, "-Xmx768m")) if arguments.kafka else milena()
        selection = [select(selector) for selector in arguments.selection or SUITES]
        if not machines.is_isolated():
            for suite, tests in selection:
                suite.build(tests)
    except LaunchError as error:
        print(error)
        return SETUP_FAILED
    machines.isolate()

    summaries = []
    has_failed = False
    for suite, tests in selection:
        counts = run_suite(suite, tests, server, 1 if arguments.alone else suite.jobs)
        outcomes = "; ".join(f"{outcome}: {count}" for outcome, count in counts.most_common())
        summaries.append(f"{suite.name} has run {len(tests)} tests; {outcomes}")
        has_failed |= counts[UNEXPECTED] > 0
    print("\n".join(summaries))
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
