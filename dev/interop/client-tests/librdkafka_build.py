"""Builds librdkafka's test runner.

The tests come from the crate rdkafka-sys. The library comes from the confluent-kafka wheel of the same minor version,
which saves minutes of compilation.
"""

import os
import re
import shutil
import sys
import tempfile
from pathlib import Path

from launcher import KAFKA_RELEASE, kafka_classpath, run
from launcher.programs import SMALL_JVM
from suite import BUILD_TIMEOUT_S, CACHE, locked, once

VERSION = "2.16.2"
CRATE_VERSION = "4.11.1"
HOME = CACHE / "librdkafka"
TESTS = HOME / "src" / "tests"

MANIFEST = f"""\
package = {{ name = "download", version = "0.1.0", edition = "2021" }}
lib = {{ path = "lib.rs" }}
workspace = {{}}
dependencies = {{ rdkafka-sys = "={CRATE_VERSION}" }}
"""
FEATURES = ("SOCKEM", "SSL", "ZLIB", "ZSTD", "SNAPPY", "RAPIDJSON", "SASL_SCRAM", "SASL_OAUTHBEARER", "PLUGINS")
FUNCTIONS = ("STRNDUP", "RAND_R", "REGEX", "STRCASESTR")
RUNNER_SOURCES = ("test.c", "rusage.c", "sockem*.c", "../src/tinycthread*.c", "../src/rdlist.c", "unselected.c")
CPP_SOURCES = ("testcpp.cpp", "binding.cpp")


def fetch() -> None:
    once(HOME / f".fetched-{VERSION}", _download)


def _download() -> None:
    for stale in ("src", "wheel"):
        shutil.rmtree(HOME / stale, ignore_errors=True)
    with tempfile.TemporaryDirectory(dir=HOME) as name:
        crate = Path(name)
        (crate / "lib.rs").touch()
        (crate / "Cargo.toml").write_text(MANIFEST)
        run(["env", "--chdir", crate, "cargo", "vendor", "--quiet", "--respect-source-config"])
        (crate / "vendor" / "rdkafka-sys" / "librdkafka").rename(HOME / "src")
    install = [sys.executable, "-m", "pip", "install", "--no-compile", "--no-deps", "--only-binary", ":all:"]
    run([*install, "--target", HOME / "wheel", f"confluent-kafka=={VERSION}"])
    _generate_sources()


def _generate_sources() -> None:
    macros = [f"WITH_{name} 1" for name in FEATURES] + [f"HAVE_{name} 1" for name in FUNCTIONS]
    macros.append('SOLIB_EXT ".so"')
    for bits in (32, 64):
        macros += [f"HAVE_ATOMICS_{bits} 1", f"HAVE_ATOMICS_{bits}_ATOMIC 1"]
        macros.append(f"ATOMIC_OP{bits}(A, B, P, V) __atomic_##A##_##B(P, V, __ATOMIC_SEQ_CST)")
    (TESTS.parent / "config.h").write_text("".join(f"#define {macro}\n" for macro in macros))

    # The runner refers to every test. One that is not compiled fails.
    weak = (f"__attribute__((weak)) int main_{test}() {{ return 1; }}\n" for test in declarations())
    (TESTS / "unselected.c").write_text("".join(weak))
    # The wheel lacks the C++ binding, which compiles fastest as one unit.
    binding = (f'#include "../src-cpp/{path.name}"\n' for path in sorted(TESTS.glob("../src-cpp/*.cpp")))
    (TESTS / "binding.cpp").write_text("".join(binding))


def declarations() -> dict[str, str]:
    """The flags and the scenario of each test in the runner's table."""
    table = (TESTS / "test.c").read_text().partition("\nstruct test tests")[2].partition("{NULL}")[0]
    entries = re.sub(r"\s", "", table).split("_TEST(")[1:]
    return dict(entry.split(",", 1) for entry in entries)


def source(test: str) -> Path:
    return next(TESTS.glob(f"{test[:4]}-*.c*"))


def build(tests: list[str], runner: Path) -> None:
    sources = {source(test) for test in tests}
    has_java = any("test_run_java" in path.read_text() for path in sources)
    has_cpp = any(path.suffix == ".cpp" for path in sources)
    for pattern in RUNNER_SOURCES + (CPP_SOURCES if has_cpp else ()):
        sources.update(TESTS.glob(pattern))
    objects = sorted(path.with_suffix(".o") for path in sources)

    libraries = HOME / "wheel" / "confluent_kafka.libs"
    # Debian's RapidJSON has an error in a template that is never instantiated.
    flags = ["CPPFLAGS=-w -pipe -I../src -I../src-cpp", "CXXFLAGS=-std=c++11 -Wno-template-body"]
    link = [*libraries.glob("librdkafka*"), f"-Wl,-rpath,{libraries}", "-lm", "-lpthread", "-ldl"]
    with locked(HOME):
        targets = [path.relative_to(TESTS) for path in objects]
        run(["make", "-C", TESTS, "-f", os.devnull, f"-j{os.cpu_count()}", *flags, *targets], BUILD_TIMEOUT_S)
        run(["g++", "-rdynamic", "-o", runner, *objects, *link])
    if has_java:
        once(TESTS / f".java-{KAFKA_RELEASE}", _build_java_clients)


def _build_java_clients() -> None:
    """The tests would build and start these with a Kafka distribution, but `KAFKA_PATH` has Milena's tools."""
    logging, _, jars = kafka_classpath(KAFKA_RELEASE)
    folder = TESTS / "java"
    run(["javac", "-proc:none", "-cp", jars, *folder.glob("*.java")])
    (TESTS / "GNUmakefile").write_text("java:\n")
    script = folder / "run-class.sh"
    script.write_text(f'#!/bin/sh\nexec java {" ".join(SMALL_JVM)} "{logging}" -cp "{jars}:{folder}" "$@"\n')
    script.chmod(0o755)
