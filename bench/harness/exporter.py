"""Gives nodes the JMX exporter with its usual rules. Apache Kafka runs the agent, and Milena applies the same file."""

import re

from . import PROJECT, tools
from .cluster import EXPORTER_PORT, Cluster

ARTIFACT = "jmx_prometheus_javaagent"
VERSION = "1.0.1"
JAR = tools.CACHE / f"{ARTIFACT}-{VERSION}.jar"
RULES = PROJECT / "dev" / "interop" / "jmx-exporter.yml"


def download() -> None:
    if not JAR.exists():
        artifact = f"-Dartifact=io.prometheus.jmx:{ARTIFACT}:{VERSION}"
        tools.run(["mvn", "-q", "-B", "dependency:copy", artifact, f"-DoutputDirectory={JAR.parent}"])


def cached_rules() -> str:
    """Without `cache`, the agent matches all patterns again in every scrape, which would flatter Milena."""
    return re.sub(r"^  - pattern: .*\n", r"\g<0>    cache: true\n", RULES.read_text(), flags=re.MULTILINE)


def java_option(cluster: Cluster, node: int) -> str:
    if cluster.broker.is_kafka:
        download()
    rules = cluster.root / RULES.name
    rules.write_text(cached_rules())
    return f"-javaagent:{JAR}={cluster.address(node, EXPORTER_PORT)}:{rules}"
