"""`milena undo` at a random moment after a deletion, beside Java's clients, which create the topic again."""

import json
import signal
import subprocess
import time
from pathlib import Path
from random import Random

import daily
from launcher import KAFKA_RELEASE, kafka_classpath
from launcher.programs import SMALL_JVM
from mistakes import accept_undone, of_topic, returnable, undo_command
from model import Log, Record, Topic
from nodes import Failure, end, spawn, until
from sites import Site
from world import World, require, step


def start_java(site: Site, log: Path, tool: str, name: str, *flags: str) -> subprocess.Popen[bytes]:
    java = ["java", *kafka_classpath(KAFKA_RELEASE), *SMALL_JVM, f"org.apache.kafka.tools.{tool}"]
    return spawn(log, *java, *site.cluster.connect, "--topic", name, *flags)


def add_acknowledged(topic: Topic, output: Path) -> None:
    """Adds the producer's records. Once the offsets of a partition begin again, they belong to the next topic."""
    recreated: set[int] = set()
    for line in output.read_text().splitlines():
        if "producer_send_success" in line and line.endswith("}"):
            sent = json.loads(line)
            log = topic.logs[sent["partition"]]
            if sent["offset"] < log.end:
                recreated.add(sent["partition"])
            if sent["partition"] not in recreated:
                log.records[sent["offset"]] = Record(sent["key"], sent["value"])
                log.end = sent["offset"] + 1


def add_unacknowledged(topic: Topic, returned: Topic) -> None:
    """The records that were in flight at the deletion can return too."""
    for log, shown in zip(topic.logs, returned.logs):
        log.records |= {offset: record for offset, record in shown.records.items() if offset >= log.end}
        log.end = max(log.end, shown.end)


def change_last(site: Site, random: Random, name: str) -> None:
    """Makes changes that no backup has yet."""
    topic = site.model.topics[name]
    if len(topic.logs) < 3 and random.random() < 0.4:
        site.tool("kafka-topics", "--alter", "--topic", name, "--partitions", str(len(topic.logs) + 1))
        topic.logs.append(Log(replicas=list(topic.logs[0].replicas)))
    if random.random() < 0.4:
        daily.alter(site, name, {"max.message.bytes": str(random.randint(2_000_000, 3_000_000))})
    site.commit("g1", name, 0, random.randint(topic.logs[0].start, topic.logs[0].end))


def follow_refusals(site: Site, name: str, topic_id: str) -> list[str]:
    """Does what the command advises until it succeeds, and returns what that was."""
    command = undo_command(site, name)
    remedies: list[str] = []
    for _ in range(4):
        succeeded, output = site.cluster.shell.attempt(*command)
        if succeeded:
            return remedies
        if "has records" in output:
            site.cluster.shell.attempt("kafka-topics", *site.cluster.connect, "--delete", "--topic", name)
            remedies.append("deleted again")
        elif "Choose one with --topic-id" in output and topic_id in output:
            command.append(f"--topic-id={topic_id}")
            remedies.append("chosen")
        else:
            break
    raise Failure(f"milena undo fails beside clients: {output.strip()[-600:]}")


@step(2)
def undo_beside_clients(world: World, random: Random) -> str:
    """A consumer runs throughout, and a producer until some time after the deletion. No regular backup helps."""
    site = world.site
    require(world.delays_deletions)
    name, topic = daily.pick(site, random, lambda it: it.logs[0].end)
    site.heal()
    if of_topic(site.model.shares, name):
        daily.share_topic(site, name)
    site.settle()
    site.alter_cluster("remote.storage.backup.interval.ms=300000")
    consumed, produced = (site.cluster.folder / f"java-{it}{next(world.serials)}.log" for it in ("consumer", "producer"))
    consumer = start_java(site, consumed, "consumer.ConsoleConsumer", name, "--formatter-property", "print.offset=true")
    producer = start_java(site, produced, "VerifiableProducer", name, "--throughput", "50", "--repeating-keys", "25")
    until(lambda: None if "Offset:" in consumed.read_text() else "Java's consumer receives nothing")
    change_last(site, random, name)
    if random.random() < 0.4:
        end(producer, signal.SIGTERM)
    site.tool("kafka-topics", "--delete", "--topic", name)
    time.sleep(random.choice([0, random.uniform(0, 4)]))
    end(producer)
    remedies = follow_refusals(site, name, topic.id)
    end(consumer, signal.SIGTERM)
    site.tool("kafka-configs", "--alter", "--entity-type", "brokers", "--entity-default", "--delete-config", "remote.storage.backup.interval.ms")
    add_acknowledged(topic, produced)
    add_unacknowledged(topic, site.verify(lambda seen: [] if name in seen.topics else [f"{name} is not returned"]).topics[name])
    site.remember()
    expected = returnable(site, name)
    daily.forget_topic(site, name)
    accept_undone(site, name, expected)
    return ", ".join([name, *remedies])
