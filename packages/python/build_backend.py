"""The PEP 517 backend, with which pip builds the wheel from a checkout. `cargo xtask wheel` does the work.

`--config-settings binary=FILE` packages a binary of the same commit instead of compiling one.
"""

import shutil
import subprocess
import sys
from pathlib import Path


class UnsupportedOperation(Exception):
    """Tells a frontend to build the wheel directly from the checkout."""


def build_wheel(
    wheel_directory: str, config_settings: dict[str, str] | None = None, metadata_directory: str | None = None
) -> str:
    if shutil.which("cargo") is None:
        sys.exit("Building Milena needs rustup (https://rustup.rs), a C compiler and make. A release's wheel needs none.")
    binary = (config_settings or {}).get("binary")
    command = ["cargo", "xtask", "wheel", *(["--binary", binary] if binary else []), wheel_directory]
    return Path(subprocess.check_output(command, text=True).splitlines()[-1]).name


def build_sdist(sdist_directory: str, config_settings: dict[str, str] | None = None) -> str:
    raise UnsupportedOperation("Milena has no source distribution. Install it from its repository.")
