"""Finds the partitions in which a controller of Apache Kafka has elected a replica that may lack records."""

import re
from collections.abc import Iterable
from pathlib import Path

# Only the active controller logs the decision.
DECISION = re.compile(r"Setting new leader for topicId (\S+), partition (\d+) to \d+ using an unclean election")
# This line has the topic's name. It does not suffice, because a standby also logs it for the decisions of Milena.
CHANGE = re.compile(r"UNCLEAN partition change for (\S+)-(\d+) with topic ID (\S+):")


def unclean_partitions(folder: Path, kafka_nodes: Iterable[int]) -> set[str]:
    logs = "".join(log.read_text(errors="replace") for node in kafka_nodes for log in folder.glob(f"{node}.log"))
    decisions = set(DECISION.findall(logs))
    return {f"{topic}-{index}" for topic, index, topic_id in CHANGE.findall(logs) if (topic_id, index) in decisions}
