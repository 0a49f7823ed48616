"""Warms up a broker, and decides when a JVM is warm.

The rounds of a warm broker can differ by over 20 % on a virtual machine, so their spread is no criterion. A JVM is warm
if its compilers are nearly idle and its figure no longer improves. Noise can only delay that by a few rounds.
"""

import statistics
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from .row import Figures, Metric

# The median of this many rounds is compared with that of as many rounds before them.
WINDOW_ROUNDS = 3
IMPROVEMENT_MAX = 1.10
# The compiler threads' share of the JVMs' CPU time.
JIT_SHARE_MAX = 0.05
# Above this share, the warm-up is far from its end, so an intense round loses nothing.
INTENSE_JIT_SHARE_MIN = 2 * JIT_SHARE_MAX


@dataclass(frozen=True)
class WarmUp:
    rounds: int
    is_stable: bool
    last_round_s: float


@dataclass(frozen=True)
class Limits:
    """The times at which a warm-up must end, on its clock."""

    warm_up_end: float
    # The counted rounds must be complete by then as well.
    row_end: float
    counted_rounds: int

    def permit_round(self, now: float, round_s: float) -> bool:
        return now + round_s <= min(self.warm_up_end, self.row_end - self.counted_rounds * round_s)


def jit_share(rounds: Sequence[Figures]) -> float:
    """It is the median, because a single late compilation can take a fifth of a round's CPU time."""
    return statistics.median(figures["jit_share"] for figures in rounds)


def is_stable(rounds: Sequence[Figures], metric: Metric) -> bool:
    if len(rounds) < 2 * WINDOW_ROUNDS or jit_share(rounds[-WINDOW_ROUNDS:]) > JIT_SHARE_MAX:
        return False
    values = [figures[metric.key] for figures in rounds[-2 * WINDOW_ROUNDS :]]
    earlier = statistics.median(values[:WINDOW_ROUNDS])
    later = statistics.median(values[WINDOW_ROUNDS:])
    return later <= earlier * IMPROVEMENT_MAX if metric.higher_is_better else earlier <= later * IMPROVEMENT_MAX


def warm_up_jvm(
    run_round: Callable[[], Figures],
    metric: Metric,
    limits: Limits,
    clock: Callable[[], float],
    run_intense_round: Callable[[], object] | None = None,
) -> WarmUp:
    """Runs one round, and more until they are stable.

    A JVM compiles a method after a number of calls, so intense rounds shorten its warm-up. They never count as stable.
    """
    rounds: list[Figures] = []
    while True:
        before = clock()
        rounds.append(run_round())
        took = clock() - before
        if is_stable(rounds, metric) or not limits.permit_round(clock(), took):
            return WarmUp(len(rounds), is_stable(rounds, metric), took)
        if run_intense_round and jit_share(rounds[-WINDOW_ROUNDS:]) > INTENSE_JIT_SHARE_MIN:
            run_intense_round()


def warm_up_native(run_round: Callable[[], Figures], limits: Limits, clock: Callable[[], float]) -> WarmUp:
    """Milena has no compiler, so a few rounds suffice to fill its caches and buffers."""
    for count in range(1, WINDOW_ROUNDS + 1):
        before = clock()
        run_round()
        took = clock() - before
        if not limits.permit_round(clock(), took):
            break
    return WarmUp(count, True, took)
