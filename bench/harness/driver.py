"""Controls a load generator that keeps its connections and state between rounds."""

import json
import subprocess
import threading
from collections.abc import Sequence
from typing import ClassVar, Self

from . import BenchError
from .cluster import Cluster
from .row import Figures

COMMAND_TIMEOUT_S = 400


class Driver:
    """A program that reads a command from each line, and responds with a line of JSON.

    A cluster has at most one of each subclass, which runs until the cluster is closed.
    """

    # It names the program in errors, and the file with its log.
    NAME: ClassVar[str]

    @classmethod
    def of(cls, cluster: Cluster) -> Self:
        return cluster.client(cls)

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._log = cluster.root / f"{self.NAME}.log"
        pipe = subprocess.PIPE
        with self._log.open("a") as log:
            self.process = subprocess.Popen(self._command(), stdin=pipe, stdout=pipe, stderr=log, text=True, bufsize=1)

    def _command(self) -> Sequence[str]:
        raise NotImplementedError

    def call(self, *words: object) -> Figures:
        assert self.process.stdin and self.process.stdout
        timeout = threading.Timer(COMMAND_TIMEOUT_S, self.process.kill)
        timeout.start()
        try:
            print(*words, sep="\t", file=self.process.stdin)
            response = self.process.stdout.readline().strip()
        finally:
            timeout.cancel()

        if not response.startswith("{"):
            raise BenchError(f"the {self.NAME} failed: {response or 'no response'}; see {self._log}")
        return json.loads(response)

    def disconnect(self) -> None:
        self.process.kill()
        self.process.communicate()
