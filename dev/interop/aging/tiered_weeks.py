"""A tiered partition gets a record each hour, and a rolling restart every two days. The bucket must hold a week without
duplicates, and every disk a day."""

import os
import signal
from pathlib import Path

from clocks import DAY_MS, HOUR_MS, Clock
from launcher import wait_until
from sites import TIERED, TIMEOUT_S, Site, file_sizes, require, start

RECORD_BYTES = 50_000
RETAINED_HOURS = 7 * 24
MARGIN_HOURS = 3


def run_scene(folder: Path, clock: Clock, days: int) -> str:
    bucket = folder / "bucket"
    with start(folder, clock, 3, {"remote.storage.url": f"file://{bucket}"}) as site:
        site.create("t", {**TIERED, "local.retention.ms": str(DAY_MS)})
        for hour in range(24 * days):
            site.write(["t"], b"%d" % hour, os.urandom(RECORD_BYTES))
            if hour % 48 == 20:
                restart_all(site)
            await_upload(site, hour)
            if hour % 24 == 23:
                check(site, bucket, hour + 1)
    return f"the bucket holds {hours_in(bucket)} hours"


def hours_in(folder: Path) -> int:
    return sum(file_sizes(folder, "t-*/**/*.log")) // RECORD_BYTES


def await_upload(site: Site, offset: int) -> None:
    site.clock.step(HOUR_MS + 1000)
    query = ("kafka-get-offsets", "--topic", "t", "--time", "latest-tiered")
    wait_until(f"hour {offset} is uploaded", lambda: f"t:0:{offset}" in site.cluster.tool(*query), TIMEOUT_S)


def restart_all(site: Site) -> None:
    """The leader restarts last, so that the leadership moves."""
    leader = site.admin.list_topics("t", TIMEOUT_S).topics["t"].partitions[0].leader
    query = ("kafka-topics", "--describe", "--under-replicated-partitions")
    for node in sorted(site.cluster.running(), key=lambda it: it.id == leader):
        node.stop(signal.SIGTERM)
        site.cluster.start(node)
        wait_until("all replicas are in sync", lambda: not site.cluster.tool(*query).strip())


def check(site: Site, bucket: Path, hours: int) -> None:
    limit = min(hours, RETAINED_HOURS) + MARGIN_HOURS
    wait_until(f"the bucket's {hours_in(bucket)} hours are at most {limit}", lambda: hours_in(bucket) <= limit, 20)
    nodes = site.cluster.running()
    wait_until("each disk holds a day", lambda: all(hours_in(it.data) <= 24 + MARGIN_HOURS for it in nodes), 20)
    found = [int(key) for key, _ in site.read("t")]
    expected = list(range(max(0, hours - RETAINED_HOURS + MARGIN_HOURS), hours))
    require(found[-len(expected) :] == expected, f"after {hours} hours, the log has {found}")
