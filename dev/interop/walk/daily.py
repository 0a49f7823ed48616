"""The steps of clients and of routine operation."""

import json
import os
import signal
import time
from collections.abc import Callable
from random import Random

from clients import GROUPS, SHARE_GROUP, Writer, accept_records, rest
from launcher import apache_kafka, milena
from model import Log, Record, State, Topic
from nodes import Failure, encryption_settings, until
from sites import PROPAGATION, Site
from world import World, require, step

NAMES = ("t0", "t1", "t2", "t3")
TIERED = {"remote.storage.enable": "true", "local.retention.ms": "1000"}
KINDS: list[dict[str, str]] = [*[TIERED] * 3, *[{"cleanup.policy": "compact"}] * 2, {"cleanup.policy": "compact,delete"}, {}]


def pick(site: Site, random: Random, condition: Callable[[Topic], object] = lambda _: True) -> tuple[str, Topic]:
    """The choice changes little if a topic is missing, which helps shrinking."""
    names = [name for name in random.sample(NAMES, len(NAMES)) if name in site.model.topics and condition(site.model.topics[name])]
    require(names)
    return names[0], site.model.topics[names[0]]


def writable(site: Site, topic: Topic) -> list[int]:
    running = {node.id for node in site.cluster.running()}
    needed = int(topic.configs.get("min.insync.replicas", 1))
    return [index for index, log in enumerate(topic.logs) if len(running & set(log.replicas)) >= min(needed, len(log.replicas))]


def is_whole(site: Site) -> bool:
    return len(site.cluster.running()) == len(site.cluster.nodes)


def alter(site: Site, name: str, configs: dict[str, str]) -> None:
    site.tool("kafka-configs", "--alter", "--topic", name, "--add-config", ",".join(f"{k}=[{v}]" for k, v in configs.items()))
    site.model.topics[name].configs |= configs
    site.remember()


def create_topic(site: Site, name: str, partitions: int, replicas: int, configs: dict[str, str]) -> None:
    flags = [word for key, value in configs.items() for word in ("--config", f"{key}={value}")]
    site.tool("kafka-topics", "--create", "--topic", name, "--partitions", str(partitions), "--replication-factor", str(replicas), *flags)
    seen = site.verify(lambda seen: [] if seen.log(name, partitions - 1) else [f"{name} does not appear"])
    site.model.topics[name] = Topic(seen.topics[name].id, dict(configs), seen.topics[name].logs)
    site.remember()


def delete_topic(site: Site, name: str) -> None:
    site.tool("kafka-topics", "--delete", "--topic", name)
    forget_topic(site, name)


def forget_topic(site: Site, name: str) -> None:
    site.model.topics.pop(name, None)
    site.model.offsets = {key: offset for key, offset in site.model.offsets.items() if key[1] != name}
    site.model.shares = {key: offset for key, offset in site.model.shares.items() if key[1] != name}
    site.model.accepted = {key: offset for key, offset in site.model.accepted.items() if key[1] != name}
    site.remember()


def write(world: World, random: Random, name: str, transactional_id: str | None) -> Writer:
    indexes = writable(world.site, world.site.model.topics[name])
    require(indexes)
    writer = Writer(world.site.cluster, random.choice(["none", "lz4", "zstd"]), transactional_id)
    writer.send(new_records(world, random, name, indexes, bool(transactional_id)))
    writer.flush()
    return writer


def new_records(world: World, random: Random, name: str, indexes: list[int], is_transactional: bool = False) -> list[tuple[str, int, Record]]:
    values = [None if random.random() < 0.15 else f"value {next(world.serials)}" for _ in range(random.randint(3, 40))]
    return [(name, random.choice(indexes), Record(f"k{random.randrange(25)}", it, is_transactional)) for it in values]


def record(site: Site, writer: Writer) -> None:
    for name, index, offset, written in writer.acknowledged:
        log = site.model.topics[name].logs[index]
        if offset < log.end or offset in log.records:
            raise Failure(f"{name}-{index} has assigned the offset {offset} again")
        log.records[offset] = written


@step(3)
def create(world: World, random: Random) -> str:
    site, free = world.site, [name for name in NAMES if name not in world.site.model.topics]
    require(free)
    replicas = min(random.choice([1, 2, 2, 3, 3]), len(site.cluster.running()))
    configs = random.choice(KINDS) | ({"min.insync.replicas": "2"} if replicas == 3 else {})
    create_topic(site, free[0], random.randint(1, 2), replicas, configs)
    return f"{free[0]}, {replicas} replicas, {configs}"


@step(1)
def delete(world: World, random: Random) -> str:
    name, _ = pick(world.site, random)
    delete_topic(world.site, name)
    return name


@step(0.7)
def add_partition(world: World, random: Random) -> str:
    name, topic = pick(world.site, random, lambda it: len(it.logs) < 3 and len(it.logs[0].replicas) <= len(world.site.cluster.running()))
    world.site.tool("kafka-topics", "--alter", "--topic", name, "--partitions", str(len(topic.logs) + 1))
    topic.logs.append(Log())
    return name


@step(12)
def produce(world: World, random: Random) -> str:
    names = [name for name, topic in sorted(world.site.model.topics.items()) if writable(world.site, topic) and random.random() < 0.8]
    for name in names:
        record(world.site, write(world, random, name, None))
    return " ".join(names)


@step(6)
def transact(world: World, random: Random) -> str:
    """A transaction, which can span segments and backups, enclose other records, and commit an offset."""
    site, (name, topic), commits = world.site, pick(world.site, random), random.random() < 0.5
    require(is_whole(site) or len(site.cluster.controllers()) > 1)
    writer, position = write(world, random, name, random.choice(["x", "y"])), None
    if random.random() < 0.4:
        time.sleep(random.choice([0, 2]))
        record(site, write(world, random, name, None))
    if random.random() < 0.3:
        position = random.choice(GROUPS), name, 0
        writer.send_offset(*position, topic.logs[0].end)
    writer.finish(commits)
    if commits:
        record(site, writer)
        site.model.offsets |= {position: topic.logs[0].end} if position else {}
    for _, index, offset, _ in writer.acknowledged:
        topic.logs[index].end = max(topic.logs[index].end, offset + 2, max(topic.logs[index].records, default=0) + 2)
    return f"{name}, {'committed' if commits else 'aborted'}"


@step(5)
def consume(world: World, random: Random) -> str:
    (name, topic), group = pick(world.site, random), random.choice(GROUPS)
    for index, log in enumerate(topic.logs):
        first = min(max(log.start, world.site.model.offsets.get((group, name, index), 0)), log.end)
        world.site.commit(group, name, index, random.choice([log.end, random.randint(first, log.end)]))
    return f"{group} in {name}"


@step(2)
def share(world: World, random: Random) -> str:
    """The share group accepts all records of a topic."""
    site = world.site
    require(is_whole(site) and site.cluster.bucket.is_up)
    name, _ = pick(site, random)
    share_topic(site, name)
    return name


def share_topic(site: Site, name: str) -> None:
    def learn_starts() -> State:
        seen = site.verify(lambda _: [])
        site.model.shares |= {position: start for position, start in seen.shares.items() if position[1] == name}
        site.remember()
        return seen
    site.cluster.shell.insist("kafka-share-groups", *site.cluster.connect, "--group", SHARE_GROUP, "--topic", name, "--reset-offsets", "--to-earliest", "--execute")
    seen = learn_starts()
    # Compaction can remove a last tombstone.
    ends = {index: max((offset + 1 for offset, it in log.records.items() if it.value), default=0) for index, log in enumerate(seen.topics[name].logs)}
    accepted = accept_records(site.cluster, name, ends)
    site.model.accepted |= {position: accepted.get(position[2], start) for position, start in seen.shares.items() if position[1] == name}
    learn_starts()


@step(2)
def kill_while_writing(world: World, random: Random) -> str:
    """Kills one node or all while a producer keeps sending. Each record must be acknowledged and stored once."""
    site, cluster = world.site, world.site.cluster
    name, topic = pick(site, random)
    site.heal()
    victims = random.choice([list(cluster.nodes.values()), [random.choice(list(cluster.nodes.values()))]])
    writer, kill_at = Writer(cluster, random.choice(["none", "lz4"]), None), random.randint(2, 6)
    for turn in range(8):
        writer.send(new_records(world, random, name, list(range(len(topic.logs)))))
        writer.producer.poll(random.uniform(0, 0.02))
        for node in victims if turn == kill_at else []:
            node.stop()
    site.heal()
    writer.flush()
    record(site, writer)
    return f"nodes {[node.id for node in victims]}, in {name}"


@step(0.7)
def rotate_key(world: World, _: Random) -> str:
    require(world.key_pairs)
    world.site.heal()
    world.key_pairs += 1
    world.settings += encryption_settings(world.key_pairs)
    world.site.cluster.stop(signal.SIGTERM)
    world.site.cluster.reconfigure(encryption_settings(world.key_pairs))
    world.site.heal()
    return f"to pair {world.key_pairs}"


@step(0.7)
def grant(world: World, random: Random) -> str:
    principal = f"User:u{random.randrange(4)}"
    action = ["--remove", "--force"] if principal in world.site.model.acls else ["--add"]
    world.site.tool("kafka-acls", *action, "--allow-principal", principal, "--operation", "Read", "--topic", "t0")
    world.site.model.acls ^= {principal}
    return f"{action[0]} {principal}"


@step(0.7)
def register(world: World, _: Random) -> str:
    site, subject = world.site, f"s{next(world.serials)}"
    require(is_whole(site))
    schema = json.dumps({"type": "record", "name": subject, "fields": []})
    id = rest(site.cluster, f"/subjects/{subject}/versions", {"schema": schema})["id"]
    if any(id in state.schemas for _, state in site.history):
        raise Failure(f"the schema id {id} is assigned again")
    site.model.schemas[id] = subject
    return f"{subject} as {id}"


@step(1.5)
def toggle_tiering(world: World, random: Random) -> str:
    name, topic = pick(world.site, random, lambda it: not it.is_compacted and not it.is_expiring)
    if not topic.is_tiered:
        alter(world.site, name, TIERED)
        return f"{name} on"
    for log in topic.logs:
        log.expirable, log.uploaded = log.end, 0
    alter(world.site, name, {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
    return f"{name} off"


@step(1)
def expire(world: World, random: Random) -> str:
    """Shortens the retention for a moment."""
    name, _ = pick(world.site, random, lambda it: it.allows_deletion)
    expire_topic(world, name, random.choice([0.5, 3]))
    return name


def expire_topic(world: World, name: str, seconds: float) -> None:
    alter(world.site, name, {"retention.ms": "1000"})
    time.sleep(seconds)
    alter(world.site, name, {"retention.ms": "-1"})
    time.sleep(PROPAGATION * (5 if world.standby else 1))


@step(1)
def change_policy(world: World, random: Random) -> str:
    name, topic = pick(world.site, random, lambda it: not it.is_tiered)
    policy = random.choice([it for it in ("delete", "compact", "compact,delete") if it != topic.configs.get("cleanup.policy", "delete")])
    alter(world.site, name, {"cleanup.policy": policy})
    return f"{name} to {policy}"


@step(0.5)
def purge_tombstones(world: World, random: Random) -> str:
    """Erases keys at once. A mirror could miss those tombstones, as its manual says."""
    require(not world.standby)
    name, _ = pick(world.site, random, lambda it: it.is_compacted)
    alter(world.site, name, {"delete.retention.ms": "100"})
    for _ in range(3):
        record(world.site, write(world, random, name, None))
        time.sleep(1)
    alter(world.site, name, {"delete.retention.ms": "600000"})
    return name


@step(1.5)
def delete_records(world: World, random: Random) -> str:
    site = world.site
    require(is_whole(site) and site.cluster.bucket.is_up)
    name, topic = pick(site, random, lambda it: it.allows_deletion and any(log.start < log.end for log in it.logs))
    index, log = random.choice([it for it in enumerate(topic.logs) if it[1].start < it[1].end])
    offset, file = random.choice([log.end, *(random.randint(log.start + 1, log.end) for _ in range(3))]), world.shell.folder / "delete.json"
    file.write_text(json.dumps({"version": 1, "partitions": [{"topic": name, "partition": index, "offset": offset}]}))
    until(lambda: None if "low_watermark" in site.tool("kafka-delete-records", "--offset-json-file", str(file)) else "DeleteRecords fails")
    log.start = offset
    time.sleep(PROPAGATION)
    return f"{name}-{index} below {offset}"


@step(2)
def reassign(world: World, random: Random) -> str:
    site, (name, topic) = world.site, pick(world.site, random)
    require(len(site.cluster.nodes) > 1)
    site.heal()
    moves = [{"topic": name, "partition": index, "replicas": random.sample(sorted(site.cluster.nodes), len(log.replicas))}
             for index, log in enumerate(topic.logs)]
    (file := world.shell.folder / "moves.json").write_text(json.dumps({"version": 1, "partitions": moves}))
    site.tool("kafka-reassign-partitions", "--reassignment-json-file", str(file), "--execute")
    until(lambda: None if "No partition" in site.tool("kafka-reassign-partitions", "--list") else "the reassignment does not end")
    world.shell.attempt("kafka-leader-election", *site.cluster.connect, "--election-type", "preferred", "--all-topic-partitions")
    return f"{name} to {[it['replicas'] for it in moves]}"


@step(0.7)
def scale(world: World, _: Random) -> str:
    """Adds a broker, or decommissions the added one."""
    site, cluster = world.site, world.site.cluster
    site.heal()
    if added := next((node for node in cluster.nodes.values() if not node.is_controller), None):
        command = ("decommission", *cluster.connect, "--broker", str(added.id), "--execute")
        world.shell.insist(*command, "--no-wait")
        added.stop(signal.SIGTERM)
        world.shell.insist(*command)
        cluster.nodes.pop(added.id).wipe()
        return f"removed {added.id}"
    added = cluster.add_node(10 + next(world.serials), is_controller=False)
    cluster.format(added)
    cluster.start(added)
    return f"added {added.id}"


@step(0.7)
def balance(world: World, _: Random) -> str:
    require(len(world.site.cluster.nodes) > 1)
    world.site.heal()
    world.shell.insist("balance", *world.site.cluster.connect, "--execute")
    return ""


@step(0.7)
def roll(world: World, _: Random) -> str:
    """Restarts one node at a time."""
    world.site.heal()
    for node in world.site.cluster.nodes.values():
        node.stop(signal.SIGTERM)
        world.site.heal()
    return ""


@step(1.5)
def stop(world: World, random: Random) -> str:
    """Leaves one node down."""
    cluster = world.site.cluster
    candidates = [node for node in cluster.nodes.values() if not node.is_controller or len(cluster.controllers()) > 1]
    require(candidates and is_whole(world.site) and cluster.bucket.is_up)
    world.site.heal()
    node, how = random.choice(candidates), random.choice([signal.SIGTERM, signal.SIGKILL])
    node.stop(how)
    until(lambda: None if world.site.problems() else f"the doctor does not miss node {node.id}")
    return f"node {node.id} with {how.name}"


@step(1.5)
def restart(world: World, random: Random) -> str:
    cluster, how = world.site.cluster, random.choice([signal.SIGTERM, signal.SIGKILL])
    time.sleep(PROPAGATION)
    cluster.stop(how)
    cluster.start()
    return f"all nodes with {how.name}"


@step(1)
def outage(world: World, random: Random) -> str:
    require(world.site.cluster.bucket.is_up)
    world.site.await_backup()
    world.site.cluster.bucket.set_up(False)
    if random.random() < 0.5:
        until(lambda: None if world.site.problems() else "the doctor does not miss the bucket")
    return "of the bucket"


@step(2)
def heal(world: World, _: Random) -> str:
    require(not is_whole(world.site) or not world.site.cluster.bucket.is_up)
    world.site.heal()
    return ""


@step(2.5)
def settle(world: World, _: Random) -> str:
    world.site.settle()
    until(lambda: f"the doctor reports {found}" if (found := world.site.problems()) else None)
    return ""


@step(0.5)
def visit_kafka(world: World, random: Random) -> str:
    """Runs one node as Apache Kafka for a while. WALK_KAFKA names the release."""
    site, release = world.site, os.environ.get("WALK_KAFKA")
    require(release and not world.standby and site.model.topics and not any(it.is_tiered for it in site.model.topics.values()))
    site.heal()
    node = random.choice(list(site.cluster.nodes.values()))
    node.stop(signal.SIGTERM)
    node.server = apache_kafka(release)
    site.cluster.start(node)
    node.server = milena()
    site.heal()
    world.shell.attempt("kafka-leader-election", *site.cluster.connect, "--election-type", "preferred", "--all-topic-partitions")
    for action in (produce, consume, produce):
        action(world, random)
    node.stop(signal.SIGTERM)
    site.heal()
    return f"on node {node.id}"
