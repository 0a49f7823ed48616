"""kafka-go's tests, from the packages that use a broker. They require one node with fixed ports and users."""

from collections.abc import Iterator
from contextlib import contextmanager

from go_suite import GoSuite
from launcher import KAFKA_RELEASE, Cluster, replication_settings
from suite import AUTHORIZER, PLAIN_LOGIN, SCRAM_LOGIN, Variables

SETTINGS: dict[str, object] = {
    **replication_settings(1),
    **AUTHORIZER,
    "advertised.listeners": "PLAINTEXT://localhost:9092,SASL://localhost:9093",
    "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
    "listener.name.sasl.plain.sasl.jaas.config": f'{PLAIN_LOGIN} user_adminplain="admin-secret";',
    "listener.name.sasl.scram-sha-256.sasl.jaas.config": SCRAM_LOGIN,
    "listener.name.sasl.scram-sha-512.sasl.jaas.config": SCRAM_LOGIN,
    "message.max.bytes": 200_000_000,
}


class KafkaGo(GoSuite):
    name = "kafka-go"
    module = "github.com/segmentio/kafka-go@v0.4.51"
    packages = (".", "sasl", "topics", "compress")

    @contextmanager
    def serve(self, cluster: Cluster) -> Iterator[Variables]:
        cluster.add(1, port=9092, listeners={"SASL": 9093}, settings=SETTINGS)
        users = (f"SCRAM-SHA-{bits}=[name=adminscram{bits},password=admin-secret-{bits}]" for bits in (256, 512))
        cluster.format_all(*(f"--add-scram={user}" for user in users))
        cluster.start()
        yield {"KAFKA_VERSION": KAFKA_RELEASE, "KAFKA_SKIP_NETTEST": "1"}
