"""A node has a steady load, in which topics, groups and transactional ids come and go. Records must stay as long as
their retention, nothing else may grow, and the old cluster must be restored from its bucket."""

import re
import signal
from pathlib import Path

from clocks import DAY_MS, Clock
from launcher import run, wait_until
from sites import COMPACTED, TIERED, Site, file_sizes, require, start

ARCHIVE = {**TIERED, "local.retention.ms": "3600000", "retention.ms": "-1"}
TOPICS = {"plain": {}, "txn": {}, "tiered": TIERED, "archive": ARCHIVE, "table": COMPACTED}
# A segment is open for a week, and is then retained for a week.
AGE_DAYS_MAX = 17
# Usage is compared with that of this day, by which every retention has begun to delete.
BASELINE_DAY = 60
GROWTH_MAX = 2


def run_scene(folder: Path, clock: Clock, days: int) -> str:
    settings = {
        "remote.storage.url": f"file://{folder / 'bucket'}",
        "remote.storage.backup.interval.ms": 250,
        "remote.storage.deletion.delay.ms": DAY_MS,
    }
    with start(folder, clock, 1, settings) as site:
        for topic, config in TOPICS.items():
            site.create(topic, config)
        baseline = {}
        for day in range(1, days + 1):
            work(site, day)
            await_backup(site)
            clock.step(DAY_MS)
            if day % 30 == 0 or day == days:
                check_records(site, day)
            if day == BASELINE_DAY:
                baseline = usage(site)
        final = usage(site)
        for name, value in baseline.items():
            require(final[name] <= GROWTH_MAX * value, f"{name} grew from {value} to {final[name]}")
        restore(site, days)
    return f"usage is {final}, and on day {BASELINE_DAY} was {baseline or 'not measured, so growth is unchecked'}"


def work(site: Site, day: int) -> None:
    key = b"%d" % day
    site.write(["plain", "tiered", "archive"], key, key)
    site.transact(f"once-{day}", ["txn", "table"], key, key, commits=True)
    site.transact("steady", ["txn", "table"], key, b"aborted", commits=False)
    site.write(["table"], b"%d" % (day - 1), None)
    for group in ("steady", f"once-{day}"):
        site.commit(group, "archive", day)
    if day % 5 == 0:
        site.create(f"temp{day}", TIERED if day % 2 else COMPACTED)
        site.write([f"temp{day}"], key, key)
        site.cluster.tool("kafka-topics", "--delete", "--if-exists", "--topic", f"temp{day - 5}")


def await_backup(site: Site) -> None:
    now = f"1-{site.clock.now_ms():020}"
    pattern = "bucket/milena-backup/v2/*/*/positions/*[0-9]"
    wait_until("a backup is complete", lambda: any(it.name > now for it in site.cluster.folder.glob(pattern)))


def check_records(site: Site, day: int) -> None:
    written = [(b"%d" % it, b"%d" % it) for it in range(1, day + 1)]
    for topic in ("plain", "txn", "tiered"):
        found = site.read(topic)
        has_retention = min(day, 6) <= len(found) <= AGE_DAYS_MAX
        require(has_retention and found[-6:] == written[-6:], f"on day {day}, {topic} has {found}")
    check_lasting_records(site, day)


def check_lasting_records(site: Site, day: int) -> None:
    archive = [int(key) for key, _ in site.read("archive")]
    require(archive == list(range(1, day + 1)), f"on day {day}, the archive has {archive}")
    require(site.table("table") == {b"%d" % day: b"%d" % day}, f"on day {day}, the table is wrong")
    require(site.committed("steady", "archive") == day, f"on day {day}, the group's offset is wrong")


def usage(site: Site) -> dict[str, int]:
    node = site.cluster.nodes[1]
    return {
        "memory KiB": int(re.findall(r"RssAnon:\s+(\d+)", Path(f"/proc/{node.pid}/status").read_text())[0]),
        "descriptors": len(list(Path(f"/proc/{node.pid}/fd").iterdir())),
        "local files": len(file_sizes(node.data, "*/*")),
        "backup objects": len(file_sizes(site.cluster.folder, "bucket/milena-backup/**/*")),
        "stream pieces": len(file_sizes(site.cluster.folder, "bucket/milena-streams/**/*")),
        "groups": len(site.cluster.tool("kafka-groups", "--list").splitlines()),
        "transactional ids": len(site.cluster.tool("kafka-transactions", "list").splitlines()),
    }


def restore(site: Site, day: int) -> None:
    query = ("kafka-get-offsets", "--topic", "archive", "--time", "latest-tiered")
    wait_until("the archive is uploaded", lambda: f"archive:0:{day - 1}" in site.cluster.tool(*query))
    await_backup(site)
    node = site.cluster.nodes[1]
    node.stop(signal.SIGTERM)
    node.wipe()
    # A step of the clock can put a day between the last heartbeat and an upload.
    run(site.clock.command("restore", "-c", node.properties, "--original-stopped"))
    site.cluster.start()
    check_lasting_records(site, day)
    for topic in ("plain", "txn"):
        require(site.read(topic)[-1:] == [(b"%d" % day, b"%d" % day)], f"the restore lacks the last record of {topic}")
