"""The configuration of the nodes and the topics."""

from pathlib import Path

from launcher import replication_settings, run
from launcher.scan import FAST_SCAN
from options import OFFSETS_PARTITIONS, Options

BROKER_PORT, CONTROLLER_PORT, TLS_PORT = 9092, 9093, 9094
TOPICS = ("plain", "txn", "copies", "queue", "compact")

# Segments, snapshots and sessions are short, so that a minute has many. The timeouts of replication keep their defaults.
COMMON: dict[str, object] = {
    **FAST_SCAN,
    "auto.create.topics.enable": "false",
    "num.partitions": 3,
    "offsets.topic.num.partitions": OFFSETS_PARTITIONS,
    "transaction.state.log.num.partitions": 3,
    "share.coordinator.state.topic.num.partitions": 3,
    "replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector",
    # A node that starts during a long outage would otherwise exit after a minute, as Apache Kafka does.
    "initial.broker.registration.timeout.ms": 600000,
    "leader.imbalance.check.interval.seconds": 10,
    "log.roll.ms": 15000,
    "log.cleaner.backoff.ms": 5000,
    "log.cleaner.min.cleanable.ratio": 0.01,
    "log.cleaner.dedupe.buffer.size": 8 << 20,
    "log.index.size.max.bytes": 65536,
    "metadata.log.max.record.bytes.between.snapshots": 8000,
    "metadata.log.segment.ms": 20000,
    "metadata.max.retention.bytes": 20000,
    "group.initial.rebalance.delay.ms": 0,
    "group.consumer.session.timeout.ms": 10000,
    "group.consumer.min.session.timeout.ms": 10000,
    "group.consumer.heartbeat.interval.ms": 2000,
    "group.consumer.min.heartbeat.interval.ms": 2000,
    "group.share.session.timeout.ms": 10000,
    "group.share.min.session.timeout.ms": 10000,
    "group.share.heartbeat.interval.ms": 2000,
    "group.share.min.heartbeat.interval.ms": 2000,
    "group.share.min.record.lock.duration.ms": 5000,
    "group.share.record.lock.duration.ms": 5000,
    "group.share.delivery.count.limit": 10,
    "share.coordinator.snapshot.update.records.per.snapshot": 20,
    "share.coordinator.state.topic.prune.interval.ms": 5000,
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": 2000,
}


def node_settings(options: Options) -> dict[str, object]:
    replication = {"default.replication.factor": options.replicas, "min.insync.replicas": min(options.replicas, 2)}
    threads = {f"{kind}.coordinator.threads": options.shards for kind in ("group", "transaction", "share")}
    return {**COMMON, **replication_settings(options.replicas), **replication, **threads}


def tiered_settings(options: Options, bucket: Path) -> dict[str, object]:
    return {
        "remote.storage.url": f"file://{bucket}",
        "remote.log.manager.task.interval.ms": 1000,
        "remote.log.manager.task.retry.backoff.max.ms": 5000,
        "rlmm.config.remote.log.metadata.topic.num.partitions": 3,
        "rlmm.config.remote.log.metadata.topic.replication.factor": options.replicas,
        "rlmm.config.remote.log.metadata.topic.min.isr": min(options.replicas, 2),
        "log.initial.task.delay.ms": 1000,
        "log.retention.check.interval.ms": 1000,
    }


def certificate_path(folder: Path) -> Path:
    return folder / "certificate.pem"


def create_tls_settings(folder: Path, hosts: list[str]) -> dict[str, object]:
    """Creates one certificate for all nodes. It is backdated, because their clocks can go back."""
    key, certificate, both = folder / "key.pem", certificate_path(folder), folder / "keystore.pem"
    names = ",".join(f"IP:{host}" for host in hosts)
    request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    subject = ["-days", 3, "-subj", "/CN=node", "-addext", f"subjectAltName={names}"]
    run(["faketime", "-f", "-1d", *request, *subject, "-keyout", key, "-out", certificate])
    both.write_text(key.read_text() + certificate.read_text())
    return {
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:SSL",
        "inter.broker.listener.name": "SSL",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": both,
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": certificate,
    }


def topic_configs(options: Options, topic: str) -> list[str]:
    configs = ["flush.messages=1"] if topic == options.flushed_topic else []
    if topic == "compact":
        configs += ["cleanup.policy=compact", "delete.retention.ms=10000", "segment.ms=3000"]
    elif options.tiered:
        configs += ["remote.storage.enable=true", "local.retention.ms=3000", "segment.ms=4000"]
    return configs
