"""Scans a log directory that a release of Apache Kafka has written. Any finding is a false alarm."""

import signal
from contextlib import ExitStack

from cases import await_compaction
from faults import Fault, Verdict, flip
from launcher import (
    DIES_WITH_CALLER,
    KAFKA_RELEASE,
    apache_kafka,
    free_port,
    milena,
    replication_settings,
    scan,
    spawn,
)
from launcher.programs import PROJECT
from results import require
from testbed import Testbed, await_pass, folder_of
from verdicts import Damage

ZOOKEEPER_RELEASES = ("1.0.2", "2.5.0")
RELEASES = (*ZOOKEEPER_RELEASES, "3.5.2", "3.9.2", "4.0.1", KAFKA_RELEASE)
ZOOKEEPER = (PROJECT / "dev/interop/zookeeper", "3.4.13")
COMPACTED = {"cleanup.policy": "compact", "delete.retention.ms": "1"}
TOPICS = {
    "plain": {},
    "compacted": COMPACTED,
    "compressed": {"compression.type": "lz4"},
    "append-time": {"message.timestamp.type": "LogAppendTime"},
    "preallocated": {"preallocate": "true", "segment.bytes": str(1 << 20)},
}
# These formats have no transactions, and only ZooKeeper clusters can write them.
OLD_FORMATS = {
    f"format-{version}-{codec}": {"message.format.version": version, "compression.type": codec, **configs}
    for version in ("0.9.0", "0.10.2")
    for codec, configs in {"uncompressed": {}, "gzip": {}, "snappy": COMPACTED}.items()
}


def scan_release(release: str, testbed: Testbed) -> None:
    node = testbed.victim
    node.server = apache_kafka(release)
    testbed.nodes = {node.id: node}
    # Small indexes roll the segments in every release, also those of the internal topics.
    testbed.settings |= {"log.index.size.max.bytes": 72, "log.index.interval.bytes": 100}
    testbed.settings |= {**replication_settings(1), "min.insync.replicas": 1}
    # Compaction begins after the restart. Apache Kafka 1.0.2 has failed to start after a shutdown that interrupted it.
    testbed.settings["log.cleaner.enable"] = "false"

    with ExitStack() as cleanup:
        if release in ZOOKEEPER_RELEASES:
            start_zookeeper(testbed, cleanup)
            write_logs(testbed, OLD_FORMATS)
        else:
            testbed.format_all()
            write_logs(testbed, {})
        with testbed.victim_stopped():
            node.server = milena()
        check_scan(testbed)


def start_zookeeper(testbed: Testbed, cleanup: ExitStack) -> None:
    port = free_port()
    command = [*DIES_WITH_CALLER, *ZOOKEEPER, "run", port, testbed.folder / "zookeeper"]
    zookeeper = spawn(command, testbed.folder / "zookeeper.out")
    cleanup.callback(zookeeper.wait)
    cleanup.callback(zookeeper.kill)

    node = testbed.victim
    settings = {
        **testbed.settings,
        **node.settings,
        "broker.id": node.id,
        "listeners": f"PLAINTEXT://{node.address}",
        "log.dirs": node.data,
        "zookeeper.connect": f"127.0.0.1:{port}",
        "zookeeper.connection.timeout.ms": 120_000,
    }
    node.properties.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))


def write_logs(testbed: Testbed, old_formats: dict[str, dict[str, str]]) -> None:
    """After a restart, Apache Kafka continues segments whose indexes it has loaded or recovered."""

    def write() -> None:
        testbed.records.write_transactions(TOPICS, 12)
        testbed.records.write(TOPICS | old_formats, 8, is_idempotent=False)

    testbed.start()
    testbed.create(TOPICS | old_formats, [1])
    write()
    # A killed broker could not register again until its ZooKeeper session has expired.
    with testbed.victim_stopped(signal.SIGTERM if old_formats else signal.SIGKILL):
        properties = testbed.victim.properties
        properties.write_text(properties.read_text().replace("log.cleaner.enable=false\n", ""))
    write()
    await_compaction(testbed, "compacted")


def check_scan(testbed: Testbed) -> None:
    node = testbed.victim
    topics = list(testbed.records.committed)
    testbed.await_in_sync(topics)
    await_pass(node)
    false_alarms = scan.findings([node.log])
    require(not false_alarms, "false alarms:\n" + "\n".join(false_alarms))

    closed = sum(len(list(folder_of(node, topic).glob("*.log"))) - 1 for topic in topics)
    print(f"    no finding in {closed} closed segments of {len(topics)} topics, nor in the internal topics", flush=True)

    # The control shows that the scan reads these logs. The cleaner could replace a compacted segment meanwhile.
    uncompacted = [topic for topic in topics if "cleanup.policy" not in (TOPICS | OLD_FORMATS)[topic]]
    Damage(testbed, dict.fromkeys(uncompacted, Fault(Verdict.REPAIRED, flip(70), index=0))).await_findings()
