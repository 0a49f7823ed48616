"""The object stores of the rows about tiered storage. Each is a `Setup.service`."""

import contextlib
import fcntl
import http.client
import os
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from . import PROJECT, BenchError, tools

MINIO = PROJECT / "dev" / "interop" / "minio"
PLUGIN_KAFKA = "4.3.1"
PIPE_BYTES = 1 << 20


class DownloadCounter:
    """The bytes that a proxy has passed from the store to its clients."""

    def __init__(self) -> None:
        self.bytes = 0
        self._lock = threading.Lock()

    def add(self, size: int) -> None:
        with self._lock:
            self.bytes += size


# The total of all proxies. Only one broker reads at a time, so its increase during a round is that broker's.
DOWNLOADS = DownloadCounter()


@contextlib.contextmanager
def filesystem(directory: Path) -> Iterator[str]:
    """The filesystem backend of Aiven's plugin, with its cache. Milena reads the same properties."""
    plugin = "io.aiven.kafka.tieredstorage"
    settings = {
        "remote.log.storage.system.enable": "true",
        "remote.log.storage.manager.class.name": f"{plugin}.RemoteStorageManager",
        "remote.log.storage.manager.class.path": tools.run([tools.APACHE_KAFKA, PLUGIN_KAFKA, "plugin"], 900).strip(),
        "remote.log.metadata.manager.listener.name": "PLAINTEXT",
        "rsm.config.storage.backend.class": f"{plugin}.storage.filesystem.FileSystemStorage",
        "rsm.config.storage.root": directory,
        "rsm.config.chunk.size": 4 << 20,
        "rsm.config.fetch.chunk.cache.class": f"{plugin}.fetch.cache.MemoryChunkCache",
        "rsm.config.fetch.chunk.cache.size": 128 << 20,
        "rsm.config.fetch.chunk.cache.prefetch.max.size": 16 << 20,
    }
    yield "".join(f"{key}={value}\n" for key, value in settings.items())


@contextlib.contextmanager
def minio(directory: Path, delay_s: float = 0) -> Iterator[str]:
    """MinIO on loopback, behind a proxy if there is a delay."""
    tools.run([MINIO, "path"], 900)
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(subprocess.Popen([MINIO, "serve", directory, str(port)], stdin=subprocess.DEVNULL))
        stack.callback(server.kill)
        tools.wait_until("MinIO is ready", lambda: _is_ready(server, port))
        endpoint = stack.enter_context(delaying_proxy(port, delay_s)) if delay_s else port
        yield tools.run([MINIO, "properties", endpoint])


def _is_ready(server: subprocess.Popen[bytes], port: int) -> bool:
    if server.poll() is not None:
        raise BenchError(f"MinIO has exited with status {server.returncode}")
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=5)) as connection:
        try:
            connection.request("GET", "/minio/health/cluster")
            return connection.getresponse().status == 200
        except (OSError, http.client.HTTPException):
            return False


@contextlib.contextmanager
def delaying_proxy(port: int, delay_s: float) -> Iterator[int]:
    """Yields a port that forwards to `port` and delays each HTTP/1.1 request."""

    def accept() -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=_serve, args=(listener.accept()[0], port, delay_s), daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=accept, daemon=True).start()
        try:
            yield listener.getsockname()[1]
        finally:
            listener.shutdown(socket.SHUT_RDWR)


def _serve(client: socket.socket, port: int, delay_s: float) -> None:
    # Without pipelining, the first bytes from the client after bytes from the server begin a new request.
    is_between_requests = threading.Event()
    is_between_requests.set()

    def forward_responses() -> None:
        for size in _forward(server, client):
            DOWNLOADS.add(size)
            is_between_requests.set()

    with client, contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)) as server:
        responses = threading.Thread(target=forward_responses, daemon=True)
        responses.start()
        for _ in _forward(client, server):
            if is_between_requests.is_set():
                is_between_requests.clear()
                time.sleep(delay_s)
        responses.join()


def _forward(source: socket.socket, target: socket.socket) -> Iterator[int]:
    """Yields the number of bytes before it passes them on. It splices them, to leave the CPU to the broker."""
    output, intake = os.pipe()
    with contextlib.suppress(OSError):
        fcntl.fcntl(intake, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
    with contextlib.suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while pending := os.splice(source.fileno(), intake, PIPE_BYTES):
            yield pending
            while pending:
                pending -= os.splice(output, target.fileno(), pending)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)
    os.close(output)
    os.close(intake)
