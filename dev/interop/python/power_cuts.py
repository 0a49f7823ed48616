"""Cuts the power of nodes under load, on real ext4 and XFS, and checks what docs/durability.md promises.

Each node has a file system of its own, in a loop-mounted image. A cut kills the node and shuts that file system down
without flushing its journal, so the kernel discards whatever was not synced. Before every other cut, random parts of
the files are written back, as the kernel may do at any time. A device's own write cache is not modelled.

It needs root, mkfs.ext4, mkfs.xfs, unshare, ip and confluent-kafka, and runs in namespaces of its own. MILENA_BIN names
the binary, and KEEP=1 keeps the logs and images of a failure. Exit status: 0 if every promise holds, 1 if one does not,
2 if the test could not run, and 3 if this machine cannot create namespaces or mount an image.
"""
import argparse
import collections
import ctypes
import itertools
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from pathlib import Path

from confluent_kafka import (
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
    admin,
)

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from launcher import Cluster, LaunchError, Node, machines, replication_settings

WRITE_AND_WAIT = 7  # the flags of sync_file_range
TIMEOUT_SECONDS = 90
PARTITIONS = 2

# flushes: "nothing", "transactions" or "all". With late_seconds, the other nodes crash together with the victims but keep
# their page cache, and the victims return so much later than they do.
Scene = collections.namedtuple("Scene", "nodes victims flushes late_seconds", defaults=[0])
SCENES = {
    "one-default": Scene(1, 1, "nothing"),
    "one-flushed": Scene(1, 1, "all"),
    "one-transactions": Scene(1, 1, "transactions"),
    "one-of-three-default": Scene(3, 1, "nothing"),
    "one-of-three-late": Scene(3, 1, "nothing", late_seconds=120),
    "three-default": Scene(3, 3, "nothing"),
    "three-transactions": Scene(3, 3, "transactions"),
    "three-flushed": Scene(3, 3, "all"),
}
MOMENTS = ["under load", "again during recovery", "after kill -9 and a restart", "during a stop", "after a clean stop"]
COMPACT = {"cleanup.policy": "compact", "segment.ms": "300", "min.cleanable.dirty.ratio": "0.01"}
TOPICS = {
    "events": {},
    "rolling": {"segment.ms": "400", "retention.bytes": "300000"},
    "payments": {"segment.ms": "700", "flush.messages": "1"},
    "table": COMPACT,
    "ledger": {"segment.ms": "300"},
    "balances": COMPACT,
}
PLAIN, TRANSACTIONAL = ["events", "rolling", "payments", "table"], ["ledger", "balances"]


class Violation(Exception):
    """A promise does not hold."""


class Unsupported(Exception):
    """This machine cannot run the test."""


def require(holds, message):
    if not holds:
        raise Violation(message)


def eventually(what, attempt):
    """The first true result of `attempt`."""
    deadline, reason = time.monotonic() + TIMEOUT_SECONDS, ""
    while time.monotonic() < deadline:
        try:
            if result := attempt():
                return result
        except KafkaException as error:
            reason = f": {error}"
        time.sleep(0.1)
    raise Violation(f"waited {TIMEOUT_SECONDS} s until {what}{reason}")


# Machines

class Disk(machines.Disk):
    def write_back_some(self):
        """Leaves torn ends, holes, and files that are ahead of others."""
        sync_range = ctypes.CDLL(None).sync_file_range
        for path in self.root.rglob("*"):
            if path.is_file() and random.random() < 0.5:
                start, end = sorted(random.randint(0, path.stat().st_size) for _ in range(2))
                start, length = random.choice([(0, 0), (0, end), (end, 0), (start, end - start)])  # 0: to the end
                with open(path) as file:
                    sync_range(file.fileno(), ctypes.c_int64(start), ctypes.c_int64(length), WRITE_AND_WAIT)
        self.write_synced("commits-the-journal", b"x")

    def write_synced(self, name, content):
        with open(self.root / name, "ab", buffering=0) as file:
            file.write(content)
            os.fsync(file.fileno())


def control(folder, kind):
    """Shows that a cut takes the unsynced bytes of a file, and only those."""
    try:
        disk = Disk(folder / f"control-{kind}", kind)
    except LaunchError as error:
        raise Unsupported(f"an image with {kind} cannot be mounted") from error
    disk.write_synced("file", b"s" * 8192)
    with open(disk.root / "file", "ab") as file:
        file.write(b"u" * 8192)
    disk.shut_down()
    disk.unmount()
    disk.mount()
    if (disk.root / "file").read_bytes().rstrip(b"\0") != b"s" * 8192:
        raise RuntimeError(f"a cut of {kind} does not discard exactly the unsynced bytes")
    disk.unmount()
    print(f"{kind} control: the synced half of a file survives, the unsynced half is lost", flush=True)


def create_nodes(folder, kind, scene):
    """Formats the nodes of a scene. Each has its `disk`."""
    cluster = Cluster(folder, settings_of(scene))
    for number in range(1, scene.nodes + 1):
        disk = Disk(folder / f"disk{number}", kind)
        cluster.add(number, log_dirs=[disk.root / "kafka/data"]).disk = disk
    cluster.format_all()
    return list(cluster.nodes.values())


def are_ready(nodes):
    """Checks every node first, so that one that has exited is reported while another still starts."""
    try:
        for node in nodes:
            node.require_alive()
    except LaunchError as error:
        raise Violation(error) from None
    return all(node.id in node.brokers() for node in nodes)


def start(nodes):
    for node in random.sample(nodes, len(nodes)):
        node.launch()
    eventually("the nodes serve", lambda: are_ready(nodes))


def send(nodes, number):
    for node in nodes:
        node.send_signal(number)


def stop(nodes, number=signal.SIGKILL):
    send(nodes, number)
    eventually("the nodes have stopped", lambda: not any(node.is_running for node in nodes))


def cut(nodes, writes_back=False):
    send(nodes, signal.SIGKILL)
    if writes_back:
        stop(nodes)
        for node in nodes:
            node.disk.write_back_some()
    for node in nodes:
        node.disk.shut_down()
    stop(nodes)
    for node in nodes:
        node.disk.unmount()
        node.disk.mount()


# Clients

def client(kind, servers, **settings):
    common = {"bootstrap.servers": servers, "log_level": 0}
    common |= {"reconnect.backoff.max.ms": 200, "retry.backoff.max.ms": 200}
    return kind(common | {key.replace("_", "."): value for key, value in settings.items()})


def results(futures):
    return [future.result() for future in futures.values()]


def name_of(record):
    return record.headers()[0][1].decode()


def acl(kind, principal):
    return kind(admin.ResourceType.TOPIC, "guarded", admin.ResourcePatternType.LITERAL, principal, "*",
                admin.AclOperation.READ, admin.AclPermissionType.ALLOW)


class Load:
    """Runs in a process of its own, until it is killed. Prints each acknowledgement as a line."""

    def __init__(self, servers, round_number):
        self.servers, self.numbers = servers, itertools.count(int(round_number) * 1_000_000)
        jobs = [(self.produce, codec) for codec in ("none", "lz4", "zstd")]
        jobs += [(self.transact, "a"), (self.transact, "b"), (self.commit,), (self.consume,), (self.administer,)]
        for job, *arguments in jobs:
            threading.Thread(target=job, args=arguments, daemon=True).start()
        time.sleep(10 * TIMEOUT_SECONDS)

    def note(self, *fact):
        os.write(1, json.dumps(fact).encode() + b"\n")

    def note_record(self, record, name):
        self.note("record", record.topic(), record.partition(), record.offset(), record.key().decode(), name)

    def produce(self, codec):
        producer = client(Producer, self.servers, enable_idempotence=True, linger_ms=0, compression_type=codec)
        while True:
            for topic in PLAIN:
                name = str(next(self.numbers))
                value = None if random.random() < 0.1 else random.randbytes(random.choice([20, 200, 3000]))
                producer.produce(topic, value, str(random.randrange(300)), headers={"name": name},
                                 on_delivery=lambda error, record, name=name: error or self.note_record(record, name))
            producer.flush(1)
            time.sleep(0.005)

    def transact(self, owner):
        producer = client(Producer, self.servers, transactional_id=owner, linger_ms=0)
        group = client(Consumer, self.servers, group_id=owner).consumer_group_metadata()
        producer.list_topics()
        producer.init_transactions()
        for number in self.numbers:
            producer.begin_transaction()
            for topic, partition in itertools.product(TRANSACTIONAL, range(PARTITIONS)):
                producer.produce(topic, b"x" * 100, str(number), partition, headers={"name": str(number)})
            producer.send_offsets_to_transaction([TopicPartition("events", 0, number)], group)
            producer.flush()
            if random.random() < 0.4:
                producer.abort_transaction()
            else:
                self.note("committing", number, owner)
                producer.commit_transaction()
                self.note("committed", number)
            time.sleep(0.01)

    def commit(self):
        consumer = client(Consumer, self.servers, group_id="plain")
        for number in self.numbers:
            if not consumer.commit(offsets=[TopicPartition("events", 0, number)], asynchronous=False)[0].error:
                self.note("offset", number)
            time.sleep(0.01)

    def consume(self):
        """What a consumer has seen must survive like what a producer was promised."""
        consumer = client(Consumer, self.servers, group_id="unused", enable_auto_commit=False)
        consumer.assign([TopicPartition(topic, p, -1) for topic in PLAIN for p in range(PARTITIONS)])
        while True:
            if (record := consumer.poll(1)) is not None and not record.error():
                self.note_record(record, name_of(record))

    def administer(self):
        """Creates and deletes the same few topics. A config and a record tell their generations apart."""
        cluster = client(admin.AdminClient, self.servers)
        existing = set(cluster.list_topics().topics)
        for number in self.numbers:
            topic = f"short-{random.randrange(3)}"
            self.note("topic", topic, "changing", number)
            if topic in existing:
                results(cluster.delete_topics([topic]))
                self.note("topic", topic, "deleted", number)
            else:
                config = {"retention.bytes": str(number), "flush.messages": "1"}
                results(cluster.create_topics([admin.NewTopic(topic, 1, config=config)]))
                self.note("topic", topic, "created", number)
                time.sleep(0.1)
                producer = client(Producer, self.servers, enable_idempotence=True, linger_ms=0)
                producer.produce(topic, b"x", "k", headers={"name": str(number)},
                                 on_delivery=lambda error, _, fact=(topic, "written", number):
                                 error or self.note("topic", *fact))
                producer.flush()
            existing ^= {topic}
            results(cluster.create_acls([acl(admin.AclBinding, f"User:{number}")]))
            self.note("acl", f"User:{number}")
            time.sleep(0.05)


def read(servers, partitions, isolation="read_uncommitted"):
    """{(topic, partition): {offset: (key, name)}}"""
    consumer = client(Consumer, servers, group_id="unused", enable_auto_commit=False, enable_partition_eof=True,
                      check_crcs=True, isolation_level=isolation, fetch_wait_max_ms=20, auto_offset_reset="earliest")
    consumer.assign([TopicPartition(*partition, -2) for partition in partitions])
    logs, unfinished = {partition: {} for partition in partitions}, set(partitions)

    def read_more():
        for record in consumer.consume(100_000, 0.05):
            partition, error = (record.topic(), record.partition()), record.error()
            if error:
                require(error.code() == KafkaError._PARTITION_EOF, f"{partition} cannot be read: {error}")
                unfinished.discard(partition)
            else:
                logs[partition][record.offset()] = record.key().decode(), name_of(record)
        return not unfinished

    try:
        eventually("all partitions are read", read_more)
    finally:
        consumer.close()
    return logs


def is_in_sync(servers):
    topics = client(admin.AdminClient, servers).list_topics(timeout=5).topics.values()
    return all(p.leader > 0 and len(p.isrs) == len(p.replicas) for t in topics for p in t.partitions.values())


# Promises

class Promises:
    """The acknowledgements since the cluster was formatted."""

    def __init__(self, servers, counts):
        self.servers, self.counts = servers, counts
        self.records = collections.defaultdict(set)
        self.committing, self.committed, self.offset, self.topics, self.acls = {}, set(), None, {}, set()

    def add(self, lines):
        for fact in map(json.loads, lines):
            match fact:
                case "record", topic, partition, offset, key, name:
                    self.counts["records"] += (offset, key, name) not in self.records[topic, partition]
                    self.records[topic, partition].add((offset, key, name))
                case "committing", number, owner:
                    self.committing[number] = owner
                case "committed", number:
                    self.committed.add(number)
                case "offset", number:
                    self.offset = number
                case "topic", topic, state, number:
                    self.topics[topic] = state, str(number)
                case "acl", principal:
                    self.acls.add(principal)

    def check_records(self, is_all_promised):
        for (topic, partition), log in read(self.servers, list(itertools.product(PLAIN, range(PARTITIONS)))).items():
            where, promised = f"{topic}-{partition}", self.records[topic, partition]
            first = min(log, default=0) if topic == "rolling" else 0
            newest = {key: offset for offset, (key, _) in log.items()} if topic == "table" else {}
            lost = {(offset, key, name) for offset, key, name in promised if log.get(offset) != (key, name)
                    and (offset in log or first <= offset > newest.get(key, -1))}
            if is_all_promised or "flush.messages" in TOPICS[topic]:
                require(not lost, f"{where} has lost {len(lost)} records, from {min(lost, default=None)} on")
            else:
                self.counts["unsynced"] += len(lost)
                promised -= lost
            require(len(set(log.values())) == len(log), f"{where} has duplicates")
            require(topic == "table" or list(log) == list(range(first, first + len(log))), f"{where} has a gap")

    def check_transactions(self):
        for owner in "ab":  # ends the open transactions
            eventually("transactions begin again", lambda owner=owner: [
                client(Producer, self.servers, transactional_id=owner).init_transactions(20)])
        logs = read(self.servers, list(itertools.product(TRANSACTIONAL, range(PARTITIONS))), "read_committed")
        visible = collections.Counter(int(name) for log in logs.values() for _, name in log.values())
        for message, numbers in [
            ("committed transactions are missing", self.committed - set(visible)),
            ("aborted transactions are visible", set(visible) - set(self.committing)),
            ("transactions are not atomic", [number for number, count in visible.items() if count != len(logs)]),
        ]:
            require(not numbers, f"{len(numbers)} {message}, such as {sorted(numbers)[:3]}")
        for owner in "ab":
            last = max((number for number in visible if self.committing[number] == owner), default=None)
            require(last in (None, self.offset_of(owner)), f"the group {owner} is not at its last transaction {last}")
        self.counts["transactions"] = len(visible)

    def check_offset_commits(self):
        require(not self.offset or self.offset_of("plain") >= self.offset, f"the commit of {self.offset} is lost")

    def offset_of(self, group):
        consumer = client(Consumer, self.servers, group_id=group)
        found = eventually("offsets are served", lambda: consumer.committed([TopicPartition("events", 0)], 10))
        consumer.close()
        return found[0].offset

    def check_metadata(self):
        cluster = client(admin.AdminClient, self.servers)
        existing = cluster.list_topics(timeout=TIMEOUT_SECONDS).topics
        for topic, (state, number) in self.topics.items():
            if state != "changing":
                require((topic in existing) == (state != "deleted"), f"{topic} was {state}, which is undone")
            if state in ("created", "written"):
                config, = results(cluster.describe_configs([admin.ConfigResource("topic", topic)]))
                require(config["retention.bytes"].value == number, f"{topic} has an older config")
                names = [name for _, name in read(self.servers, [(topic, 0)])[topic, 0].values()]
                require(names == [number] or (state, names) == ("created", []), f"{topic} of {number} has {names}")
        stored = {binding.principal for binding in cluster.describe_acls(acl(admin.AclBindingFilter, None)).result()}
        require(self.acls <= stored, f"the ACLs of {self.acls - stored} are lost")


def wait_for_facts(journal, words):
    eventually("the clients are served", lambda: all(word in journal.read_text() for word in words))


def check_replicas(nodes):
    for topic, partition in itertools.product(["events", "payments", "ledger"], range(PARTITIONS)):
        def content(node, pattern=f"{topic}-{partition}/*.log"):
            return b"".join(path.read_bytes() for path in sorted(node.data.glob(pattern)))
        eventually(f"the replicas of {topic}-{partition} are equal", lambda: len(set(map(content, nodes))) == 1)


# Scenes

def settings_of(scene):
    """Background work runs often, so that cuts meet it."""
    return replication_settings(scene.nodes) | {
        "auto.create.topics.enable": "false",
        "default.replication.factor": scene.nodes,
        "min.insync.replicas": min(scene.nodes, 2),
        "offsets.topic.num.partitions": 2,
        "transaction.state.log.num.partitions": 2,
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
        "log.cleaner.backoff.ms": 200,
        "log.retention.check.interval.ms": 1000,
        "log.segment.delete.delay.ms": 500,
        "log.flush.offset.checkpoint.interval.ms": 700,
        "metadata.log.max.record.bytes.between.snapshots": 4096,
    } | ({"log.flush.interval.messages": 1} if scene.flushes == "all" else {})


def new_topics(scene):
    flushed = TRANSACTIONAL if scene.flushes == "transactions" else []
    return [admin.NewTopic(name, PARTITIONS, config=config | ({"flush.messages": "1"} if name in flushed else {}))
            for name, config in TOPICS.items()]


def interrupt(victims, moment):
    """Cuts the power at this moment, and leaves the nodes down. Returns the number of cuts."""
    if moment == "after kill -9 and a restart":
        stop(victims)
        start(victims)
        time.sleep(random.random())
    elif moment == "during a stop":
        send(victims, signal.SIGTERM)
        time.sleep(random.expovariate(20))
    elif moment == "after a clean stop":
        stop(victims, signal.SIGTERM)
    cut(victims, writes_back=random.random() < 0.5)
    if moment != "again during recovery":
        return 1
    for node in victims:
        node.launch()
    time.sleep(random.expovariate(10))
    cut(victims, writes_back=random.random() < 0.5)
    return 2


def interrupt_all(nodes: list[Node], victims: list[Node], late_seconds: int) -> None:
    """Kills all nodes, cuts the power of the victims, and lets the others wait for them."""
    stop(nodes)
    cut(victims)
    start([node for node in nodes if node not in victims])
    time.sleep(late_seconds)


def play(folder, nodes, scene, rounds, counts):
    servers = ",".join(node.address for node in nodes)
    promises, is_all_promised = Promises(servers, counts), scene.flushes == "all" or scene.victims < scene.nodes
    are_transactions_promised = is_all_promised or scene.flushes == "transactions"
    cut(nodes)  # right after the format
    start(nodes)
    cluster = client(admin.AdminClient, servers)
    results(cluster.create_topics(new_topics(scene)))
    cut(nodes)  # right after the creation
    start(nodes)
    counts["cuts"] += 2
    eventually("all replicas are in sync", lambda: is_in_sync(servers))
    for round_number, moment in zip(range(1, rounds + 1), itertools.cycle(MOMENTS)):
        victims, journal = random.sample(nodes, scene.victims), folder / f"round{round_number}.journal"
        with open(journal, "a") as facts, open(folder / "load.log", "a") as errors:
            command = [sys.executable, __file__, "--load", servers, str(round_number)]
            load = subprocess.Popen(command, stdout=facts, stderr=errors)
        try:
            awaited = ['"record"', '"acl"'] + ['"committed"'] * are_transactions_promised + ['"offset"'] * is_all_promised
            wait_for_facts(journal, awaited)
            time.sleep(random.uniform(0.5, 3))
            require(are_ready(nodes), "a node does not serve")
            if scene.late_seconds:
                load.kill()  # its transactions would time out
                interrupt_all(nodes, victims, scene.late_seconds)
                counts["cuts"] += 1
            else:
                counts["cuts"] += interrupt(victims, moment)
            if not is_all_promised:  # the manual says to restart the clients
                load.kill()
            start(victims)
            eventually("all replicas are in sync", lambda: is_in_sync(servers))
            time.sleep(0.5)
            load.kill()
            load.wait()
            promises.add(journal.read_text().split("\n")[:-1])
            check_replicas(nodes)
            promises.check_records(is_all_promised or moment == "after a clean stop")
            promises.check_metadata()
            if are_transactions_promised:
                promises.check_transactions()
            if is_all_promised:
                promises.check_offset_commits()
        except Violation as message:
            raise Violation(f"round {round_number}, cut {moment}: {message}") from None
        finally:
            load.kill()


def summary(counts):
    return (f"{counts['cuts']} power cuts, {counts['records']} records, {counts['transactions']} transactions; "
            f"{counts['unsynced']} unsynced records were lost where the manual allows it")


def play_all(options):
    machines.isolate()
    total, failures = collections.Counter(), []
    for kind in options.file_systems:
        control(options.inside, kind)
        for name in options.scenes:
            scene, folder, counts = SCENES[name], options.inside / f"{kind}-{name}", collections.Counter()
            nodes = create_nodes(folder, kind, scene)
            message = None
            try:
                play(folder, nodes, scene, 1 if scene.late_seconds else options.rounds, counts)
            except Violation as violation:
                message = f"{kind} {name}: {violation}"
                failures.append(message)
            print(message or f"{kind} {name}: {summary(counts)}", flush=True)
            stop(nodes)
            for node in nodes:
                node.disk.unmount()
            if not message:
                shutil.rmtree(folder)
            total += counts
    print(f"{len(failures)} scenes failed, first {failures[0]}" if failures
          else f"ok: 0 promises broken in {summary(total)}")
    return 1 if failures else 0


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--file-systems", nargs="+", choices=["ext4", "xfs"], default=["ext4", "xfs"])
    parser.add_argument("--scenes", nargs="+", choices=SCENES, default=list(SCENES))
    parser.add_argument("--rounds", type=int, default=len(MOMENTS), help="rounds of load, cut and check in each scene")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    parser.add_argument("--load", nargs=2, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.load:
        Load(*options.load)
        return 0
    if options.inside:
        return play_all(options)
    for program in ["unshare", "ip"] + [f"mkfs.{kind}" for kind in options.file_systems]:
        if not shutil.which(program):
            raise RuntimeError(f"{program} is missing")
    if not machines.can_isolate():
        raise Unsupported("namespaces cannot be created")
    folder = tempfile.mkdtemp(prefix="power-cuts.")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        return subprocess.call([sys.executable, __file__, *sys.argv[1:], "--inside", folder])
    finally:
        if os.environ.get("KEEP") != "1":
            shutil.rmtree(folder)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Unsupported as error:
        print(f"not run: {error}")
        sys.exit(3)
    except Exception as error:  # noqa: BLE001, because Python would exit with 1, which means a violation
        traceback.print_exc()
        print(f"the test could not run: {error}")
        sys.exit(2)
