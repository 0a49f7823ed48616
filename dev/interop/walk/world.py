"""What one walk operates, and the registry of its steps."""

import itertools
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from random import Random

from nodes import Bucket, Cluster, Shell
from sites import Generation, Site


@dataclass
class Standby:
    site: Site
    flags: list[str]
    process: subprocess.Popen[bytes] | None = None


@dataclass(frozen=True)
class Moment:
    """A time to return to, with the last complete backup before it."""

    time: float
    generation: Generation


@dataclass
class World:
    shell: Shell
    settings: list[str]
    dynamic_settings: list[str]
    site: Site = field(init=False)
    standby: Standby | None = None
    key_pairs: int = 0
    moments: list[Moment] = field(default_factory=list)
    serials: Iterator[int] = field(default_factory=itertools.count)

    def new_site(self, name: str, voters: int, is_s3: bool, has_metadata_disks: bool = False) -> Site:
        bucket = Bucket(self.shell.folder / f"bucket{next(self.serials)}", is_s3)
        site = Site(Cluster(self.shell, name, voters, bucket, self.settings, has_metadata_disks))
        site.cluster.found()
        for setting in self.dynamic_settings:
            site.alter_cluster(setting)
            site.await_backup()
        return site

    @property
    def delays_deletions(self) -> bool:
        return "remote.storage.deletion.delay.ms=0" not in self.settings


class NotNow(Exception):
    """The step does not apply, and has changed nothing."""


Step = Callable[[World, Random], str]
"""Changes the world and its model, and describes what it has done."""
STEPS: dict[str, tuple[Step, float]] = {}


def step(weight: float) -> Callable[[Step], Step]:
    def register(function: Step) -> Step:
        STEPS[function.__name__] = function, weight
        return function
    return register


def require(condition: object) -> None:
    if not condition:
        raise NotNow
