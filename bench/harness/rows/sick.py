"""Scenes of `bench/sick`, in which one of three nodes is slow but not dead. Each round starts a new cluster.

A prober writes to each of six partitions with acks=all every 50 ms. A second is bad if a partition completes fewer than
four writes in it. The fault begins after five seconds that were not bad, so a JVM that is not warm causes none.
"""

import importlib.util
import json
import os
import shutil
import sys
from functools import partial

from launcher import machines

from .. import BENCH, BenchError, tools
from ..cluster import Setup
from ..row import Figures, Metric, Row, Session

SECTION = "A sick broker"
NO_NODES = Setup(nodes=0, production_jvm=False)
FAULT_S = 20
BAD_SECONDS = Metric("bad_s", "time with slow writes", "s", needs_warm_up=False)
TITLES = {
    "disk-slow": "A node's disk is slow",
    "packet-loss": "With `broker.demotion.mode=act`, a node loses a fifth of its packets",
}


def check_requirements() -> None:
    if not (machines.can_isolate() and all(map(shutil.which, ("ip", "nft")))):
        raise BenchError("the rows sick-* need root, iproute2 and nftables")
    if not importlib.util.find_spec("confluent_kafka"):
        raise BenchError("the rows sick-* need the Python package confluent-kafka")


def run_scene(session: Session, scene: str) -> Figures:
    """The scene needs namespaces of its own, so it runs in another process."""
    cluster = session.cluster
    command = [sys.executable, BENCH / "sick", "--json", "--no-java", "--seconds", session.seconds(FAULT_S), scene]
    command += ["--mode", "disks" if scene == "disk-slow" else "act"]
    if cluster.broker.is_kafka:
        command += ["--kafka", cluster.setup.kafka]
    environment = {**os.environ, "MILENA_BIN": cluster.broker.binary or tools.milena()}
    result = json.loads(tools.run(command, 600, environment))
    if result["lost"]:
        raise BenchError(f"{result['lost']} acknowledged records are lost")
    return {BAD_SECONDS.key: result["bad_seconds"]}


ROWS = [
    Row(
        f"sick-{scene}",
        SECTION,
        f"{title} for {FAULT_S} s",
        (BAD_SECONDS,),
        partial(run_scene, scene=scene),
        NO_NODES,
        warm_up=False,
        rounds_max=3,
        seconds=260,
    )
    for scene, title in TITLES.items()
]
