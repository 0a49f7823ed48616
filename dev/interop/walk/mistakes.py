"""Deleted topics and records, and the two ways to return them."""

import re
import signal
import time
from collections.abc import Iterator
from copy import deepcopy
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from random import Random

import daily
import mirroring
from disasters import known_after, start_copy
from model import (
    Position,
    State,
    check_equal,
    check_live,
    check_promoted,
    check_restored,
)
from nodes import MILENA, Failure, end, spawn, until
from sites import Site
from world import Moment, World, require, step


@step(1.5)
def mistake(world: World, random: Random) -> str:
    """Deletes a topic or its records, and notes the time before."""
    site = world.site
    require(world.delays_deletions)
    name, topic = daily.pick(site, random, lambda it: any(log.kept() for log in it.logs))
    if random.random() < 0.7 or not site.cluster.bucket.is_up or not site.generations():
        site.settle()
    generation = site.generations()[-1]
    world.moments.append(Moment(time.time(), generation))
    if topic.allows_deletion and random.random() < 0.4:
        daily.expire_topic(world, name, 3)
        return f"expired {name}"
    daily.delete_topic(site, name)
    return f"deleted {name}"


@step(2)
def return_by_hand(world: World, random: Random) -> str:
    """Restores the time before a mistake, and returns one topic with the separate commands of undo.md."""
    site = world.site
    require(world.moments)
    site.heal()
    site.check()
    moment = world.moments.pop(random.randrange(len(world.moments)))
    copy = start_copy(world, moment.generation.id, "--as-of", datetime.fromtimestamp(moment.time, UTC).isoformat())
    states, later = site.states(moment.generation.complete_at, moment.time), site.states(moment.time)
    seen = copy.verify(lambda seen: check_restored(states, later, seen))
    copy.adopt(seen, known_after(states, seen))
    changed = [name for name, topic in sorted(seen.topics.items())
               if (log := site.model.log(name, 0, topic.id)) is None or log.start > topic.logs[0].start]
    for name in changed[:1]:
        return_topic(world, copy, name)
    copy.cluster.nodes[1].wipe()
    return f"{len(later)} states back, returned {changed[:1]}"


def return_topic(world: World, copy: Site, name: str) -> None:
    site, topic = world.site, copy.model.topics[name]
    if name in site.model.topics:
        daily.delete_topic(site, name)
        site.check()
    replicas = 3 if "min.insync.replicas" in topic.configs and len(site.cluster.nodes) >= 3 else 1
    daily.create_topic(site, name, len(topic.logs), replicas, {"remote.storage.enable": "true"} if topic.is_tiered else {})
    command = ["mirror", "--from", copy.cluster.bootstrap, "--to", site.cluster.bootstrap, "--topics", name]
    mirror = spawn(world.shell.folder / "undo-mirror.log", MILENA, *command)
    until(lambda: mirroring.describe_lag(mirroring.status(world.shell, command)))
    world.shell.insist(*command, "--promote")
    end(mirror)
    accept_returned(site, name, State({name: topic}, of_topic(copy.model.offsets, name)))


def of_topic(offsets: dict[Position, int], name: str) -> dict[Position, int]:
    return {position: offset for position, offset in offsets.items() if position[1] == name}


def accept_returned(site: Site, name: str, expected: State) -> None:
    """The topic has the expected records, configs and groups, and nothing else has changed."""
    topic = expected.topics[name]

    def check(seen: State) -> Iterator[str]:
        if name not in seen.topics:
            yield f"{name} is not returned"
            return
        yield from check_promoted(expected, seen)
        yield from check_equal(f"the configs of the returned {name}", topic.configs, seen.topics[name].configs)
        topics = {**site.model.topics, name: seen.topics[name]}
        yield from check_live(replace(site.model, topics=topics, offsets=site.model.offsets | expected.offsets, shares=site.model.shares | expected.shares), seen)
    seen = site.verify(check)
    site.adopt(replace(seen, topics={**site.model.topics, name: seen.topics[name]}), State({**site.model.topics, name: topic}))
    site.await_backup()  # An earlier backup restores the topic as a read-only mirror.


def returnable(site: Site, name: str) -> State:
    """What `milena undo` promises for a topic, if it is deleted now."""
    starts = {position: site.model.accepted[position] for position in of_topic(site.model.shares, name)}
    state = deepcopy(State({name: site.model.topics[name]}, of_topic(site.model.offsets, name), shares=starts))
    topic = state.topics[name]
    for index, log in enumerate(topic.logs):
        for offsets in (state.offsets, state.shares) if log.start == log.end else []:
            offsets.update({position: log.end for position in offsets if position[2] == index})
    return state


def require_no_credentials(work_dir: Path) -> None:
    """A killed `milena undo` leaves the files of its node, but not its settings."""
    for file in work_dir.glob("milena-undo-*/*/*"):
        if file.is_file() and re.search(rb"secret_access_key|password=", file.read_bytes()):
            raise Failure(f"a killed command has left credentials in {file}")


def undo_command(site: Site, name: str) -> list[str]:
    cluster = site.cluster
    return ["undo", *cluster.connect, "-c", str(cluster.nodes[1].properties), "--topic", name, "--work-dir", str(cluster.folder), "--yes"]


def accept_undone(site: Site, name: str, expected: State) -> None:
    """`milena undo` also returns the replication factor."""
    accept_returned(site, name, expected)
    replicas = [[len(log.replicas) for log in it.topics[name].logs] for it in (expected, site.model)]
    for problem in check_equal(f"the replicas of the returned {name}", *replicas):
        raise Failure(problem)


@step(3)
def undo(world: World, random: Random) -> str:
    """Deletes a topic, and returns it with `milena undo`. It has records that are not in the bucket yet."""
    site, cluster = world.site, world.site.cluster
    require(world.delays_deletions)
    name, topic = daily.pick(site, random, lambda it: any(log.end for log in it.logs))
    site.heal()
    if of_topic(site.model.shares, name):
        daily.share_topic(site, name)
    site.settle()
    daily.record(site, daily.write(world, random, name, None))
    site.check()
    expected = returnable(site, name)
    daily.delete_topic(site, name)
    site.check()
    if is_recreated := random.random() < 0.3:
        daily.create_topic(site, name, 1, 1, {})
    command = [*undo_command(site, name), f"--topic-id={topic.id}"]
    if is_interrupted := random.random() < 0.4:
        interrupted = spawn(cluster.folder / "interrupted.log", MILENA, *command)
        time.sleep(random.uniform(0.5, 5))
        end(interrupted, random.choice([signal.SIGINT, signal.SIGKILL]))
        require_no_credentials(cluster.folder)
    world.shell.run(*command)
    site.model.topics.pop(name, None)
    accept_undone(site, name, expected)
    return f"{name}{', recreated' if is_recreated else ''}{', interrupted' if is_interrupted else ''}"
