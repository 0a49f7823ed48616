"""Builds and runs the two client processes: Java's and librdkafka's.

Both take the same JSON argument, print their events as JSON lines, and read two lines from standard input:

1. The faults have ended. The writers then show that they work again, stop, and the process logs `writers-stopped`.
2. The committed values of each topic. The readers then read them all, and the process exits.
"""

import dataclasses
import hashlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from launcher import KAFKA_RELEASE, kafka_classpath, run
from launcher.programs import PROJECT, SMALL_JVM
from settings import certificate_path
from testbed import CLIENTS, Testbed

HERE = Path(__file__).resolve().parent
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", PROJECT / "target")).resolve() / "histories"
JARS = ("kafka-clients", "slf4j-api", "log4j-api", "log4j-slf4j", "jackson-core", "jackson-databind", "jackson-annot")


def java_classpath() -> str:
    """Compiles the Java clients if their sources have changed. Warnings are errors."""
    libraries = Path(kafka_classpath(KAFKA_RELEASE)[-1]).parent
    jars = ":".join(str(jar) for jar in sorted(libraries.iterdir()) if jar.name.startswith(JARS))
    sources = sorted((HERE / "java").glob("*.java"))
    digest = hashlib.sha256(b"".join(source.read_bytes() for source in sources)).hexdigest()[:16]
    classes = TARGET / f"classes-{digest}"
    if not classes.exists():
        TARGET.mkdir(parents=True, exist_ok=True)
        draft = Path(tempfile.mkdtemp(dir=TARGET))
        lint = ("-Xlint:all,-path,-classfile", "-Werror")
        run(["javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", *lint, "-cp", jars, "-d", draft, *sources])
        try:
            draft.rename(classes)
        except OSError:  # Another run was faster.
            shutil.rmtree(draft)
    return f"{jars}:{classes}"


class ClientProcess:
    def __init__(self, testbed: Testbed, name: str, command: list[str]) -> None:
        self.name = name
        self._events = testbed.folder / f"{name}.jsonl"
        argument = {
            **dataclasses.asdict(testbed.options),
            "bootstrap": testbed.client_bootstrap,
            "certificate": str(certificate_path(testbed.folder)),
        }
        command = [*testbed.network.enter(CLIENTS), *command, json.dumps(argument)]
        with self._events.open("w") as events, (testbed.folder / f"{name}.log").open("w") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=events, stderr=log, text=True)

    def has_logged(self, *texts: str) -> bool:
        events = self._events.read_text()
        return all(text in events for text in texts)

    def send(self, line: str) -> None:
        if self.process.stdin and self.process.poll() is None:
            print(line, file=self.process.stdin, flush=True)


def start(testbed: Testbed) -> list[ClientProcess]:
    logging = {
        "simplelogShowdatetime": "true",
        "simplelogLevel": os.environ.get("CLIENT_LOG", "WARN"),
        "statusLoggerLevel": "OFF",
    }
    properties = [f"-Dlog4j2.{key}={value}" for key, value in logging.items()]
    return [
        ClientProcess(testbed, "java", ["java", *SMALL_JVM, *properties, "-cp", java_classpath(), "Clients"]),
        ClientProcess(testbed, "librdkafka", [sys.executable, "-B", str(HERE / "librdkafka.py")]),
    ]
