"""Judges a figure of Milena against Apache Kafka's from the same run."""

from collections.abc import Callable
from dataclasses import dataclass

Figures = dict[str, float]
# Rates and times that differ by less are a tie, as in the other benchmarks.
TIE = 0.95
# The known shortfalls, by scene and figure, with the lowest ratio to Apache Kafka that is expected. A lower one fails.
EXPECTED_RATIOS = {
    # This varies between runs, because the consumers compete with the measured load.
    ("rebuild-busy", "rate"): 0.85,
    # Replicas that leave the ISR move to the second fetcher, which transfers some bytes again.
    ("flood-acks-1", "recovery"): 0.9,
}
# The known shortfalls that have no ratio, because Apache Kafka's figure can be zero. They are reported, and never fail.
EXPECTED_WITHOUT_LIMIT = {
    # The unreplicated records exceed two replica fetches, so followers do not catch up until the flood ends. With
    # either server, up to two of them leave an ISR, depending on the run.
    ("flood-100", "removed"),
}


@dataclass(frozen=True)
class Goal:
    figure: str
    title: str
    # Takes Milena's value and Apache Kafka's.
    is_met: Callable[[float, float], bool]
    is_higher_better: bool = False

    def ratio(self, milena: float, kafka: float) -> float | None:
        """Above 1, Milena is better. There is no ratio if a value is zero."""
        if not milena or not kafka:
            return None
        return milena / kafka if self.is_higher_better else kafka / milena

    def is_expected_shortfall(self, scene: str, milena: float, kafka: float) -> bool:
        if (scene, self.figure) in EXPECTED_WITHOUT_LIMIT:
            return True
        lowest = EXPECTED_RATIOS.get((scene, self.figure))
        ratio = self.ratio(milena, kafka)
        return lowest is not None and ratio is not None and ratio >= lowest


THROUGHPUT = Goal("rate", "MB/s", lambda milena, kafka: milena >= TIE * kafka, is_higher_better=True)
READS = Goal("reads", "reads for each MB", lambda milena, kafka: TIE * milena <= kafka)
