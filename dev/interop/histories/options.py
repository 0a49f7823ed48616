"""The options of a run. The seed chooses them, and the command line can override each."""

import dataclasses
import json
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

# One node has no replica that could repair damage, and no peer.
SINGLE_NODE_FAULTS = ["kill", "term", "pause", "isolate", "loss", "reset", "delay", "freeze", "fill", "clock", "grow"]
# These exceed the timeouts of requests (30 s), of shutdowns and peers (60 s), and of deliveries and the bucket (120 s).
OUTAGES_S = [0, 40, 70, 130]
OFFSETS_PARTITIONS = 3


@dataclass
class Options:
    seed: int = 0
    # The length of the phase with faults, and the average time between two faults.
    seconds: int = 90
    gap_s: int = 5
    # Unless it is 0, the first fault lasts this long, and the phase is extended to outlast it.
    outage_s: int = 0
    faults: list[str] = field(default_factory=list)
    nodes: int = 3
    voters: int = 3
    disks: int = 1
    # The threads of each coordinator.
    shards: int = 1
    # The ids of the nodes that run Apache Kafka.
    kafka: list[int] = field(default_factory=list)
    # TLS for the clients, for replication and for the quorum.
    tls: bool = False
    tiered: bool = False
    # If true, a partition that is being reassigned can get a new target. Apache Kafka may never complete that.
    retarget: bool = False
    transaction_version: int = 2
    # The topic with flush.messages=1.
    flushed_topic: str = ""
    memory_bytes: int = 0
    copy_protocol: str = "consumer"
    request_timeout_ms: int = 5000
    transaction_timeout_ms: int = 20000
    acks: str = "all"
    isolation: str = "read_committed"
    # The clients' pauses are multiplied by this.
    pace: int = 1
    # After the healing, a longer recovery is an anomaly, and one that exceeds the timeout is abandoned.
    recovery_s: int = 30
    recovery_timeout_s: int = 100
    # Further keys of the nodes.
    settings: dict[str, str] = field(default_factory=dict)

    @property
    def replicas(self) -> int:
        return min(self.nodes, 3)

    def override(self, assignments: Iterable[str]) -> None:
        """Applies words such as `nodes=5`. A name with a dot is a key of the nodes."""
        for assignment in assignments:
            name, has_value, text = assignment.partition("=")
            if has_value and "." in name:
                self.settings[name] = text
            elif has_value and name in vars(self) and name != "settings":
                setattr(self, name, _parse(name, getattr(self, name), text))
            else:
                raise ValueError(f"{assignment} sets neither an option nor a key of the nodes")

    def reconcile(self) -> None:
        """Turns off what the cluster cannot do."""
        self.voters = min(self.voters, self.nodes)
        self.kafka = [node for node in self.kafka if node <= self.nodes]
        if self.nodes == 1:
            self.faults = [fault for fault in self.faults if fault in SINGLE_NODE_FAULTS] or SINGLE_NODE_FAULTS
        if self.kafka:
            # Apache Kafka 4.4.0 has no plugin for Milena's bucket.
            self.tiered = False
            self.retarget = False

    def save(self, directory: Path) -> None:
        (directory / "options.json").write_text(json.dumps(dataclasses.asdict(self)))

    @staticmethod
    def load(directory: Path) -> Options:
        return Options(**json.loads((directory / "options.json").read_text()))


def _parse(name: str, current: object, text: str) -> object:
    if isinstance(current, bool):
        if text not in ("true", "false"):
            raise ValueError(f"{name} must be true or false")
        return text == "true"
    if isinstance(current, list):
        words = [word for word in text.split(",") if word]
        return [int(word) for word in words] if name == "kafka" else words
    return int(text) if isinstance(current, int) else text


def choose(seed: int, faults: Collection[str]) -> Options:
    """Draw a new option last, so that known seeds keep their other options."""
    random = Random(f"options {seed}")
    nodes, voters = random.choice([(3, 3), (3, 3), (5, 3), (5, 5)])
    options = Options(
        seed=seed,
        nodes=nodes,
        voters=voters,
        disks=random.choice([1, 1, 2]),
        faults=random.sample(sorted(faults), random.choice([4, 8, len(faults)])),
        gap_s=random.choice([3, 5, 8]),
        transaction_version=random.choice([1, 2, 2]),
        copy_protocol=random.choice(["classic", "consumer"]),
        flushed_topic=random.choice(["", "", "txn"]),
        memory_bytes=random.choice([0, 64 << 20]),
        request_timeout_ms=random.choice([2000, 5000, 5000, 30000]),
        transaction_timeout_ms=random.choice([5000, 20000]),
        tls=random.random() < 0.3,
        tiered=random.random() < 0.4,
        retarget=random.random() < 0.5,
    )
    kind = random.random()
    if kind < 0.2:
        options.kafka = sorted(random.sample(range(1, nodes + 1), random.choice([1, 2])))
    elif kind < 0.25:
        options.nodes = 1
    options.shards = random.choice([1, 2, 3])
    options.outage_s = random.choice(OUTAGES_S)
    return options
