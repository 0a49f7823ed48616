"""A real Kafka broker for each test, as a child process.

    with milena.start() as kafka:
        producer = Producer({"bootstrap.servers": kafka.bootstrap_servers})
"""

from ._cluster import Cluster, MilenaError, MilenaWarning, Node, start

__all__ = ["Cluster", "MilenaError", "MilenaWarning", "Node", "start"]
