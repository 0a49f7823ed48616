"""Judges a figure of Milena against Apache Kafka's from the same run."""

from collections.abc import Callable
from dataclasses import dataclass

Figures = dict[str, float]
# Rates and times that differ by less are a tie, as in the other benchmarks.
TIE = 0.95


@dataclass(frozen=True)
class Goal:
    figure: str
    title: str
    # Takes Milena's value and Apache Kafka's.
    is_met: Callable[[float, float], bool]
    is_higher_better: bool = False

    def ratio(self, milena: float, kafka: float) -> str:
        """Above 1, Milena is better."""
        if not milena or not kafka:
            return ""
        return f"{milena / kafka if self.is_higher_better else kafka / milena:.3g}×"


THROUGHPUT = Goal("rate", "MB/s", lambda milena, kafka: milena >= TIE * kafka, is_higher_better=True)
READS = Goal("reads", "reads for each MB", lambda milena, kafka: TIE * milena <= kafka)
