"""An ordinary topic gets incompressible records, a rolling restart every two days, and one unclean election. The
brokers must write little more to the bucket than was produced, and the last generation must restore the topic."""

import os
import signal
from contextlib import suppress
from pathlib import Path

from clocks import HOUR_MS, Clock
from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic
from launcher import run, wait_until
from sites import TIMEOUT_S, Site, require, start

TOPIC = "orders"
STEP_HOURS = 6
RECORD_BYTES = 900_000
RECORDS_PER_STEP = 2
RATIO_MAX = 1.2


class Bucket:
    """Counts each version of an object that it has seen. Only heartbeats and claims change between two looks."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.sizes: dict[tuple[Path, int], int] = {}

    def look(self) -> None:
        for path in self.folder.glob("milena-*/**/*"):
            with suppress(FileNotFoundError):
                if path.is_file():
                    stat = path.stat()
                    self.sizes[path, stat.st_mtime_ns] = stat.st_size

    def written(self) -> int:
        return sum(self.sizes.values())

    def generations(self) -> list[list[str]]:
        """The id, the origin, the parent and the time of each, from the oldest."""
        found = (it.name.split(".") for it in self.folder.glob("milena-backup/v2/*/generations/*"))
        return sorted(found, key=lambda fields: int(fields[3]))


def run_scene(folder: Path, clock: Clock, days: int) -> str:
    bucket = Bucket(folder / "bucket")
    settings = {
        "remote.storage.url": f"file://{bucket.folder}",
        "remote.storage.backup.interval.ms": 500,
        "unclean.leader.election.interval.ms": 500,
    }
    steps = days * 24 // STEP_HOURS
    with start(folder, clock, 3, settings) as site:
        config = {"unclean.leader.election.enable": "true", "min.insync.replicas": "1", "segment.ms": "86400000"}
        site.admin.create_topics([NewTopic(TOPIC, 1, replica_assignment=[[1, 2]], config=config)])[TOPIC].result()
        for step in range(steps):
            if step == steps * 2 // 3:
                elect_uncleanly(site, bucket, step)
            else:
                write(site, bucket, step)
            if step % (48 // STEP_HOURS) == 3:
                restart_all(site)
            clock.step(STEP_HOURS * HOUR_MS)
        write(site, bucket, steps)
        restore(site, bucket)

    produced = (steps + 1) * RECORDS_PER_STEP * RECORD_BYTES
    ratio = bucket.written() / produced
    require(ratio <= RATIO_MAX, f"the bucket has received {ratio:.2f} times the produced bytes")
    return f"the bucket has received {ratio:.3f} times the {produced / 1e6:.0f} MB that were produced"


def leader_of(site: Site) -> int:
    leaders = (it.leader for node in site.cluster.running() for it in node.partitions() if it.topic == TOPIC)
    return max(leaders, default=-1)


def write(site: Site, bucket: Bucket, step: int) -> None:
    """Also waits for the backup. The producer is new, so that it has no state that an election can invalidate."""
    producer = Producer({**site.config, "enable.idempotence": False})
    for _ in range(RECORDS_PER_STEP):
        site.write([TOPIC], b"%d" % step, os.urandom(RECORD_BYTES), producer)
    written_at = site.clock.now_ms()

    def is_backed_up() -> bool:
        leader = leader_of(site)
        parts = bucket.folder.glob(f"milena-backup/v2/*/*/positions/{leader}-*[0-9]")
        return any(it.name > f"{leader}-{written_at:020}" for it in parts)

    wait_until(f"step {step} is backed up", is_backed_up, TIMEOUT_S)
    bucket.look()


def await_replicas(site: Site) -> None:
    query = ("kafka-topics", "--describe", "--under-replicated-partitions")
    wait_until("all replicas are in sync", lambda: not site.cluster.tool(*query).strip(), TIMEOUT_S)


def restart_all(site: Site) -> None:
    for node in site.cluster.running():
        node.stop(signal.SIGTERM)
        site.cluster.start(node)
        await_replicas(site)


def elect_uncleanly(site: Site, bucket: Bucket, step: int) -> None:
    """The records of this step are backed up, and then lost."""
    leader = site.cluster.nodes[leader_of(site)]
    follower = site.cluster.nodes[3 - leader.id]
    follower.stop(signal.SIGTERM)
    write(site, bucket, step)
    leader.stop()
    site.cluster.start(follower)
    wait_until("a new generation begins", lambda: bucket.generations()[-1][1] == "truncated", 2 * TIMEOUT_S)
    site.cluster.start(leader)
    await_replicas(site)


def restore(site: Site, bucket: Bucket) -> None:
    """The first record can expire between the last backup and the comparison."""
    expected = site.read(TOPIC)
    site.cluster.stop()
    bucket.look()
    node = site.cluster.nodes[1]
    node.wipe()
    flags = ["--read-only", "--brokers", "1", "--generation", bucket.generations()[-1][0]]
    run(site.clock.command("restore", "-c", node.properties, *flags))
    site.cluster.start(node)
    restored = site.read(TOPIC)
    kept = min(len(expected), 6 * 24 // STEP_HOURS * RECORDS_PER_STEP)
    require(restored[-kept:] == expected[-kept:], f"the restore has {len(restored)} of {len(expected)} records")
