"""Downloads, builds and runs the tests of a Go module."""

import json
import re
import shutil
from pathlib import Path

from launcher import run
from suite import (
    BUILD_TIMEOUT_S,
    CACHE,
    Result,
    Status,
    Suite,
    Variables,
    locked,
    once,
    run_test,
)


def go(folder: Path, *arguments: object) -> str:
    return run(["go", "-C", folder, *arguments], BUILD_TIMEOUT_S)


def fetch_module(module: str, folder: Path) -> None:
    """Copies `PATH@VERSION` out of Go's cache, which is read-only."""

    def download() -> None:
        cached = json.loads(go(folder.parent, "mod", "download", "-json", module))["Dir"]
        shutil.rmtree(folder, ignore_errors=True)
        run(["cp", "--recursive", "--no-preserve=mode", cached, folder])
        go(folder, "mod", "download")

    once(folder.with_name(f".{folder.name}-{module.partition('@')[2]}"), download)


class GoSuite(Suite):
    """A test is a top-level function. Outside the module's root, its name begins with its package's folder."""

    module: str
    packages: tuple[str, ...] = (".",)
    build_tags = ""

    @property
    def sources(self) -> Path:
        return CACHE / self.name / "src"

    def _program(self, package: Path) -> Path:
        return self.sources.with_name(f"{package.name or self.name}.test")

    def uses_broker(self, file: Path) -> bool:
        return True

    def fetch(self) -> None:
        fetch_module(self.module, self.sources)

    def tests(self) -> list[str]:
        tests = []
        for package in self.packages:
            for file in filter(self.uses_broker, sorted((self.sources / package).glob("*_test.go"))):
                names = re.findall(r"^func (Test\w*)\(\w+ \*testing\.T\)", file.read_text(), re.MULTILINE)
                tests += [str(Path(package, name)) for name in names]
        return tests

    def build(self, tests: list[str]) -> None:
        flags = ["-vet=off", "-ldflags=-s -w", f"-tags={self.build_tags}"]
        with locked(self.sources.parent):
            for package in {Path(test).parent for test in tests}:
                go(self.sources / package, "test", "-c", *flags, "-o", self._program(package))

    def run(self, batch: list[str], variables: Variables, logs: Path) -> list[Result]:
        (test,) = batch
        package = Path(test).parent
        name = Path(test).name
        log = logs / f"{test.replace('/', '-')}.log"
        command = [self._program(package), "-test.v", "-test.parallel=4", "-test.timeout=15m", f"-test.run=^{name}$"]
        has_succeeded = run_test(command, self.sources / package, variables, log)

        output = log.read_text(errors="replace")
        if f"=== RUN   {name}\n" not in output:
            status = Status.NOT_RUN
        elif has_succeeded and f"--- PASS: {name} " in output:
            status = Status.PASSED
        elif has_succeeded and f"--- SKIP: {name} " in output:
            status = Status.SKIPPED
        else:
            status = Status.FAILED
        return [Result(test, status, log, frozenset(re.findall(rf"--- FAIL: {name}/(\S+)", output)))]
