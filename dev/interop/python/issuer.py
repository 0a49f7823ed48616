"""An OAuth server for tests, on loopback: issuer.py DIR [SECONDS]

It prints its addresses, of http and of https. Tokens count for SECONDS. A client gets one by its secret, which is its id with
"-secret" behind, or by an assertion that is signed by DIR/client.key. Some ids get a token that is wrong in one way: see `WRONG`.
"""

import base64
import hashlib
import hmac
import json
import ssl
import subprocess
import sys
import threading
import time
import urllib.parse
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

DIR = sys.argv[1]
SECONDS = int(sys.argv[2]) if len(sys.argv) > 2 else 300
ISSUER, AUDIENCE = "https://issuer.test", "kafka"
WRONG = {
    "other-issuer": {"iss": "https://other.test"},
    "other-audience": {"aud": "elsewhere"},
    "no-audience": {"aud": None},
    "expired": {"iat": time.time() - 7200, "exp": time.time() - 3600},
}


def run(*words, typed=b""):
    return subprocess.run(words, input=typed, capture_output=True, check=True, cwd=DIR).stdout


def encode(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def decode(part):
    return base64.urlsafe_b64decode(part + "=" * (-len(part) % 4))


def new_key(name):
    run("openssl", "genpkey", "-algorithm", "RSA", "-pkeyopt", "rsa_keygen_bits:2048", "-out", name + ".key")
    run("openssl", "pkey", "-in", name + ".key", "-pubout", "-out", name + ".pub")
    modulus = run("openssl", "rsa", "-in", name + ".key", "-noout", "-modulus").decode().strip().split("=")[1]
    return encode(bytes.fromhex(modulus))


def token(name):
    """A token in the name of a client; for a client of `WRONG` one that should not let it in."""
    now = int(time.time())
    claims = {"sub": name, "iss": ISSUER, "aud": AUDIENCE, "iat": now, "exp": now + SECONDS, "scope": "kafka"}
    claims |= WRONG.get(name, {})
    claims = {claim: value for claim, value in claims.items() if value is not None}
    header, key = {"alg": "RS256", "kid": "good"}, "issuer"
    if name == "unsigned":
        header["alg"] = "none"
    elif name == "hs256":
        header["alg"] = "HS256"
    elif name == "unknown-key":
        header["kid"] = "unknown"
    elif name == "stranger":
        key = "stranger"
    signed = encode(json.dumps(header).encode()) + "." + encode(json.dumps(claims).encode())
    if header["alg"] == "RS256":
        signature = run("openssl", "dgst", "-sha256", "-sign", key + ".key", typed=signed.encode())
    else:
        # Use the public key as a shared secret. A verifier that confuses the two key types accepts this token.
        with open(DIR + "/issuer.pub", "rb") as public:
            signature = hmac.new(public.read(), signed.encode(), hashlib.sha256).digest()
    return signed + "." + encode(signature)


def asserted(assertion):
    """Who has signed an assertion; `None` where that is not the client."""
    signed, signature = assertion.rsplit(".", 1)
    claims = json.loads(decode(signed.split(".")[1]))
    with open(DIR + "/signature", "wb") as file:
        file.write(decode(signature))
    try:
        run("openssl", "dgst", "-sha256", "-verify", "client.pub", "-signature", "signature", typed=signed.encode())
    except subprocess.CalledProcessError:
        return None
    counts = claims["nbf"] <= time.time() < claims["exp"] and claims["aud"] == "tokens"
    return claims["sub"] if counts else None


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def answer(self, status, body, headers=()):
        body = json.dumps(body).encode()
        self.send_response(status)
        for name, value in [("Content-Type", "application/json"), ("Content-Length", str(len(body))), *headers]:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        if self.path == "/moved":
            return self.answer(302, {}, [("Location", "/other-keys")])
        return self.answer(200, KEYS)

    def do_POST(self):
        form = self.rfile.read(int(self.headers["Content-Length"])).decode()
        form = dict(urllib.parse.parse_qsl(form))
        assertion = form.get("assertion") or form.get("client_assertion")
        if assertion:
            name = asserted(assertion)
        else:
            kind, credentials = self.headers.get("Authorization", "Basic Og==").split(" ")
            name, secret = base64.b64decode(credentials).decode().split(":", 1)
            name = name if kind == "Basic" and secret == name + "-secret" else None
        if not name:
            return self.answer(401, {"error": "invalid_client", "error_description": "who is that?"})
        return self.answer(200, {"access_token": token(name), "expires_in": SECONDS, "token_type": "Bearer"})

    def log_message(self, form, *values):
        with open(DIR + "/requests", "a") as log:
            log.write(form % values + "\n")


modulus = new_key("issuer")
new_key("stranger")
new_key("client")
KEYS = {"keys": [{"kty": "RSA", "use": "sig", "alg": "RS256", "kid": "good", "n": modulus, "e": "AQAB"}]}
run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "tls.key", "-out", "tls.pem", "-days", "2",
    "-subj", "/CN=issuer", "-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1")
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(DIR + "/tls.pem", DIR + "/tls.key")
plain, secure = (ThreadingHTTPServer(("127.0.0.1", 0), Handler) for _ in range(2))
secure.socket = context.wrap_socket(secure.socket, server_side=True)
threading.Thread(target=secure.serve_forever, daemon=True).start()
print(f"http://127.0.0.1:{plain.server_port} https://localhost:{secure.server_port}", flush=True)
plain.serve_forever()
