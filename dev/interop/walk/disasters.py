"""Losses and mistakes, each followed by the manual's procedure."""

import json
import re
import shutil
import signal
import time
from collections.abc import Iterator
from copy import deepcopy
from dataclasses import replace
from random import Random
from urllib.error import HTTPError

import daily
import mirroring
from clients import rest
from model import Log, State, check_records, check_restored
from nodes import MILENA, Cluster, Failure, Node, end, spawn, until
from sites import Generation, Site
from world import World, require, step

SEGMENT = re.compile(r"t\d-([\w-]{22})/")


def restore(site: Site, node: Node, generation: str, *flags: str) -> None:
    """Chooses the generation only if the command asks for it."""
    shell, command = site.cluster.shell, ["restore", "-c", str(node.properties), *flags]
    if "--generation" in shell.attempt(*command, "--dry-run")[1]:
        command += ["--generation", generation]
    # The last backup was still copying. The model checks that the one before it is complete.
    losses = re.findall(r"^Loss: .*", shell.attempt(*command, "--dry-run")[1], re.MULTILINE)
    unfinished = "The cluster had records that the bucket does not have|lacks the offsets of \\d+ of the partitions"
    if losses and all(re.search(unfinished, it) for it in losses):
        command.append("--accept-loss")
    succeeded, output = shell.attempt(*command)
    if not succeeded and "--again" in output:
        node.wipe()
        command.append("--again")
    if not succeeded:
        shell.run(*command)


def known_after(states: list[State], seen: State) -> State:
    """The last version of each restored topic."""
    versions = ((name, topic) for state in states for name, topic in state.topics.items() if seen.log(name, 0, topic.id))
    return State(dict(versions))


def lose_and_restore(site: Site, random: Random, generation: Generation | None = None) -> tuple[list[State], State]:
    """Returns the states since the restored backup, and what the restored cluster shows."""
    cluster, first = site.cluster, site.cluster.nodes[1]
    for node in cluster.nodes.values():
        node.wipe()
    cluster.bucket.set_up(True)
    generation, keys = generation or site.generations()[-1], cluster.bucket.keys()
    if random.random() < 0.3:
        interrupted = spawn(cluster.folder / "interrupted.log", MILENA, "restore", "-c", str(first.properties), "--generation", generation.id)
        time.sleep(random.uniform(4.5, 5.5))
        end(interrupted)
        first.wipe()
    restore(site, first, generation.id)
    cluster.join(first)
    site.alter_cluster("remote.storage.deletion.enable=true")
    site.heal()
    states = site.states(generation.complete_at)
    seen = site.verify(lambda _: [])
    known = {topic.id for topic in seen.topics.values() if topic.is_tiered}
    site.orphans |= {key for key in keys if (found := SEGMENT.match(key))
                     and (found[1] not in known or f"{key.rpartition('.')[0]}.rsm-manifest" not in keys)}
    return states, seen


@step(1.5)
def lose(world: World, random: Random) -> str:
    """Loses all disks at an arbitrary moment, perhaps within a transaction."""
    site, is_open = world.site, random.random() < 0.3
    require(site.cluster.bucket.is_up or random.random() < 0.5)
    if site.cluster.bucket.is_up and (not site.generations() or random.random() < 0.3):
        site.settle()
    if is_open and daily.is_whole(site) and site.model.topics:
        writer = daily.write(world, random, daily.pick(site, random)[0], "open")
        time.sleep(2)
        del writer
    states, _ = lose_and_restore(site, random)
    seen = site.verify(lambda seen: check_restored(states, [], seen))
    site.adopt(seen, known_after(states, seen))
    site.has_lost_records = False
    site.await_backup()
    return f"{len(states) - 1} states after the backup"


@step(0.7)
def lose_standby(world: World, random: Random) -> str:
    """Restores the standby from its own bucket, and lets the mirror continue."""
    require(world.standby)
    assert world.standby
    mirroring.synchronize(world)
    world.standby.site.await_backup()
    daily.produce(world, random)
    lose_and_restore(world.standby.site, random)
    world.site.check()
    mirroring.synchronize(world)
    return ""


def require_reported(site: Site, partitions: list[str]) -> None:
    def problem() -> str | None:
        findings = " ".join(site.findings())
        return next((f"the doctor does not report the loss of {it}" for it in partitions if f" {it} " not in findings), None)
    until(problem)


def accept_lost_logs(site: Site, lost_nodes: set[int], backed_up: State, event: str) -> None:
    """Checks "If all replicas lose their disks" for the logs that only these nodes had."""
    lost = [(name, index, log) for name, index, log in site.model.logs() if set(log.replicas) <= lost_nodes]

    def check(seen: State) -> Iterator[str]:
        for name, index, log in lost:
            shown, topic = seen.log(name, index) or Log(), site.model.topics[name]
            known = backed_up.log(name, index, topic.id) or Log()
            required = {offset: it for offset, it in log.kept().items() if topic.is_tiered and offset < log.uploaded}
            yield from check_records(f"{name}-{index}", log, shown, required, topic.was_compacted)
            if shown.end < known.end:
                yield f"{name}-{index} continues at offset {shown.end}, although its backup ended at {known.end}"
            if revived := [offset for offset in shown.records if offset < known.start]:
                yield f"{name}-{index} has deleted records again, from offset {min(revived)}"
    seen = site.verify(lambda seen: (f"after {event}, {it}" for it in check(seen)))
    require_reported(site, [f"{name}-{index}" for name, index, log in lost if log.kept() and (backed_up.log(name, index) or Log()).end == log.end])
    for name, index, log in lost:
        shown = seen.topics[name].logs[index]
        site.model.topics[name].logs[index] = replace(shown, expirable=min(log.expirable, shown.end))
    site.has_lost_records |= bool(lost)
    site.move_groups_into_logs()
    site.check()
    site.await_backup()


@step(1)
def elect_uncleanly(world: World, random: Random) -> str:
    """A replica misses records that are uploaded and backed up, and then becomes the leader."""
    site, cluster = world.site, world.site.cluster
    name, topic = daily.pick(site, random, lambda it: len(it.logs[0].replicas) == 2 and all(log.end for log in it.logs))
    require(len(cluster.controllers()) == 3)
    site.settle()
    stale, leader = (cluster.nodes[id] for id in random.sample(topic.logs[0].replicas, 2))
    stale.stop(signal.SIGTERM)
    before = deepcopy(topic.logs)
    daily.record(site, daily.write(world, random, name, None))
    site.check()
    site.await_backup()
    leader.stop()
    cluster.start(stale)
    for index, log in enumerate(topic.logs):
        if set(log.replicas) == {stale.id, leader.id}:
            topic.logs[index] = replace(before[index], uploaded=0, end=log.end)
            site.has_lost_records = True
            election = ("--election-type", "unclean", "--topic", name, "--partition", str(index))
            until(lambda flags=election: None if "Successfully" in world.shell.attempt("kafka-leader-election", *cluster.connect, *flags)[1] else "no election")
    site.heal()
    site.check()
    for _ in range(3):
        daily.record(site, daily.write(world, random, name, None))
    site.settle()
    return f"node {stale.id} for {name}"


@step(1.2)
def replace_disk(world: World, random: Random) -> str:
    site, cluster = world.site, world.site.cluster
    candidates = [node for node in cluster.nodes.values() if not node.is_controller or len(cluster.controllers()) > 1]
    require(candidates)
    site.heal()
    if random.random() < 0.5 or not site.generations():
        site.settle()
    node, backed_up = random.choice(candidates), site.states(site.generations()[-1].complete_at)[0]
    old = node.directory_id()
    node.wipe()
    cluster.format(node)
    cluster.start(node)
    if node.is_controller:
        world.shell.insist("kafka-metadata-quorum", *cluster.connect, "remove-controller", "--controller-id", str(node.id), f"--controller-directory-id={old}")
        cluster.add_voter(node)
    site.heal()
    accept_lost_logs(site, {node.id}, backed_up, "a replaced disk")
    return f"of node {node.id}"


@step(0.7)
def lose_data_disks(world: World, random: Random) -> str:
    """All brokers lose their logs, including those of the internal topics. The metadata survives."""
    site, cluster = world.site, world.site.cluster
    require(cluster.has_metadata_disks and not world.standby)
    site.settle()
    generation, backed_up = site.generations()[-1], deepcopy(site.model)
    cluster.stop()
    for node in cluster.nodes.values():
        shutil.rmtree(node.data)
        cluster.format(node, "--ignore-formatted")
    site.heal()
    require_reported(site, ["_schemas-0"])
    require_no_new_id(site)
    if random.random() < 0.5:
        cluster.stop()
        site.orphans |= set(cluster.bucket.keys())  # The abandoned generation may have uploaded markers.
        states, _ = lose_and_restore(site, random, generation)
        seen = site.verify(lambda seen: check_restored(states, [], seen))
        site.adopt(seen, known_after(states, seen))
        site.has_lost_records = False
        site.await_backup()
        return "and restored"
    highest = max(id for _, state in site.history for id in state.schemas) + 100_000
    rest(cluster, "/mode/lost", {"mode": "IMPORT"}, "PUT")
    rest(cluster, "/subjects/lost/versions", {"schema": '"string"', "id": highest, "version": 1})
    site.model.offsets, site.model.shares, site.model.schemas = {}, {}, {highest: "lost"}
    site.model.accepted = {}
    site.orphans |= set(cluster.bucket.keys())  # Only the segments that a log needs are recorded again.
    accept_lost_logs(site, set(cluster.nodes), backed_up, "the loss of all data disks")
    return "and continued"


def require_no_new_id(site: Site) -> None:
    def problem() -> str | None:
        try:
            assigned = rest(site.cluster, "/subjects/early/versions", {"schema": json.dumps({"type": "record", "name": "Early", "fields": []})})
        except HTTPError as error:
            return None if "lost its records" in (text := error.read().decode()) else f"the registry fails: {text}"
        except OSError as error:
            return f"the registry does not serve: {error}"
        raise Failure(f"a registry that has lost its schemas assigns {assigned}")
    until(problem)


@step(0.7)
def recover_quorum(world: World, random: Random) -> str:
    """Two of three voters lose their disks."""
    site, cluster = world.site, world.site.cluster
    require(len(cluster.controllers()) == 3)
    site.settle()
    survivor, *lost = random.sample(cluster.controllers(), 3)
    cluster.stop()
    for node in lost:
        node.wipe()
    others = [node for node in cluster.nodes.values() if not node.is_controller]
    lists = [cluster.folder / f"logs-{node.id}.txt" for node in (survivor, *others)]
    for node, file in zip((survivor, *others), lists):
        file.write_text(world.shell.run("recover-quorum", "-c", node.properties, "--list-logs"))
    accepted = ["--ignore-newer-backup"]  # The survivor may have stopped before the last backup.
    output = world.shell.run("recover-quorum", "-c", survivor.properties, "--logs", ",".join(map(str, lists)), *accepted, "--confirm", cluster.id)
    for node in others:
        metadata = node.metadata / "__cluster_metadata-0"
        shutil.rmtree(metadata)
        metadata.mkdir()
        shutil.copy(re.findall(r"/\S+\.checkpoint", output)[-1], metadata)
    cluster.join(survivor)
    site.alter_cluster("remote.storage.deletion.enable=true")
    site.heal()
    accept_lost_logs(site, {node.id for node in lost}, deepcopy(site.model), "a recovered quorum")
    return f"on node {survivor.id}"


def start_copy(world: World, generation: str, *flags: str) -> Site:
    copy = Cluster(world.shell, "copy", 1, world.site.cluster.bucket, [*world.settings, "remote.storage.read.only=true"])
    restore(world.site, copy.nodes[1], generation, "--read-only", "--brokers", "1", *flags)
    copy.start(copy.nodes[1])
    return Site(copy)


@step(1)
def drill(world: World, _: Random) -> str:
    """Restores a copy beside the running cluster."""
    site = world.site
    require(site.cluster.bucket.is_up and site.generations())
    if not world.delays_deletions:
        site.settle()  # A copy cannot read what production deletes.
    generation = site.generations()[-1]
    copy = start_copy(world, generation.id)
    copy.verify(lambda seen: check_restored(site.states(generation.complete_at), [], seen))
    copy.cluster.nodes[1].wipe()
    return ""


def drain(world: World) -> None:
    """The last step. Without topics and without a delay, the bucket keeps little more than ten backups."""
    site, cluster = world.site, world.site.cluster
    mirroring.remove_standby(world)
    daily.settle(world, Random(0))
    for generation in site.generations()[:-1]:
        world.shell.run("restore", "-c", cluster.nodes[1].properties, "--remove-generation", generation.id)
    site.alter_cluster("remote.storage.deletion.delay.ms=0")
    for name in list(site.model.topics):
        daily.delete_topic(site, name)
    ids = {topic.id for _, state in site.history for topic in state.topics.values()}

    def leftovers() -> str | None:
        keys = cluster.bucket.keys()
        segments = [key for key in keys if SEGMENT.match(key) and key not in site.orphans]
        left = segments + [key for key in keys if "/deleted/" in key or ("/logs/" in key or "milena-streams/" in key) and not ids.isdisjoint(key.split("/"))]
        return f"the bucket keeps {len(left)} objects of deleted topics, such as {left[0]}" if left else None
    until(leftovers, 180)
