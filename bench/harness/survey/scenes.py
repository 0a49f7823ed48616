"""The node of each scene. A scene is a list of loads that need the same settings."""

import base64
import dataclasses
import json
from pathlib import Path

from .. import exporter, tools
from ..cluster import METRICS_PORT, SCRAM_MECHANISM, Cluster, Setup

# One broker's clients send nothing during the other broker's warm-up.
SILENCE_MS = 1_800_000
COMMON = f"connections.max.idle.ms={SILENCE_MS}\n"
RECORDS = "message.max.bytes=20000000\n"
# Each change of a group gets its assignment at once, so that both brokers compute the same number of them.
GROUPS = f"""\
group.consumer.session.timeout.ms={SILENCE_MS}
group.consumer.max.session.timeout.ms={SILENCE_MS}
group.consumer.assignment.interval.ms=0
group.consumer.assignor.offload.enable=false
"""
SHARES = f"""\
group.share.session.timeout.ms={SILENCE_MS}
group.share.max.session.timeout.ms={SILENCE_MS}
"""
OAUTH_PACKAGE = "org.apache.kafka.common.security.oauthbearer"
SECURE = f"""\
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
listener.name.tls.ssl.client.auth=required
listener.name.tls.ssl.truststore.type=PEM
listener.name.scram.sasl.enabled.mechanisms={SCRAM_MECHANISM},OAUTHBEARER
listener.name.scram.oauthbearer.sasl.jaas.config={OAUTH_PACKAGE}.OAuthBearerLoginModule required;
listener.name.scram.oauthbearer.sasl.server.callback.handler.class={OAUTH_PACKAGE}.OAuthBearerValidatorCallbackHandler
sasl.oauthbearer.expected.issuer=survey
sasl.oauthbearer.expected.audience=kafka
"""


def metrics_listener(cluster: Cluster, node: int) -> str:
    return f"metrics.listener={cluster.address(node, METRICS_PORT)}"


def key_set_file(cluster: Cluster) -> Path:
    return cluster.root / "keys.json"


def trust_own_key(cluster: Cluster, _node: int) -> str:
    """Writes a JWKS file, and returns the properties that accept the node's own key in tokens and from TLS clients."""
    modulus = tools.run(["openssl", "rsa", "-in", cluster.pem, "-noout", "-modulus"]).removeprefix("Modulus=")
    encoded = base64.urlsafe_b64encode(bytes.fromhex(modulus)).decode().rstrip("=")
    key = {"kty": "RSA", "kid": "1", "alg": "RS256", "use": "sig", "e": "AQAB", "n": encoded}
    key_set_file(cluster).write_text(json.dumps({"keys": [key]}))

    return (
        f"sasl.oauthbearer.jwks.endpoint.url={key_set_file(cluster).as_uri()}\n"
        f"listener.name.tls.ssl.truststore.location={Path(cluster.pem).with_name('certificate.pem')}\n"
    )


def allow_key_set(cluster: Cluster, _node: int) -> str:
    return f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={key_set_file(cluster).as_uri()}"


# The scenes run in this order. `partitions` is first, because its loads would also count the partitions of others.
SETUPS = {
    "partitions": Setup(properties=COMMON, node_properties=metrics_listener, java_options=exporter.java_option),
    "records": Setup(properties=COMMON + RECORDS),
    "logs": Setup(properties=COMMON),
    "shares": Setup(properties=COMMON + SHARES),
    "groups": Setup(properties=COMMON + GROUPS),
    "secure": Setup(scram=True, properties=COMMON + SECURE, node_properties=trust_own_key, java_options=allow_key_set),
}
SHARED = dataclasses.replace(SETUPS["partitions"], properties=COMMON + RECORDS + SHARES + GROUPS)


def for_comparison(scene: str) -> Setup:
    """The scenes share a JVM, so that it compiles common code once. An authorizer would change all requests' cost."""
    return SETUPS[scene] if scene == "secure" else SHARED
