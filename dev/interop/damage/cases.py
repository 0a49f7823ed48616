"""The cases in which files are damaged. Each has a cluster of its own, and most damage many topics at once."""

import shutil
import signal
from functools import partial

from confluent_kafka import TopicPartition
from faults import FAULTS, Fault, Verdict, make_unreadable, select
from launcher import KAFKA_RELEASE, apache_kafka, machines, run
from records import JavaConsumer, Values
from results import TIMEOUT_S, expect, require
from testbed import SMALL_SEGMENTS, Testbed, await_pass, folder_of
from verdicts import Damage, DamagedFile

RATE_KEY = "log.scan.max.bytes.per.second"
OFFSETS, TRANSACTIONS, REMOTE_METADATA = "__consumer_offsets", "__transaction_state", "__remote_log_metadata"
FEW_FAULTS = select("control", "payload", "cut", "txnindex-bit")


def short(testbed: Testbed) -> None:
    testbed.begin(FEW_FAULTS)
    damage = Damage(testbed, FEW_FAULTS)
    damage.check_reports()
    # The leader sends the consumer to a follower.
    testbed.records.compare("librdkafka at known damage", testbed.records.read(FEW_FAULTS))
    damage.repair_in_place()

    testbed.set_default("log.segment.repair.enable=false")
    damage = Damage(testbed, select("payload"))
    damage.await_findings()
    damage.replace_by_hand()


def in_place(testbed: Testbed) -> None:
    """Apache Kafka is the only controller, and the first replica from which the segments are fetched."""
    use_kafka_as_node_2(testbed)
    testbed.begin(FAULTS)
    damage = Damage(testbed, FAULTS)
    damage.check_reports()
    damage.repair_in_place()
    require("with records from broker 3" not in testbed.victim.log.read_text(), "Apache Kafka was not the only source")


def use_kafka_as_node_2(testbed: Testbed) -> None:
    testbed.nodes[2].server = apache_kafka(KAFKA_RELEASE)
    testbed.nodes[1].is_controller = False
    testbed.nodes[3].is_controller = False


def running(testbed: Testbed) -> None:
    testbed.victim.log_dirs.append(testbed.folder / "second-directory")
    testbed.begin(FAULTS)
    damage = Damage(testbed, FAULTS)
    damage.check_reports()
    damage.repair_in_place()
    for log_dir in testbed.victim.log_dirs:
        require(any(log_dir.glob("*/*.damaged-*")), f"nothing was repaired in {log_dir}")


def stopped(testbed: Testbed) -> None:
    testbed.begin(FAULTS)
    with testbed.victim_stopped():
        damage = Damage(testbed, FAULTS)
    damage.check_reports()

    # Without passes, the findings after the kill can only be the stored ones.
    testbed.set_default(f"{RATE_KEY}=0")
    testbed.restart_victim(signal.SIGKILL)
    damage.await_findings()
    damage.replace_by_hand()
    JavaConsumer(testbed.records, FAULTS).verify()


def readers(testbed: Testbed) -> None:
    """The scan is off, so each fault has to be reported by the reader that meets it."""
    testbed.settings[RATE_KEY] = 0
    enable_remote_storage(testbed)
    faults = {topic: FAULTS["payload"] for topic in ("cleaned", "uploaded", "copied")} | select("cut")
    testbed.begin(faults)
    with testbed.victim_stopped():
        damage = Damage(testbed, faults)
    testbed.lead(faults, 1)

    JavaConsumer(testbed.records, ["cut"]).verify()
    testbed.alter_topic("cleaned", "cleanup.policy=compact")
    testbed.alter_topic("uploaded", "remote.storage.enable=true")
    testbed.assign(["copied"], [1, 2])
    expect("node 3 deletes its replica", lambda: not (testbed.nodes[3].data / "copied-0").exists())
    # Node 3 cannot get past the damage, so only one other replica is in sync.
    testbed.alter_topic("copied", "min.insync.replicas=1")
    testbed.assign(["copied"], [1, 2, 3])
    damage.await_findings()

    damage.replace_by_hand()
    await_compaction(testbed, "cleaned")
    testbed.alter_topic("uploaded", "local.retention.bytes=1")
    await_local_deletion(testbed, "uploaded", segments=1)
    testbed.verify_replicas(faults)


def enable_remote_storage(testbed: Testbed) -> None:
    (testbed.folder / "bucket").mkdir()
    testbed.settings |= {
        "remote.storage.url": f"file://{testbed.folder}/bucket",
        "remote.log.manager.task.interval.ms": 300,
        "rlmm.config.remote.log.metadata.topic.num.partitions": 1,
    }


def await_compaction(testbed: Testbed, topic: str) -> None:
    checkpoint = testbed.victim.data / "cleaner-offset-checkpoint"
    expect(f"{topic} is compacted", lambda: checkpoint.exists() and f"\n{topic} 0 " in checkpoint.read_text())


def await_local_deletion(testbed: Testbed, topic: str, segments: int) -> None:
    folder = folder_of(testbed.victim, topic)
    expect(f"{topic} deletes its uploaded segments", lambda: len(list(folder.glob("*.log"))) <= segments)


def topic_kinds(testbed: Testbed) -> None:
    """The damaged segments are already compacted, follow segments that are only in the bucket, or are internal."""
    enable_remote_storage(testbed)
    internal = [OFFSETS, TRANSACTIONS, REMOTE_METADATA]
    testbed.begin(["compacted", "tiered"])
    testbed.alter_topic("compacted", "cleanup.policy=compact")
    testbed.alter_topic("tiered", "remote.storage.enable=true,local.retention.bytes=25000")
    commit_offset(testbed, "idle", 77)
    await_compaction(testbed, "compacted")
    await_local_deletion(testbed, "tiered", segments=3)

    # The next record of each internal topic closes its first segment.
    testbed.alter_topic("tiered", "local.retention.bytes=-2")
    for topic in internal:
        testbed.alter_topic(topic, "segment.ms=1000,min.compaction.lag.ms=3600000")

    def have_rolled() -> bool:
        commit_offset(testbed, "busy", 1)
        testbed.records.write_transactions(["tiered"], 8)
        return all(len(list(folder_of(testbed.victim, topic).glob("*.log"))) > 1 for topic in internal)

    expect("the internal topics have closed segments", have_rolled)
    testbed.lead(internal, 1)
    damage = Damage(testbed, dict.fromkeys(["compacted", "tiered", *internal], FAULTS["first-payload"]))
    damage.check_reports()
    damage.replace_by_hand()

    testbed.lead(internal, 1)
    with testbed.records.consumer("idle") as consumer:
        (committed,) = consumer.committed([TopicPartition("tiered", 0)], TIMEOUT_S)
    require(committed.offset == 77, f"the group's offset is {committed.offset}")
    testbed.records.write_transactions(["tiered"], 4)
    testbed.verify_replicas(["tiered"], [1])


def commit_offset(testbed: Testbed, group: str, offset: int) -> None:
    with testbed.records.consumer(group) as consumer:
        # This waits until the coordinator has loaded.
        consumer.committed([TopicPartition("tiered", 0)], TIMEOUT_S)
        consumer.commit(offsets=[TopicPartition("tiered", 0, offset)], asynchronous=False)


def two_replicas(testbed: Testbed) -> None:
    """Nodes 1 and 2 are damaged in different segments, first as followers, and then while one of them leads."""
    topics = {"followers": 3, "leader": 1}
    testbed.begin(topics)
    for topic, leader in topics.items():
        testbed.set_default("log.segment.repair.enable=false")
        testbed.lead([topic], leader)
        first = Damage(testbed, {topic: FAULTS["payload"]})
        second = Damage(testbed, {topic: FAULTS["first-payload"]}, testbed.nodes[2])
        first.check_reports()
        second.check_reports()

        testbed.set_default("log.segment.repair.enable=true")
        first.await_restored()
        second.await_restored()
    testbed.verify_replicas(topics)


def only_reported(testbed: Testbed) -> None:
    """An only replica is not touched, and its consumers wait at the damage. The manual's remedies work."""
    testbed.settings["log.segment.repair.enable"] = "true"
    testbed.begin(["replicated"])
    testbed.create(dict.fromkeys(["only", "lost"], SMALL_SEGMENTS), [1])
    testbed.records.write(["only", "lost"], 21)
    backup = shutil.copytree(folder_of(testbed.victim, "only"), testbed.folder / "backup")
    damage = Damage(testbed, dict.fromkeys(["only", "lost"], FAULTS["payload"]))
    damage.check_reports()
    report = testbed.doctor()
    require("only replica" in report, f"the doctor lacks a reason: {report}")

    waiting = JavaConsumer(testbed.records, ["only"])
    expect("Java's consumer reads the records before the damage", lambda: waiting.values()["only"])
    damage.require_untouched()

    segment = damage.files["only"].path
    with testbed.victim_stopped():
        shutil.copy(backup / segment.name, segment)
        accept_loss(damage.files["lost"], testbed.records.committed["lost"])
    await_pass(testbed.victim)
    expect("the remedies end the findings", lambda: not damage.findings())
    waiting.verify()
    testbed.records.compare("librdkafka", testbed.records.read(["only", "lost"]))


def accept_loss(file: DamagedFile, committed: Values) -> None:
    """Follows the manual, which gives up the records from the damaged batch to the end of its segment."""
    folder = file.path.parent
    for path in (folder / "damage.json", *folder.glob("09*.txnindex"), file.path.with_suffix(".index")):
        path.unlink()

    next_segment = min(path for path in folder.glob("*.log") if path > file.path)
    for offset in range(file.offset, int(next_segment.stem)):
        del committed[offset]


def unreadable(testbed: Testbed) -> None:
    disk = machines.Disk(testbed.folder / "disk", "btrfs", "400M")
    run(["mount", "-o", "remount,max_inline=0", disk.root])
    testbed.victim.log_dirs = [disk.root / "data"]
    change = partial(make_unreadable, disk.image)
    faults = {kind: Fault(Verdict.REBUILT, change, f"00*.{kind}") for kind in ("index", "timeindex", "txnindex")}
    faults["segment"] = Fault(Verdict.REPAIRED, change)

    testbed.begin(faults)
    with testbed.victim_stopped():
        damage = Damage(testbed, faults)
    damage.check_reports()
    damage.replace_by_hand()
    testbed.stop()
    disk.unmount()
