"""Starts test clusters of Milena, of Apache Kafka, or of both. Every Python test and benchmark uses it.

`Cluster` configures, formats and starts its `Node`s. By default they run on loopback, in a directory. `machines` gives
a node a network namespace and a disk of its own. What a test does to a cluster belongs in that test.
"""

from .cluster import CLUSTER_ID, Cluster, replication_settings
from .metadata import Partition
from .node import Node
from .ports import free_port
from .programs import (
    DIES_WITH_CALLER,
    KAFKA_RELEASE,
    LaunchError,
    Server,
    apache_kafka,
    kafka_classpath,
    milena,
    run,
    spawn,
    wait_until,
)

__all__ = [
    "CLUSTER_ID",
    "DIES_WITH_CALLER",
    "KAFKA_RELEASE",
    "Cluster",
    "LaunchError",
    "Node",
    "Partition",
    "Server",
    "apache_kafka",
    "free_port",
    "kafka_classpath",
    "milena",
    "replication_settings",
    "run",
    "spawn",
    "wait_until",
]
