"""A mirror copies busy, quiet, compacted and transactional topics for weeks. It must verify after each step, must not
warn, and must be promoted at the end."""

import subprocess
from pathlib import Path

from clocks import DAY_MS, HOUR_MS, Clock
from launcher import run, spawn, wait_until
from sites import COMPACTED, TIMEOUT_S, Site, require, start

# The mirror reports a day without its heartbeat as an outage.
STEP_MS = 20 * HOUR_MS
TARGET_ID = "AAAAAAAAQACAAAAAAAAAAg"
BOTH = {"cleanup.policy": "compact,delete"}
TOPICS = {"busy": {}, "quiet": {}, "rare": {}, "txn": {}, "quiet-txn": {}, "table": COMPACTED, "both": BOTH}


def run_scene(folder: Path, clock: Clock, days: int) -> str:
    with start(folder / "a", clock, 1, {}) as source, start(folder / "b", clock, 1, {}, TARGET_ID) as target:
        for topic, config in TOPICS.items():
            source.create(topic, config)
        command = clock.command("mirror", "--from", source.cluster.bootstrap, "--to", target.cluster.bootstrap)
        log = folder / "mirror.log"
        mirror = spawn([*command, "--standby"], log)
        try:
            for step in range(days * DAY_MS // STEP_MS):
                work(source, step)
                verify(target, command, step)
                clock.step(STEP_MS)
            await_healthy(command)
            warnings = [line for line in log.read_text().splitlines() if "WARN" in line or "ERROR" in line]
            run([*command, "--promote"])
        finally:
            mirror.kill()
            mirror.wait()
        require(not warnings, f"the mirror has warned: {warnings[:5]}")
        require(source.table("table") == target.table("table"), "the promoted table differs")
        target.write(list(TOPICS), b"promoted", b"promoted")
    return "the standby was verified and promoted"


def work(source: Site, step: int) -> None:
    key = b"%d" % (step % 3)
    value = b"%d" % step if step % 7 < 6 else None
    source.write(["busy", "both"], key, value)
    source.transact("steady", ["txn", "table"], key, value, commits=step % 4 != 1)
    if step == 0:
        source.write(["quiet"], key, value)
        source.transact("steady", ["quiet-txn"], key, value, commits=True)
    if step % 10 == 0:
        source.write(["rare"], key, value)
    source.commit("idle", "quiet", 1)
    source.commit("app", "busy", step + 1)


def await_healthy(command: list[object]) -> None:
    """After a step, the mirror's heartbeat is old until it writes the next."""
    status = [*map(str, command), "--status"]

    def is_healthy() -> bool:
        return subprocess.run(status, capture_output=True, timeout=TIMEOUT_S, check=False).returncode == 0

    wait_until("--status succeeds", is_healthy, TIMEOUT_S, 0.5)


def verify(target: Site, command: list[object], step: int) -> None:
    wait_until("the offset is copied", lambda: target.committed("app", "busy") == step + 1, TIMEOUT_S, 0.5)
    await_healthy(command)
    run([*command, "--verify"])
