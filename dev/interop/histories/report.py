#!/usr/bin/env python3
"""Judges recorded runs: report.py DIRECTORY…"""

import json
import sys
from collections import Counter, defaultdict
from collections.abc import Iterable
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

import group_checks
import process_checks
import record_checks
import replica_checks
from history import ALLOWED, History

CHECKS = (*record_checks.CHECKS, *group_checks.CHECKS, *replica_checks.CHECKS, *process_checks.CHECKS)
EXAMPLES_MAX, EXAMPLE_LENGTH_MAX = 3, 900


def find_anomalies(history: History) -> dict[str, list[str]]:
    found = defaultdict(list)
    for check in CHECKS:
        for kind, details in check(history):
            found[kind].append(details)
    return found


def forbidden(kinds: Iterable[str]) -> list[str]:
    return [kind for kind in kinds if not kind.endswith(ALLOWED)]


def has_crash(folder: Path) -> bool:
    return bool(process_checks.crash_lines(folder))


def _summary(history: History) -> dict[str, object]:
    events = history.of("send", "txn", "commit", "committed", "poll", "acknowledge")
    operations = Counter(f"{it['op']}:{it.get('type', 'ok')}" for it in events if it.get("type") != "invoke")
    return {
        "options": vars(history.options),
        "operations": dict(sorted(operations.items())),
        "faults": Counter(event["name"] for event in history.of("fault")),
        "recovery_s": round(max((event["time"] - event["began"] for event in history.of("recovered")), default=0), 1),
    }


def judge(folder: Path) -> Counter[str]:
    """Prints the verdict, and returns the number of anomalies of each kind."""
    history = History.load(folder)
    found = find_anomalies(history)
    counts = Counter({kind: len(cases) for kind, cases in found.items()})
    for name, value in {**_summary(history), "anomalies": counts}.items():
        print(name, json.dumps(value))
    for kind, cases in found.items():
        for case in cases[:EXAMPLES_MAX]:
            print(f"  {kind}: {case[:EXAMPLE_LENGTH_MAX]}")
    failures = forbidden(found)
    print(f"FAILED: {folder}: {', '.join(failures)}" if failures else f"ok: seed {history.options.seed}", flush=True)
    return counts


if __name__ == "__main__":
    verdicts = [forbidden(judge(Path(argument))) for argument in sys.argv[1:]]
    sys.exit(1 if any(verdicts) else 0 if verdicts else __doc__)
