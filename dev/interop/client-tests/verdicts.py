"""Compares results with `verdicts.toml`, which explains each test that does not pass."""

import tomllib
from dataclasses import dataclass, field
from pathlib import Path

from suite import Result, Status

DIFFERENCE = "listed difference"
KINDS = ("does not apply", "also fails on Apache Kafka", DIFFERENCE)


@dataclass(frozen=True)
class Verdict:
    """The file describes the fields."""

    suites: list[str]
    tests: list[str]
    kind: str
    reason: str
    output: str
    subtests: list[str] = field(default_factory=list)
    is_intermittent: bool = False


def load(suite: str, is_milena: bool) -> dict[str, Verdict]:
    """The verdicts by test. A difference explains no failure on Apache Kafka."""
    verdicts: dict[str, Verdict] = {}
    for entry in tomllib.loads(Path(__file__).with_suffix(".toml").read_text())["verdict"]:
        verdict = Verdict(**entry)
        if verdict.kind not in KINDS:
            raise ValueError(f"the kind of a verdict must be one of {KINDS}, not {verdict.kind!r}")
        if suite in verdict.suites and (is_milena or verdict.kind != DIFFERENCE):
            verdicts |= dict.fromkeys(verdict.tests, verdict)
    return verdicts


def problem(result: Result, verdict: Verdict | None) -> str | None:
    """The reason why this result fails the run, if it does."""
    if result.status is Status.NOT_RUN:
        return "did not run"
    if result.status is Status.PASSED:
        return f"passed, but has the verdict '{verdict.kind}'" if verdict and not verdict.is_intermittent else None
    if verdict is None:
        return f"{result.status.value} without a verdict"
    if verdict.output not in result.log.read_text(errors="replace"):
        return f"{result.status.value} without the expected output {verdict.output!r}"
    if unexplained := result.failed_subtests.difference(verdict.subtests):
        return f"failed in subtests without a verdict: {', '.join(sorted(unexplained))}"
    return None
