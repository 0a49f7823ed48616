"""Sarama's functional tests, on five nodes behind Toxiproxy."""

import json
import os
import re
import signal
import socketserver
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from go_suite import GoSuite, fetch_module, go
from launcher import KAFKA_RELEASE, Cluster, free_port, replication_settings, spawn
from suite import CACHE, FOLLOWER_FETCHING, Variables, locked

PROXY_MODULE = "github.com/Shopify/toxiproxy/v2@v2.13.0"
PROXY_SOURCES = CACHE / "sarama" / "proxy"
PROXY = CACHE / "sarama" / "toxiproxy"
# The tests expect each node's proxy at this port plus the node's id.
PROXY_PORT_BASE = 29090
# Docker kills a container after this time.
STOP_TIMEOUT_S = 10
SETTINGS: dict[str, object] = {
    **replication_settings(2),
    **FOLLOWER_FETCHING,
    "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PROXIED:PLAINTEXT",
    "default.replication.factor": 2,
    "transaction.state.log.min.isr": 1,
    "auto.create.topics.enable": "false",
    "group.initial.rebalance.delay.ms": 0,
}


class Sarama(GoSuite):
    name = "sarama"
    module = "github.com/IBM/sarama@v1.63.0"
    build_tags = "functional"

    def uses_broker(self, file: Path) -> bool:
        return file.name.startswith("functional_")

    def fetch(self) -> None:
        super().fetch()
        fetch_module(PROXY_MODULE, PROXY_SOURCES)

    def build(self, tests: list[str]) -> None:
        super().build(tests)
        with locked(PROXY.parent):
            go(PROXY_SOURCES, "build", "-buildvcs=false", "-ldflags=-s -w", "-o", PROXY, "./cmd/server")

    @contextmanager
    def serve(self, cluster: Cluster) -> Iterator[Variables]:
        cluster.settings |= SETTINGS
        for node_id in range(1, 6):
            node = cluster.add(node_id, listeners={"PROXIED": free_port()})
            advertised = f"PLAINTEXT://{node.address},PROXIED://localhost:{PROXY_PORT_BASE + node_id}"
            node.settings = {"advertised.listeners": advertised, "broker.rack": node_id}
        with _proxy(cluster) as proxy_port, _compose(cluster) as compose_port:
            cluster.format_all()
            cluster.start()
            yield {
                "KAFKA_VERSION": KAFKA_RELEASE,
                "MILENA_COMPOSE_PORT": str(compose_port),
                "PATH": f"{Path(__file__).resolve().with_name('bin')}:{os.environ['PATH']}",
                "TOXIPROXY_ADDR": f"http://127.0.0.1:{proxy_port}",
            }


@contextmanager
def _proxy(cluster: Cluster) -> Iterator[int]:
    """Yields the port of Toxiproxy's API."""
    routes = [
        {
            "name": f"kafka{node.id}",
            "listen": f"127.0.0.1:{PROXY_PORT_BASE + node.id}",
            "upstream": f"127.0.0.1:{node.listeners['PROXIED']}",
        }
        for node in cluster.nodes.values()
    ]
    config = cluster.folder / "proxy.json"
    config.write_text(json.dumps(routes))
    port = free_port()
    command = [PROXY, "-host", "127.0.0.1", "-port", port, "-config", config]
    with spawn(command, cluster.folder / "proxy.log", {"LOG_LEVEL": "fatal"}) as process:
        try:
            yield port
        finally:
            process.kill()


@contextmanager
def _compose(cluster: Cluster) -> Iterator[int]:
    """Yields the port to which `bin/docker` sends its commands."""

    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            command = re.fullmatch(r"compose (start|stop|logs) .*kafka-(\d)\n", self.rfile.readline().decode())
            if not command:
                return
            node = cluster.nodes[int(command[2])]
            node.require_alive()
            if command[1] == "stop":
                node.stop(signal.SIGTERM, STOP_TIMEOUT_S)
            elif command[1] == "start" and not node.is_running:
                node.launch()
            self.wfile.write(b"ok\n")
            if command[1] == "logs":
                self.wfile.write(node.log.read_bytes())

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()
