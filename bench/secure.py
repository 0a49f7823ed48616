"""What phases over TLS and with ACLs need: a certificate that both brokers have, the lines of their properties files, and ACLs."""

import socket
import struct
import subprocess

# Java and rustls both have them, so that neither broker encrypts less than the other.
PROTOCOL, CIPHER = "TLSv1.3", "TLS_AES_256_GCM_SHA384"
KEYS = {"ec": ["ec", "-pkeyopt", "ec_paramgen_curve:P-256"], "rsa": ["rsa:2048"]}
CREATE_ACLS, ALLOW, READ, TOPIC, LITERAL = 30, 3, 3, 2, 3


def certificate(directory: str, key: str) -> str:
    """A new key and a certificate that it signs itself, in one PEM file."""
    paths = [f"{directory}/{name}.pem" for name in ("key", "certificate", "both")]
    command = ["openssl", "req", "-x509", "-newkey", *KEYS[key], "-nodes", "-days", "2", "-subj", "/CN=localhost"]
    names = ["-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1"]
    subprocess.run([*command, *names, "-keyout", paths[0], "-out", paths[1]], check=True, capture_output=True)
    with open(paths[2], "w") as both:
        for path in paths[:2]:
            with open(path) as part:
                both.write(part.read())
    return paths[2]


def listener(pem: str, name: str = "tls") -> str:
    """The TLS properties of a listener."""
    keys = {
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": pem,
        "ssl.enabled.protocols": PROTOCOL,
        "ssl.cipher.suites": CIPHER,
    }
    return "".join(f"listener.name.{name}.{key}={value}\n" for key, value in keys.items())


def authorizer() -> str:
    """Every topic without ACLs is everybody's, so that a client needs no login, and each of its requests is decided on."""
    name = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    return f"authorizer.class.name={name}\nallow.everyone.if.no.acl.found=true\n"


def add_acls(port: int, count: int) -> None:
    """Lets as many users read a topic each."""
    body = struct.pack(">i", count)
    for number in range(count):
        body += struct.pack(">b", TOPIC) + text(f"held-{number}") + struct.pack(">b", LITERAL)
        body += text(f"User:holder-{number}") + text("*") + struct.pack(">bb", READ, ALLOW)
    with socket.create_connection(("127.0.0.1", port), 30) as connection:
        request = struct.pack(">hhi", CREATE_ACLS, 1, 1) + text("bench") + body
        connection.sendall(struct.pack(">i", len(request)) + request)
        answer = connection.makefile("rb")
        length = struct.unpack(">i", answer.read(4))[0]
        results = answer.read(length)[12:]  # behind correlation id, throttle time and count
    refused = struct.unpack(">h", results[:2])[0]
    if refused:
        raise OSError(f"CreateAcls was refused with code {refused}")


def text(value: str) -> bytes:
    return struct.pack(">h", len(value)) + value.encode()
