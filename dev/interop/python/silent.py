"""Opens connections that never log in, and logs in beside them: silent.py PORT PID CA_FILE

The listener has SASL_SSL, PLAIN and the user alice. Exits with status 1 if the node uses too much memory, accepts no login, closes no idle
connection, or closes an authenticated one.
"""

import resource
import socket
import ssl
import struct
import sys
import time

COUNT = 10_000
MIB_MAX = 512
SECONDS_MAX = 180
METADATA, SASL_HANDSHAKE, SASL_AUTHENTICATE = 3, 17, 36

port, pid, authority = int(sys.argv[1]), sys.argv[2], sys.argv[3]
context = ssl.create_default_context(cafile=authority)


def connect() -> socket.socket:
    return socket.create_connection(("127.0.0.1", port), SECONDS_MAX)


def ask(connection: socket.socket, key: int, body: bytes) -> bytes:
    """The body of the answer to a request of version 1."""
    request = struct.pack(">hhih", key, 1, 1, 0) + body
    connection.sendall(struct.pack(">i", len(request)) + request)
    answer = connection.makefile("rb")
    return answer.read(struct.unpack(">i", answer.read(4))[0])[4:]


def begin_login(connection: socket.socket) -> None:
    assert ask(connection, SASL_HANDSHAKE, b"\0\5PLAIN")[:2] == b"\0\0"


def end_login(connection: socket.socket) -> None:
    message = b"\0alice\0sesame"
    assert ask(connection, SASL_AUTHENTICATE, struct.pack(">i", len(message)) + message)[:2] == b"\0\0"
    assert ask(connection, METADATA, struct.pack(">i", 0))[:4] == struct.pack(">i", 1)


def log_in() -> tuple[socket.socket, float]:
    """A connection, and the milliseconds that its login took."""
    begun = time.monotonic()
    connection = context.wrap_socket(connect(), server_hostname="localhost")
    begin_login(connection)
    end_login(connection)
    return connection, (time.monotonic() - begun) * 1000


def hello() -> bytes:
    """What a client says first in a TLS handshake."""
    sent = ssl.MemoryBIO()
    try:
        context.wrap_bio(ssl.MemoryBIO(), sent, server_hostname="localhost").do_handshake()
    except ssl.SSLWantReadError:
        pass
    return sent.read()


def silent(number: int, first: bytes) -> socket.socket:
    """It stops before its handshake, within its first message, or behind it. One of a hundred finishes the handshake."""
    connection = connect()
    if number % 100 == 0:
        return context.wrap_socket(connection, server_hostname="localhost")
    connection.sendall(first[: len(first) * (number % 3) // 2])
    return connection


_, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (min(files_max, 4 * COUNT), files_max))
if files_max < 2 * COUNT:
    sys.exit(f"[not run] it needs a limit of {2 * COUNT} open files")
renewing, alone_ms = log_in()
time.sleep(1.1)  # a session is not renewed sooner
begin_login(renewing)
first_message = hello()
all_silent = [silent(number, first_message) for number in range(COUNT)]
log_in()  # it is accepted behind all of them
_, beside_ms = log_in()
for one in all_silent:
    try:
        while one.recv(4096):
            pass
    except (ConnectionResetError, ssl.SSLError):
        pass
end_login(renewing)
with open(f"/proc/{pid}/status", encoding="ascii") as status:
    mib = next(int(line.split()[1]) for line in status if line.startswith("VmHWM")) // 1024
print(f"{COUNT} silent connections took {mib} MiB and were closed; a login took {beside_ms:.0f} ms beside them, {alone_ms:.0f} ms alone")
sys.exit(mib >= MIB_MAX)
