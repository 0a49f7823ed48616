"""A seeded random walk over an operator's actions on real nodes, checked against the manual after each step.

    walk.py SEED STEPS           walks, and keeps the folder of a failure with its `script`
    walk.py FIRST..LAST STEPS    walks each of these seeds, and lists those that fail
    walk.py --replay SCRIPT      repeats those steps
    walk.py --shrink SCRIPT      removes steps for as long as the same failure remains

MILENA_BIN is the binary, by default the release build. The seed fixes the steps, but not the timing of the nodes.
"""

import argparse
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

import daily
import disasters
import live_undo  # noqa: F401 (it registers its step)
import mistakes  # noqa: F401 (it registers its steps)
from alerts import ROUTINE_STEPS, Prometheus
from clients import Unavailable
from confluent_kafka import KafkaException
from launcher import DIES_WITH_CALLER, LaunchError
from nodes import Failure, Shell, encryption_settings, end_all, require_no_false_alarm
from world import STEPS, NotNow, World

Line = tuple[str, int]
"""A step's name and its own seed."""


def begin(seed: int, shell: Shell) -> World:
    random = Random(seed)
    settings = ["remote.storage.deletion.delay.ms=86400000"] if random.random() < 0.65 else []
    settings += ["log.cleaner.delete.retention.ms=10000"] if random.random() < 0.4 else []
    voters, is_s3 = random.choice([1, 3]), random.random() < 0.25
    dynamic = [settings.pop(0)] if settings and random.random() < 0.5 else []
    if not any(it.startswith("remote.storage.deletion.delay.ms") for it in settings + dynamic):
        settings.append("remote.storage.deletion.delay.ms=0")
    is_encrypted = random.random() < 0.4
    store = f"{'S3' if is_s3 else 'a directory'}{', encrypted' if is_encrypted else ''}"
    print(f"seed {seed}: {voters} nodes, {store}, {settings}, dynamic {dynamic}, in {shell.folder}", flush=True)
    world = World(shell, settings + (encryption_settings(1) if is_encrypted else []), dynamic, key_pairs=int(is_encrypted))
    world.site = world.new_site("production", voters, is_s3, has_metadata_disks=seed % 2 == 0)
    # The internal topics are created while all brokers are voters, and all are running.
    for action in (daily.create, daily.transact, daily.consume, daily.share, daily.register, daily.create, daily.create, daily.produce):
        action(world, random)
        world.site.check()
    return world


def choose(seed: int, without: set[str], favored: set[str]) -> Iterator[Line]:
    """Each walk also favors some steps, so that rare ones meet."""
    random = Random(f"steps {seed}")
    weights = {name: weight * random.choice([0.5, 1, 1, 2.5]) * (4 if name in favored else 1) for name, (_, weight) in sorted(STEPS.items())}
    names = [name for name in weights if name not in without]
    for _ in range(100_000):
        yield random.choices(names, [weights[name] for name in names])[0], random.randrange(10**6)


def walk(seed: int, lines: Iterable[Line], count: int, is_routine: bool, is_shrinking: bool = False) -> str | None:
    """Returns the failure, if there is one."""
    shell = Shell(Path(tempfile.mkdtemp(prefix=f"walk{seed}.")), has_metrics=is_routine)
    done: list[Line] = []
    keeps_folder = not is_shrinking
    try:
        world = begin(seed, shell)
        prometheus = Prometheus(world.site.cluster) if is_routine else None
        for name, step_seed in lines:
            began = time.monotonic()
            shell.note(f"STEP {len(done) + 1} {name} {step_seed}")
            done.append((name, step_seed))
            try:
                result = STEPS[name][0](world, Random(step_seed))
            except NotNow:
                done.pop()
                continue
            world.site.check()
            require_no_false_alarm()
            if prometheus:
                prometheus.require_none_fired()
            print(f"{len(done):4} {name} {result} ({time.monotonic() - began:.0f} s)", flush=True)
            if len(done) == count:
                break
        if len(done) < count and not is_shrinking:
            raise Failure(f"only {len(done)} of {count} steps could be taken")
        if prometheus:
            prometheus.require_none_pending()
        done.append(("drain", 0))
        disasters.drain(world)
        require_no_false_alarm()
    except (Failure, KafkaException, LaunchError, OSError, Unavailable) as failure:
        (shell.folder / "script").write_text(render(seed, [line for line in done if line[0] in STEPS]))
        print(f"FAILED: seed {seed}, step {len(done)} {done[-1][0] if done else 'begin'}: {failure}", flush=True)
        return str(failure)
    else:
        keeps_folder = False
        print(f"ok: seed {seed}, {len(done) - 1} steps", flush=True)
        return None
    finally:
        end_all()
        if not keeps_folder:
            shutil.rmtree(shell.folder)


def render(seed: int, lines: list[Line]) -> str:
    return "".join(f"{name} {number}\n" for name, number in [("seed", seed), *lines])


def parse(script: Path) -> tuple[int, list[Line]]:
    (_, seed), *lines = [(name, int(number)) for name, number in map(str.split, script.read_text().splitlines())]
    return seed, lines


def shrink(script: Path, trials: int, is_routine: bool) -> None:
    """Tries to do without ever smaller runs of steps, and writes the shortest failing script beside the original."""
    seed, lines = parse(script)

    def kind(candidate: list[Line]) -> str:
        return re.sub(r"\d+", "", walk(seed, candidate, len(candidate), is_routine, is_shrinking=True) or "")[:30]
    wanted, size = kind(lines), max(len(lines) - 1, 1)
    while wanted and size and trials:
        at = 0
        while at < len(lines) - 1 and trials:
            candidate, trials = lines[:at] + lines[min(at + size, len(lines) - 1):], trials - 1
            lines, at = (candidate, at) if kind(candidate) == wanted else (lines, at + size)
        script.with_suffix(".shrunk").write_text(render(seed, lines))
        size = min(size, len(lines)) // 2
    print(render(seed, lines) if wanted else "The script does not fail.")


def walk_each(seeds: range, flags: list[str], jobs: int) -> int:
    """Each seed has a process of its own. Only the steps of a failed one are printed."""
    def has_failed(seed: int) -> bool:
        command = [*DIES_WITH_CALLER, sys.executable, "-B", __file__, str(seed), *flags]
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
        print(done.stdout if done.returncode else done.stdout.splitlines()[-1], flush=True)
        return done.returncode != 0
    with ThreadPoolExecutor(jobs) as pool:
        failed = [seed for seed, result in zip(seeds, pool.map(has_failed, seeds)) if result]
    print(f"{len(seeds) - len(failed)} of {len(seeds)} seeds passed. Failed: {failed or 'none'}")
    return 1 if failed or not seeds else 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("seeds", nargs="?", default="1", help="a seed, or a range such as 1..100, which includes both ends")
    parser.add_argument("steps", type=int, nargs="?", default=40)
    parser.add_argument("--replay", type=Path, metavar="SCRIPT")
    parser.add_argument("--shrink", type=Path, metavar="SCRIPT")
    parser.add_argument("--trials", type=int, default=30, help="the number of walks that --shrink may take")
    parser.add_argument("--without", default="", metavar="STEP,...", help=f"of {', '.join(STEPS)}")
    parser.add_argument("--favor", default="", metavar="STEP,...")
    parser.add_argument("--routine", action="store_true", help="chooses only routine steps, and fails if they fire a shipped alert")
    parser.add_argument("--jobs", type=int, default=3, help="the number of seeds that run at a time")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    if options.shrink:
        shrink(options.shrink, options.trials, options.routine)
        return 0
    if options.replay:
        seed, lines = parse(options.replay)
        return 1 if walk(seed, lines, len(lines), options.routine) else 0
    first, is_range, last = options.seeds.partition("..")
    if is_range:
        flags = [str(options.steps), f"--without={options.without}", f"--favor={options.favor}", *["--routine"] * options.routine]
        return walk_each(range(int(first), int(last) + 1), flags, options.jobs)
    without = set(options.without.split(",")) | (STEPS.keys() - ROUTINE_STEPS if options.routine else set())
    chosen = choose(int(first), without, set(options.favor.split(",")))
    return 1 if walk(int(first), chosen, options.steps, options.routine) else 0


if __name__ == "__main__":
    sys.exit(main())
