#!/usr/bin/env python3
"""Measures the schema registry: registrations, loading, and look-ups by id. Use a release build on an idle Linux machine."""

import argparse
import http.client
import json
import os
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

PIPELINE = 100


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return int(server.getsockname()[1])


def schema(number: int) -> str:
    fields = [{"name": f"field_{number}_{index}", "type": "string", "default": ""} for index in range(5)]
    return json.dumps({"type": "record", "name": "Order", "fields": fields}, separators=(",", ":"))


@contextmanager
def running(command: list[str], folder: str, port: int) -> Iterator[int]:
    """Runs a server, and yields its process id when its port is open."""
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL) as process:
        try:
            for _ in range(6000):
                with socket.socket() as probe:
                    if probe.connect_ex(("127.0.0.1", port)) == 0:
                        break
                time.sleep(0.005)
            yield process.pid
        finally:
            process.terminate()


def call(connection: http.client.HTTPConnection, path: str, body: str | None = None) -> None:
    connection.request("POST" if body else "GET", path, body and body.encode(), {"Content-Type": "application/json"})
    response = connection.getresponse()
    text = response.read()
    if response.status != 200:
        raise RuntimeError(f"{path}: {text!r}")


def fill(binary: str, bootstrap: str, versions: int) -> None:
    """Writes the topic as a registry would, with ten versions in each subject."""
    topic = ["--bootstrap-server", bootstrap, "--topic", "_schemas"]
    subprocess.run([binary, "kafka-topics", *topic, "--create", "--config", "cleanup.policy=compact"], check=True)
    lines = []
    for number in range(versions):
        place = {"subject": f"topic-{number // 10}-value", "version": number % 10 + 1}
        key = json.dumps({"keytype": "SCHEMA", **place, "magic": 1}, separators=(",", ":"))
        lines.append(f"{key}\t{json.dumps({**place, 'id': number + 1, 'schema': schema(number), 'deleted': False})}\n")
    producer = [binary, "kafka-console-producer", *topic, "--reader-property", "parse.key=true"]
    subprocess.run(producer, input="".join(lines), text=True, check=True)


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def look_ups_per_cpu_second(port: int, pid: int, versions: int) -> float:
    """Pipelines the requests, because Python is slower than the registry."""
    before = cpu_seconds(pid)
    with socket.create_connection(("127.0.0.1", port), 30) as stream, stream.makefile("rb") as responses:
        for start in range(0, versions, PIPELINE):
            ids = range(start + 1, min(start + PIPELINE, versions) + 1)
            stream.sendall("".join(f"GET /schemas/ids/{it} HTTP/1.1\r\nHost: localhost\r\n\r\n" for it in ids).encode())
            for _ in ids:
                if b" 200 " not in responses.readline():
                    raise RuntimeError("a look-up failed")
                responses.read(int(http.client.parse_headers(responses)["content-length"]))
    return versions / max(cpu_seconds(pid) - before, 0.01)


def measure(port: int, pid: int, started: float, versions: int) -> None:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    call(connection, f"/schemas/ids/{versions}")
    peak = int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) // 1024
    print(f"{versions} versions loaded in {time.monotonic() - started:.2f} s and {peak} MiB (goal: 2 s, 200 MiB)")
    times = []
    for number in range(200):
        before = time.monotonic()
        call(connection, f"/subjects/new-{number // 10}/versions", json.dumps({"schema": schema(versions + number)}))
        times.append((time.monotonic() - before) * 1000)
    print(f"registration: median {statistics.median(times):.1f} ms, maximum {max(times):.1f} ms (goal: 10 ms)")
    print(f"{look_ups_per_cpu_second(port, pid, versions):.0f} look-ups by id per CPU second (goal: 20000)")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--versions", type=int, default=100_000)
    options = parser.parse_args()
    kafka, controller, port = free_port(), free_port(), free_port()
    bootstrap = f"127.0.0.1:{kafka}"
    listeners = f"listeners=PLAINTEXT://{bootstrap},CONTROLLER://127.0.0.1:{controller}"
    keys = [listeners, f"advertised.{listeners}", f"controller.quorum.bootstrap.servers=127.0.0.1:{controller}"]
    overrides = [f"--override={key}" for key in [*keys, "console.listener=", "metrics.listener="]]
    registry = [options.binary, "schema-registry", "--bootstrap-server", bootstrap, "--listener", f"127.0.0.1:{port}"]
    with (
        tempfile.TemporaryDirectory() as folder,
        running([options.binary, "kafka-server-start", *overrides], folder, kafka),
    ):
        fill(options.binary, bootstrap, options.versions)
        started = time.monotonic()
        with running(registry, folder, port) as pid:
            measure(port, pid, started, options.versions)


if __name__ == "__main__":
    main()
