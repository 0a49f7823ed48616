"""Presents the results of `bench/overload`: the main figures of each scene, and all in which Milena is worse."""

from dataclasses import dataclass

from . import report
from .results import Comparison, Results, number
from .row import Figures, Metric

# From the most to the least harmful, if Milena is worse.
METRICS = (
    Metric("lost", "lost records", ""),
    Metric("removed", "healthy followers that leave an ISR", ""),
    Metric("deposed", "healthy brokers that lose a leadership", ""),
    Metric("starved", "consumers without a record", ""),
    Metric("duplicates", "duplicates", ""),
    Metric("rate", "throughput", "MB/s", higher_is_better=True),
    Metric("recovery", "time until all is replicated", "s"),
    Metric("producer", "longest wait of a quiet producer", "s"),
    Metric("consumer", "longest wait of a quiet consumer", "s"),
    Metric("reads", "reads from the disk", "per MB"),
)
TITLES = {
    "flood": "librdkafka's producers outrun replication",
    "flood-java": "Java's producers outrun replication",
    "flood-idempotent": "Idempotent producers",
    "flood-short-timeouts": "Idempotent producers with timeouts of 5 s",
    "flood-transactions": "Transactions",
    "flood-commits": "A flood with offset commits",
    "flood-mirror": "A mirror outruns replication",
    "flood-acks-1": "Producers with `acks=1`",
    "flood-one-partition": "One producer fills one partition",
    "flood-second-topic": "One producer fills one partition, and writes a little to another",
    "flood-100": "100 producers without idempotence",
    "flood-100-idempotent": "100 idempotent producers with Java's batch size",
    "flood-100-short-timeouts": "100 idempotent producers with timeouts of 5 s",
    "flood-100-one-partition": "100 idempotent producers on one partition",
    "flood-100-one-partition-20k": "100 idempotent producers on one partition, with batches of 20 kB",
    "flood-disks": "Producers outrun all disks",
    "flood-followers": "Producers outrun the followers' disks",
    "flood-one-disk": "Producers outrun one of three disks",
    "cold-reads-1": "One consumer reads from a slow disk",
    "cold-reads": "24 consumers read from a slow disk",
    "cold-reads-96": "96 consumers read from a slow disk",
    "rebuild": "A new replica copies from a slow disk",
    "rebuild-busy": "A new replica copies beside 24 lagging consumers",
}
# The figures that are always shown, if they are not just the rate.
MAIN_FIGURES = {
    "flood-acks-1": ("recovery",),
    "flood-100": ("rate", "duplicates", "removed"),
    "cold-reads": ("rate", "producer"),
}


@dataclass(frozen=True)
class Line:
    scene: str
    metric: Metric
    kafka: float
    milena: float
    misses_goal: bool

    @property
    def ratio(self) -> float:
        """Above 1, Milena is better. Counts can be zero, so the ratio can be zero or infinite."""
        if self.kafka == self.milena:
            return 1
        dividend, divisor = (self.milena, self.kafka) if self.metric.higher_is_better else (self.kafka, self.milena)
        return dividend / divisor if divisor else float("inf")

    @property
    def verdict(self) -> str:
        return Comparison.of_ratio(self.ratio).verdict

    @property
    def is_loss(self) -> bool:
        """Some goals do not depend on Apache Kafka's figure, so even a better result can miss them."""
        return self.verdict == "worse" or self.misses_goal

    def ratio_cell(self) -> str:
        text = str(Comparison.of_ratio(self.ratio)) if self.kafka and self.milena else self.verdict
        return f"{text}, misses its goal" if self.misses_goal and self.verdict != "worse" else text

    def cell(self, value: float) -> str:
        return f"{number(value)} {self.metric.unit}" if self.metric.unit else f"{value:,.0f}"


def _with_lost(figures: Figures) -> Figures:
    """A flood's duplicates are its stored minus its acknowledged records, so a negative number means a loss."""
    if "duplicates" not in figures:
        return figures
    return figures | {"duplicates": max(0, figures["duplicates"]), "lost": max(0, -figures["duplicates"])}


def _lines(scene: str, results: Results) -> list[Line]:
    row = results.rows[scene]
    kafka, milena = (_with_lost(row["brokers"][name]["rounds"][0]) for name in ("kafka", "milena"))
    missed = {"lost" if key == "duplicates" and milena["lost"] else key for key in row["missed_goals"]}

    metrics = {metric.key: metric for metric in METRICS}
    lines = (Line(scene, metrics[key], kafka[key], milena[key], key in missed) for key in milena)
    return [line for line in lines if line.is_loss or line.metric.key in MAIN_FIGURES.get(scene, ("rate",))]


def markdown(results: Results) -> str:
    table = list(report.HEADER)
    for scene, title in TITLES.items():
        for index, line in enumerate(_lines(scene, results)):
            label = f"{title} (`{scene}`): {line.metric.title}" if index == 0 else f"… {line.metric.title}"
            table.append(f"| {label} | {line.cell(line.kafka)} | {line.cell(line.milena)} | {line.ratio_cell()} |")
    return "\n".join(table)


def worst_loss(results: Results) -> Line | None:
    losses = (line for scene in TITLES for line in _lines(scene, results) if line.is_loss)
    return min(losses, key=lambda line: (METRICS.index(line.metric), line.ratio, -line.milena), default=None)
