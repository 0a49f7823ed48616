"""Decides when a broker is warm."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from .row import Figures

STABLE_ROUNDS = 3
STABLE_SPREAD = 0.10
# A JVM that compiles all the time can also have a constant cost, so its compiler threads must be nearly idle too.
JIT_SHARE_MAX = 0.05
# Above this share, a round can hardly be one of three stable ones, so an intense round after it loses nothing.
INTENSE_JIT_SHARE_MIN = 2 * JIT_SHARE_MAX


@dataclass(frozen=True)
class WarmUp:
    rounds: int
    seconds: float
    is_stable: bool
    last_round_s: float


def is_stable(rounds: Sequence[Figures]) -> bool:
    last = rounds[-STABLE_ROUNDS:]
    if len(last) < STABLE_ROUNDS:
        return False
    costs = [figures["cpu"] for figures in last]
    jit_share = sum(figures["jit_share"] for figures in last) / len(last)
    return max(costs) <= min(costs) * (1 + STABLE_SPREAD) and jit_share <= JIT_SHARE_MAX


def warm_up(
    run_round: Callable[[], Figures],
    seconds_max: float,
    available_s: float,
    counted_rounds: int,
    clock: Callable[[], float] = time.monotonic,
    run_intense_round: Callable[[], object] | None = None,
) -> WarmUp:
    """Runs one round, and more until they are stable. The counted rounds must fit into `available_s` as well.

    A JVM compiles a method after a number of calls, so intense rounds shorten its warm-up. They never count as stable.
    """
    begun = clock()
    rounds: list[Figures] = []
    while True:
        before = clock()
        rounds.append(run_round())
        took, spent = clock() - before, clock() - begun
        if is_stable(rounds) or spent + took > min(seconds_max, available_s - counted_rounds * took):
            return WarmUp(len(rounds), spent, is_stable(rounds), took)
        if run_intense_round and rounds[-1]["jit_share"] > INTENSE_JIT_SHARE_MIN:
            run_intense_round()
