"""A local cluster of three nodes with a console and a schema registry, for the console's test and screenshot."""

import os
import random
import re
import signal
import socket
import subprocess
import tempfile
import time
from pathlib import Path

from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

TIMEOUT_S = 60
# The distances from --port of the console, the brokers, the registry, the controllers and the metrics.
PORT_DISTANCES = (-12, 0, 1, 2, 5, 250, 251, 252, 312, 313, 314)


def is_free(port):
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
        return True


def free_port(preferred):
    """The other tests use ports from 10,000 on."""
    for port in [*preferred, *random.sample(range(3000, 7500), 100)]:
        if all(is_free(port + distance) for distance in PORT_DISTANCES):
            return port
    raise SystemExit("no ports are free")


def wait(what, is_done):
    deadline = time.monotonic() + TIMEOUT_S
    while not is_done():
        if time.monotonic() > deadline:
            raise SystemExit(f"timed out waiting until {what}")
        time.sleep(0.2)


def run(command, text=""):
    result = subprocess.run(command, input=text, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    if result.returncode != 0:
        raise SystemExit(f"{command}: {result.stdout}{result.stderr}")
    return result.stdout


class Cluster:
    def __init__(self, binary, overrides=(), preferred_ports=()):
        self.binary = binary
        self.port = free_port(preferred_ports)
        self.bootstrap = f"localhost:{self.port}"
        self.console = f"http://localhost:{self.port - 12}"
        self.registry = f"http://localhost:{self.port + 5}"
        self.client = {"bootstrap.servers": self.bootstrap, "broker.address.family": "v4", "log_level": 3}
        self.overrides = [f"schema.registry.listener=localhost:{self.port + 5}", "balancer.mode=off", *overrides]

    def __enter__(self):
        self.temporary = tempfile.TemporaryDirectory()
        self.root = Path(self.temporary.name)
        command = [self.binary, "--nodes", "3", "--port", str(self.port), "--data", self.root / "cluster"]
        command += [word for override in self.overrides for word in ("--override", override)]
        log = self.root / "output"
        with log.open("w") as output:
            self.process = subprocess.Popen(command, stdout=output, stderr=output)
        try:
            wait("the cluster serves", lambda: "Console:" in log.read_text() or self.process.poll() is not None)
            if self.process.poll() is not None:
                raise SystemExit(log.read_text())
        except BaseException:
            self.__exit__()
            raise
        self.admin = AdminClient(self.client)
        return self

    def __exit__(self, *_):
        self.admin = None
        self.process.terminate()
        self.process.wait()
        self.temporary.cleanup()

    def kill(self, node: int) -> None:
        pids = re.findall(rf"^Node {node}: .* pid (\d+)", (self.root / "output").read_text(), re.MULTILINE)
        os.kill(int(pids[0]), signal.SIGKILL)

    def tool(self, name, arguments, text=""):
        return run([self.binary, name, "--bootstrap-server", self.bootstrap, *arguments.split()], text)

    def shell(self, line):
        """Runs a command line that starts with the script of one of Kafka's tools."""
        script, arguments = line.split(" ", 1)
        return run(["bash", "-c", f'exec "$0" {script.removesuffix(".sh")} {arguments}', self.binary])

    def create(self, assignments):
        """Takes the replicas of each partition by topic."""
        topics = [NewTopic(name, len(replicas), replica_assignment=replicas) for name, replicas in assignments.items()]
        for future in self.admin.create_topics(topics, operation_timeout=TIMEOUT_S).values():
            future.result()

    def commit(self, group, topic, offsets):
        consumer = Consumer({**self.client, "group.id": group})
        partitions = [TopicPartition(topic, index, offset) for index, offset in enumerate(offsets)]
        consumer.commit(offsets=partitions, asynchronous=False)
        consumer.close()

    def log_dir(self, node):
        return self.root / "cluster" / f"node-{node}" / "data"

    def stored(self, node, partitions="[!_]*-*"):
        """The size of a node's segment files in the partition directories that match a pattern."""
        return sum(file.stat().st_size for file in self.log_dir(node).glob(f"{partitions}/*.log"))
