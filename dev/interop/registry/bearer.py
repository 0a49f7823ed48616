"""Confluent's client with signed OAuth tokens.

bearer.py DIR      writes the issuer's private key and jwks.json
bearer.py DIR URL  uses a registry whose broker trusts that key, and lets the group pay write to the topic pay
"""

import base64
import json
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.error import SchemaRegistryError
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa

KEY_FILE = Path(sys.argv[1]) / "issuer.pem"


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def write_keys() -> None:
    key = rsa.generate_private_key(65537, 2048)
    pem = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    KEY_FILE.write_bytes(pem)
    modulus = encode(key.public_key().public_numbers().n.to_bytes(256, "big"))
    public = {"kty": "RSA", "kid": "1", "alg": "RS256", "use": "sig", "n": modulus, "e": "AQAB"}
    KEY_FILE.with_name("jwks.json").write_text(json.dumps({"keys": [public]}))


def token(group: str, lifetime: int = 600, audience: str = "kafka") -> str:
    now = int(time.time())
    claims = {"sub": "ann", "iss": "issuer", "aud": audience, "iat": now - 60, "exp": now + lifetime, "groups": [group]}
    signed = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "1"}, claims))
    key = serialization.load_pem_private_key(KEY_FILE.read_bytes(), None)
    assert isinstance(key, rsa.RSAPrivateKey)
    return f"{signed}.{encode(key.sign(signed.encode(), padding.PKCS1v15(), hashes.SHA256()))}"


class TokenEndpoint(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response_only(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps({"access_token": token("pay"), "token_type": "Bearer", "expires_in": 600}).encode())


def register(settings: dict[str, str]) -> int:
    """Returns the HTTP status."""
    settings = {"logical.cluster": "unused", "identity.pool.id": "unused", **settings}
    config = {f"bearer.auth.{key}": value for key, value in settings.items()}
    try:
        client = SchemaRegistryClient({"url": sys.argv[2], **config})
        assert client.register_schema("pay-value", Schema('"string"', "AVRO")) == 1
    except SchemaRegistryError as error:
        return error.http_status_code
    return 200


def check() -> None:
    endpoint = HTTPServer(("127.0.0.1", 0), TokenEndpoint)
    threading.Thread(target=endpoint.serve_forever, daemon=True).start()
    login = {"credentials.source": "OAUTHBEARER", "client.id": "ann", "client.secret": "secret", "scope": "kafka"}
    assert register({**login, "issuer.endpoint.url": f"http://127.0.0.1:{endpoint.server_port}/token"}) == 200
    wrong_signature = token("pay").rpartition(".")[0] + "." + token("other").rpartition(".")[2]
    for name, text, expected in [
        ("a member", token("pay"), 200),
        ("another group", token("other"), 403),
        ("another audience", token("pay", audience="other"), 401),
        ("expired within the tolerated clock skew", token("pay", lifetime=-1), 401),
        ("a wrong signature", wrong_signature, 401),
    ]:
        status = register({"credentials.source": "STATIC_TOKEN", "token": text})
        assert status == expected, f"{name}: status {status}"
    print("  Bearer tokens have the broker's validation, groups and expiry")


if len(sys.argv) == 2:
    write_keys()
else:
    check()
