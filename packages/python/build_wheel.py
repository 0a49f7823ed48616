"""Writes the wheel for `cargo xtask dist`, and prints its path. It needs only the standard library.

USAGE: build_wheel.py VERSION PLATFORM BIN_DIR LICENSES_DIR OUTPUT_DIR
"""

import base64
import hashlib
import re
import stat
import struct
import sys
import zipfile
from pathlib import Path

SOURCES = Path(__file__).parent / "milena"
MACHINES = {"linux/amd64": "x86_64", "linux/arm64": "aarch64"}
# The oldest glibc that pip accepts in a tag for all of these machines.
GLIBC_MINOR_MIN = 17
MACH_O_HEADER_BYTES = 32
LC_BUILD_VERSION = 0x32
# The classifier makes a registry refuse the file, because the name is not ours there.
METADATA = """\
Metadata-Version: 2.4
Name: milena
Version: {version}
Summary: A real Kafka broker for each test, without Docker
Requires-Python: >=3.15
Classifier: Framework :: Pytest
Classifier: Private :: Do Not Upload
Classifier: Typing :: Typed
"""


def platform_tag(platform: str, binary: bytes) -> str:
    """The tag names the oldest system that can load the binary, so that pip refuses the wheel on an older one."""
    if platform == "darwin/arm64":
        return f"macosx_{macos_major(binary)}_0_arm64"
    minors = [int(minor) for minor in re.findall(rb"\0GLIBC_2\.(\d+)", binary)]
    if not minors:
        sys.exit("build_wheel.py: the binary is not linked against glibc")
    return f"manylinux_2_{max(GLIBC_MINOR_MIN, *minors)}_{MACHINES[platform]}"


def macos_major(binary: bytes) -> int:
    at = MACH_O_HEADER_BYTES
    for _ in range(struct.unpack_from("<I", binary, 16)[0]):
        command, size = struct.unpack_from("<II", binary, at)
        if command == LC_BUILD_VERSION:
            # A tag has no minor version, so one is rounded up.
            return int(struct.unpack_from("<I", binary, at + 12)[0] + 0xFFFF) >> 16
        at += size
    sys.exit("build_wheel.py: the binary names no minimum version of macOS")


def entry_points(programs: list[str]) -> str:
    names = sorted({name for program in programs for name in (program, program.removesuffix(".sh"))})
    scripts = "".join(f"{name} = milena._tools:main\n" for name in names)
    return f"[console_scripts]\n{scripts}\n[pytest11]\nmilena = milena.pytest_plugin\n"


def record_line(name: str, content: bytes) -> str:
    digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
    return f"{name},sha256={digest},{len(content)}\n"


def read_files(directory: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in sorted(directory.iterdir()) if path.is_file()}


def main(version: str, platform: str, bin_dir: str, licenses_dir: str, output_dir: str) -> None:
    programs, licenses = read_files(Path(bin_dir)), read_files(Path(licenses_dir))
    tag = f"py3-none-{platform_tag(platform, programs['milena'])}"
    info = f"milena-{version}.dist-info"
    texts = {
        "METADATA": METADATA.format(version=version) + "".join(f"License-File: {name}\n" for name in licenses),
        "WHEEL": f"Wheel-Version: 1.0\nGenerator: milena-xtask\nRoot-Is-Purelib: false\nTag: {tag}\n",
        "entry_points.txt": entry_points(list(programs)),
    }
    files = {f"milena/{name}": content for name, content in read_files(SOURCES).items()}
    files |= {f"milena/bin/{name}": content for name, content in programs.items()}
    files |= {f"{info}/licenses/{name}": content for name, content in licenses.items()}
    files |= {f"{info}/{name}": text.encode() for name, text in texts.items()}
    record = "".join(record_line(name, content) for name, content in files.items())
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()
    path = Path(output_dir) / f"milena-{version}-{tag}.whl"
    with zipfile.ZipFile(path, "w") as wheel:
        for name, content in files.items():
            entry = zipfile.ZipInfo(name)
            entry.external_attr = (stat.S_IFREG | (0o755 if name.startswith("milena/bin/") else 0o644)) << 16
            wheel.writestr(entry, content, zipfile.ZIP_DEFLATED)
    print(path)


if __name__ == "__main__":
    main(*sys.argv[1:])
