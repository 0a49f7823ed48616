"""franz-go's tests, from the files that use a broker, on three nodes."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from go_suite import GoSuite
from launcher import Cluster, free_port, replication_settings
from suite import SCRAM_LOGIN, Variables

OAUTH_LOGIN = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required"
SETTINGS: dict[str, object] = {
    **replication_settings(3),
    "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms": "SCRAM-SHA-256,OAUTHBEARER",
    "listener.name.sasl.oauthbearer.sasl.jaas.config": f'{OAUTH_LOGIN} unsecuredLoginStringClaim_sub="admin";',
    "listener.name.sasl.scram-sha-256.sasl.jaas.config": SCRAM_LOGIN,
    "share.coordinator.state.topic.num.partitions": 5,
}


class FranzGo(GoSuite):
    name = "franz-go"
    module = "github.com/twmb/franz-go@v1.22.6"
    packages = ("pkg/kgo",)
    jobs = 2

    def uses_broker(self, file: Path) -> bool:
        return bool(re.search("newTestClient|tmpTopic|getSeedBrokers|KGO_TEST_", file.read_text()))

    @contextmanager
    def serve(self, cluster: Cluster) -> Iterator[Variables]:
        cluster.settings |= SETTINGS
        for node_id in (1, 2, 3):
            cluster.add(node_id, listeners={"SASL": free_port()})
        cluster.format_all("--add-scram", "SCRAM-SHA-256=[name=testuser,password=testpass]")
        cluster.start()

        sasl_address = f"127.0.0.1:{cluster.nodes[1].listeners['SASL']}"
        yield {
            "KGO_SEEDS": cluster.nodes[1].address,
            "KGO_TEST_OAUTH_SEEDS": sasl_address,
            "KGO_TEST_RECORDS": "20000",
            "KGO_TEST_RF": "3",
            "KGO_TEST_SCRAM": "testuser:testpass",
            "KGO_TEST_SCRAM_SEEDS": sasl_address,
            "KGO_TEST_STABLE_FETCH": "true",
        }
