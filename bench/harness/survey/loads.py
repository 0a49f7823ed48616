"""Lists the generator's loads, and selects those of a run."""

import dataclasses
import fnmatch
import json
import re
from collections.abc import Sequence
from dataclasses import dataclass

from .. import BenchError, tools

GROWTH_FACTOR = 10
# The loads in which Apache Kafka comes closest to Milena, and those that represent each further subsystem.
DEFAULT = (
    "min-bytes-five-groups",
    "fetch-sessionless",
    "end-offsets",
    "offsets-by-time",
    "log-dirs",
    "topic-configs-one-key",
    "scrape-rules",
    "single-to-zstd",
    "to-zstd",
    "transaction",
    "transaction-offsets",
    "aborted-tail",
    "compaction",
    "offsets-of-groups",
    "describe-groups",
    "classic-rebalance",
    "consumer-rebalance",
    "share-mixed-acks",
    "share-idle-workers",
    "acl-describe-all",
)
# These are compared with Apache Kafka at their larger size, and all others at their smaller one.
COMPARED_WHEN_LARGE = (
    "fetch-sessionless",
    "aborted-tail",
    "compaction",
    "describe-groups",
    "classic-rebalance",
    "consumer-rebalance",
    "acl-describe-all",
)


@dataclass(frozen=True)
class Load:
    scene: str
    name: str
    # It describes one operation, with N for the size.
    title: str
    # It is 0 if the load has nothing to scale.
    size: int

    @property
    def growth_sizes(self) -> tuple[int, ...]:
        return (self.size, GROWTH_FACTOR * self.size) if self.size else ()

    @property
    def compared_size(self) -> int:
        return GROWTH_FACTOR * self.size if self.name in COMPARED_WHEN_LARGE else self.size

    def title_at(self, size: int) -> str:
        return re.sub(r"\bN\b", f"{size:,}", self.title)

    def scaled(self, factor: float) -> Load:
        return dataclasses.replace(self, size=max(1, round(self.size * factor))) if self.size else self


def catalog() -> list[Load]:
    scenes = json.loads(tools.run([tools.survey(), "-list"]))
    return [Load(scene, **fields) for scene, loads in scenes.items() for fields in loads]


def select(loads: Sequence[Load], patterns: Sequence[str]) -> list[Load]:
    selected: list[Load] = []
    for pattern in patterns or DEFAULT:
        matches = [load for load in loads if fnmatch.fnmatchcase(load.name, pattern)]
        if not matches:
            raise BenchError(f"no load matches {pattern}; --list shows the loads")
        selected += matches
    return list(dict.fromkeys(selected))
