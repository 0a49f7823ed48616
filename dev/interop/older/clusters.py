"""The clusters of Apache Kafka that are rolled. Each is formatted and started by its own release."""

import signal
from dataclasses import dataclass
from pathlib import Path

from confluent_kafka.admin import AdminClient, NewTopic
from launcher import (
    DIES_WITH_CALLER,
    Cluster,
    Node,
    apache_kafka,
    free_port,
    kafka_classpath,
    run,
    spawn,
    wait_until,
)
from launcher.cluster import replication_settings
from launcher.programs import SMALL_JVM, milena_binary
from transactor import PARTITIONS, TIMEOUT_S, client_settings
from workload import TOPICS

MOVED_TOPIC = "moved"
# The values of ZkMigrationStateRecord.
DUAL_WRITES, FINALIZED = 1, 3


@dataclass(frozen=True)
class Case:
    release: str
    # The `metadata.version`, if it is older than the release.
    level: str | None = None
    brokers: tuple[int, ...] = (1, 2, 3)
    controllers: tuple[int, ...] = (1, 2, 3)
    # Otherwise the brokers are replaced first, and the active controller last.
    begins_with_active_controller: bool = False
    has_tls: bool = False
    has_dynamic_quorum: bool = False
    is_from_zookeeper: bool = False
    # Whether the cluster finally moves to Milena again, and raises its levels there.
    upgrades: bool = False


CASES = {
    "short": Case("3.9.2", brokers=(1, 2), controllers=(1,)),
    "long": Case("3.9.2"),
    "3.5": Case("3.5.2", level="3.3", upgrades=True),
    "3.7": Case("3.7.2", brokers=(1, 2), controllers=(3, 4, 5)),
    "3.9": Case("3.9.2", brokers=(1, 2), controllers=(3,), is_from_zookeeper=True, begins_with_active_controller=True),
    "4.0": Case("4.0.1", has_tls=True, begins_with_active_controller=True),
    "4.1": Case("4.1.1", has_dynamic_quorum=True),
}


def new_cluster(case: Case, folder: Path) -> Cluster:
    replicas = len(case.brokers)
    settings: dict[str, object] = {
        **replication_settings(replicas),
        "default.replication.factor": replicas,
        "min.insync.replicas": replicas - 1,
        "offsets.topic.num.partitions": PARTITIONS,
        "transaction.state.log.num.partitions": PARTITIONS,
        "transaction.state.log.min.isr": replicas - 1,
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
        "log.cleaner.dedupe.buffer.size": 4 << 20,
        # Each implementation then starts from a snapshot of the other.
        "metadata.log.max.record.bytes.between.snapshots": 2000,
        "initial.broker.registration.timeout.ms": 300_000,
    }
    if case.has_tls:
        settings |= tls_settings(folder)

    cluster = Cluster(folder, settings, apache_kafka(case.release), has_dynamic_quorum=case.has_dynamic_quorum)
    for node_id in sorted({*case.brokers, *case.controllers}):
        node = cluster.add(node_id, is_broker=node_id in case.brokers, is_controller=node_id in case.controllers)
        if case.has_tls:
            node.listeners["SSL"] = free_port()
    return cluster


def tls_settings(folder: Path) -> dict[str, object]:
    """Mutual TLS between the nodes."""
    key, certificate, key_store = (folder / name for name in ("key.pem", "certificate.pem", "key-store.pem"))
    request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    subject = ["-days", "365", "-subj", "/CN=node", "-addext", "subjectAltName=IP:127.0.0.1"]
    run([*request, *subject, "-keyout", key, "-out", certificate])
    key_store.write_text(key.read_text() + certificate.read_text())
    return {
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:SSL",
        "inter.broker.listener.name": "SSL",
        "ssl.client.auth": "required",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": key_store,
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": certificate,
    }


def brokers_of(cluster: Cluster) -> list[Node]:
    return [node for node in cluster.nodes.values() if node.is_broker]


def metadata_records(node: Node) -> str:
    segments = ",".join(map(str, sorted(node.metadata.glob("__cluster_metadata-0/*.log"))))
    return segments and run([milena_binary(), "kafka-dump-log", "--cluster-metadata-decoder", "--files", segments])


def start_with_topics(case: Case, cluster: Cluster) -> None:
    if case.is_from_zookeeper:
        start_from_zookeeper(case, cluster)
    else:
        cluster.format_all(*(("--release-version", case.level) if case.level else ()))
        cluster.start()
        create_topics(cluster)


def create_topics(cluster: Cluster) -> None:
    """Unlike Milena's tools, this client finds the controller of a cluster that uses ZooKeeper."""
    admin = AdminClient({**client_settings(cluster.bootstrap)})
    topics = [NewTopic(MOVED_TOPIC, 1), *(NewTopic(name, PARTITIONS) for name in TOPICS)]
    for creation in admin.create_topics(topics, request_timeout=TIMEOUT_S).values():
        creation.result()


def start_from_zookeeper(case: Case, cluster: Cluster) -> None:
    """Founds the cluster with ZooKeeper, and lets Apache Kafka migrate it to KRaft (KIP-866)."""
    port = free_port()
    config = cluster.folder / "zoo.cfg"
    config.write_text(
        f"dataDir={cluster.folder}/zookeeper\nclientPort={port}\nclientPortAddress=127.0.0.1\n"
        "admin.enableServer=false\n"
    )
    main = "org.apache.zookeeper.server.ZooKeeperServerMain"
    command = [*DIES_WITH_CALLER, "java", *kafka_classpath(case.release), *SMALL_JVM, main, config]
    zookeeper = spawn(command, cluster.folder / "zookeeper.out")
    try:
        migrate(cluster, {"zookeeper.connect": f"127.0.0.1:{port}", "controlled.shutdown.enable": "false"})
    finally:
        zookeeper.kill()
        zookeeper.wait()


def migrate(cluster: Cluster, connect: dict[str, object]) -> None:
    brokers = brokers_of(cluster)
    (controller,) = cluster.controllers()
    migrating = {**connect, "zookeeper.metadata.migration.enable": "true"}

    restart(cluster, brokers, {**connect, "process.roles": "", "controller.listener.names": ""})
    create_topics(cluster)
    cluster.id = (brokers[0].data / "meta.properties").read_text().split("cluster.id=")[1].split()[0]

    cluster.format(controller)
    restart(cluster, [controller], migrating)
    restart(cluster, brokers, {**migrating, "process.roles": ""})
    await_migration_state(controller, DUAL_WRITES)

    restart(cluster, brokers, {})
    restart(cluster, [controller], {})
    await_migration_state(controller, FINALIZED)


def restart(cluster: Cluster, nodes: list[Node], settings: dict[str, object]) -> None:
    for node in nodes:
        node.stop(signal.SIGTERM)
        node.settings = settings
        cluster.configure(node)
    cluster.start(*nodes)


def await_migration_state(controller: Node, state: int) -> None:
    def is_reached() -> bool:
        controller.require_alive()
        return f'"zkMigrationState":{state}' in metadata_records(controller)

    wait_until(f"the migration from ZooKeeper reaches the state {state}", is_reached, pause_s=1)
