"""The faults of processes, disks and clocks, the operator's actions, and the schedule of them all.

A fault is a generator that injects it, yields a description, and heals it. If it cannot apply, it yields nothing.
"""

import itertools
import json
import os
import signal
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from random import Random

from launcher import Partition
from network_faults import delay, isolate, loss, oneway, reset, split
from options import Options
from testbed import SCRATCH, Machine, Testbed

Fault = Callable[[Testbed, Machine, Random], Iterator[str]]
DURATIONS_S = [0, 0.5, 2, 3, 4, 5, 6, 8, 10, 12, 15, 20, 35]
# These leave requests without a response, so timeouts expire.
SILENT_FAULTS = ("pause", "isolate", "split", "oneway", "freeze")
# TCP backs off, so an abandoned request can arrive long after an outage. The clients must still be working then.
AFTER_OUTAGE_S = 45
MOVES, PARTITIONS_MAX = 5, 6
_file_numbers = itertools.count()
_reassigning = threading.Lock()


@contextmanager
def _holding(*locks: threading.Lock) -> Iterator[bool]:
    """Yields whether all locks were free. A fault never waits for another."""
    with ExitStack() as stack:
        yield all(lock.acquire(blocking=False) and stack.callback(lock.release) is not None for lock in locks)


def _restart(machines: list[Machine], how: signal.Signals) -> Iterator[str]:
    with _holding(*(machine.busy for machine in machines)) as is_free:
        if is_free:
            for machine in machines:
                machine.stop(how)
            yield f"nodes {[machine.id for machine in machines]}"
            for machine in machines:
                machine.node.launch()


def kill(testbed: Testbed, machine: Machine, random: Random) -> Iterator[str]:
    count = len(testbed.machines)
    if random.random() < 0.8 or count == 1:
        return _restart([machine], signal.SIGKILL)
    return _restart(random.sample(testbed.machines, random.randint(2, count)), signal.SIGKILL)


def term(testbed: Testbed, machine: Machine, random: Random) -> Iterator[str]:
    return _restart([machine], signal.SIGTERM)


def pause(testbed: Testbed, machine: Machine, random: Random) -> Iterator[str]:
    with _holding(machine.busy) as is_free:
        if is_free:
            machine.node.send_signal(signal.SIGSTOP)
            yield f"node {machine.id}"
            machine.node.send_signal(signal.SIGCONT)


def freeze(testbed: Testbed, machine: Machine, random: Random) -> Iterator[str]:
    """Blocks the writes to a disk, or to the bucket."""
    disk = random.choice([*machine.disks, testbed.bucket] if testbed.bucket else machine.disks)
    with _holding(disk.busy) as is_free:
        if is_free:
            disk.freeze()
            try:
                yield disk.root.name
            finally:
                disk.thaw()


def fill(testbed: Testbed, machine: Machine, random: Random) -> Iterator[str]:
    """Apache Kafka is exempt, because it exits on a full disk."""
    disk = random.choice(machine.disks)
    with _holding(disk.busy) as is_free:
        if is_free and machine.node.server.is_milena and disk.root.is_mount():
            ballast = disk.root / "ballast"
            with ballast.open("wb") as file, suppress(OSError):
                os.posix_fallocate(file.fileno(), 0, 1 << 30)
            yield disk.root.name
            ballast.unlink()


def fail(testbed: Testbed, machine: Machine, random: Random) -> Iterator[str]:
    """One disk returns EIO under the running node, which may exit, and loses what was not flushed."""
    disk = random.choice(machine.disks)
    with _holding(testbed.damaging, machine.busy, disk.busy) as is_free:
        if is_free and not testbed.is_damaged:
            testbed.is_damaged = True
            disk.shut_down()
            yield disk.root.name
            machine.stop(random.choice([signal.SIGKILL, signal.SIGTERM]), may_fail=True)
            disk.unmount()
            disk.mount()
            machine.node.launch()


def _damage(testbed: Testbed, machine: Machine, is_wiped: bool) -> Iterator[str]:
    with _holding(testbed.damaging, machine.busy, *(disk.busy for disk in machine.disks)) as is_free:
        if is_free and not testbed.is_damaged:
            testbed.is_damaged = True
            machine.stop(signal.SIGKILL)
            for disk in machine.disks:
                disk.shut_down()
                disk.unmount()
                if is_wiped:
                    disk.create()
                else:
                    disk.mount()
            if is_wiped:
                testbed.cluster.format(machine.node, *testbed.features)
            yield f"node {machine.id}"
            machine.node.launch()


def wipe(testbed: Testbed, machine: Machine, random: Random) -> Iterator[str]:
    return _damage(testbed, machine, is_wiped=True)


def power(testbed: Testbed, machine: Machine, random: Random) -> Iterator[str]:
    return _damage(testbed, machine, is_wiped=False)


def voter(testbed: Testbed, machine: Machine, random: Random) -> Iterator[str]:
    """Removes a voter. The supervisor adds it again."""
    with _holding(testbed.damaging) as is_free:
        if is_free and machine.node.is_controller and not testbed.is_damaged:
            testbed.is_damaged = True
            testbed.remove_voter(machine.id, machine.node.directory_id())
            yield f"node {machine.id}"


def _set_clock(machine: Machine, offset_s: int) -> None:
    draft = SCRATCH / f"draft{next(_file_numbers)}"
    draft.write_text(f"{offset_s:+}\n")
    draft.replace(machine.clock)


def clock(testbed: Testbed, machine: Machine, random: Random) -> Iterator[str]:
    offset_s = random.choice([-1, 1]) * random.choice([2, 20, 200, 2000])
    _set_clock(machine, offset_s)
    yield f"node {machine.id} by {offset_s} s"
    _set_clock(machine, 0)


def demote(testbed: Testbed, machine: Machine, random: Random) -> Iterator[str]:
    if not testbed.options.kafka:
        testbed.tool("demote", "--broker", machine.id)
        yield f"node {machine.id}"
        testbed.tool("demote", "--broker", machine.id, "--undo")


def _move(testbed: Testbed, partition: Partition, random: Random) -> dict[str, object]:
    replicas = random.sample(testbed.machines, testbed.options.replicas)
    return {
        "topic": partition.topic,
        "partition": partition.index,
        "replicas": [replica.id for replica in replicas],
        "log_dirs": [str(random.choice(it.disks).data) if len(it.disks) > 1 else "any" for it in replicas],
    }


def reassign(testbed: Testbed, machine: Machine, random: Random) -> Iterator[str]:
    """Moves or reorders the replicas of a few partitions, also of internal topics, and sometimes cancels that."""
    with _holding(_reassigning) as is_free:
        moving = testbed.tool("kafka-reassign-partitions", "--list") if is_free else None
        if moving is None:
            return
        partitions = machine.node.partitions()
        if not testbed.options.retarget:
            partitions = [it for it in partitions if f"{it.topic}-{it.index}:" not in moving]
        if len(partitions) < MOVES:
            return
        moves = [_move(testbed, partition, random) for partition in random.sample(partitions, MOVES)]
        plan = testbed.folder / f"moves{next(_file_numbers)}.json"
        plan.write_text(json.dumps({"version": 1, "partitions": moves}))
        testbed.tool("kafka-reassign-partitions", "--reassignment-json-file", plan, "--execute", "--additional")
        if random.random() < 0.2:
            testbed.tool("kafka-reassign-partitions", "--reassignment-json-file", plan, "--cancel")
    yield plan.name


def elect(testbed: Testbed, machine: Machine, random: Random) -> Iterator[str]:
    testbed.tool("kafka-leader-election", "--election-type", "preferred", "--all-topic-partitions")
    yield "preferred"


def grow(testbed: Testbed, machine: Machine, random: Random) -> Iterator[str]:
    topic = random.choice(["plain", "txn", "queue", "compact"])
    count = sum(partition.topic == topic for partition in machine.node.partitions())
    if 0 < count < PARTITIONS_MAX:
        testbed.tool("kafka-topics", "--alter", "--topic", topic, "--partitions", count + 1)
        yield f"{topic} to {count + 1}"


_ALL: list[Fault] = [
    *(kill, term, pause),
    *(isolate, split, oneway, loss, reset, delay),
    *(freeze, fill, fail, wipe, power, clock),
    *(voter, demote, reassign, elect, grow),
]
FAULTS = {fault.__name__: fault for fault in _ALL}


def _inject(testbed: Testbed, name: str, random: Random, healed: threading.Event, seconds_min: int) -> None:
    seconds = max(random.choice(DURATIONS_S), seconds_min)
    machine = testbed.latest_leader() if random.random() < 0.25 else random.choice(testbed.machines)
    began = time.time()
    try:
        for description in FAULTS[name](testbed, machine, random):
            testbed.log("fault", name=name, description=description, began=began)
            healed.wait(seconds)
            testbed.log("heal", name=name, description=description)
    except Exception:  # noqa: BLE001, because the checker reports it
        testbed.log("harness", error=f"{name}: {traceback.format_exc()[-500:]}")


def _plan(options: Options, random: Random) -> Iterator[tuple[str, int]]:
    """The name of each fault, and its minimum duration. The outage is first, so that no other fault prevents it."""
    if options.outage_s:
        silent = [name for name in options.faults if name in SILENT_FAULTS]
        yield random.choice(silent or options.faults), options.outage_s
    while True:
        yield random.choice(options.faults), 0


def inject_and_heal(testbed: Testbed) -> None:
    """Injects overlapping faults for the length of the run, and then heals all."""
    options = testbed.options
    random = Random(options.seed)
    healed = threading.Event()
    threads = []
    plan = _plan(options, random)
    seconds = max(options.seconds, options.outage_s + AFTER_OUTAGE_S) if options.outage_s else options.seconds
    end = time.monotonic() + seconds
    try:
        while (remaining := end - time.monotonic()) > 0:
            name, seconds_min = next(plan)
            arguments = (testbed, name, Random(random.random()), healed, seconds_min)
            thread = threading.Thread(target=_inject, args=arguments)
            thread.start()
            threads.append(thread)
            time.sleep(min(remaining, random.expovariate(1 / options.gap_s)))
    finally:
        healed.set()
        for thread in threads:
            thread.join()
