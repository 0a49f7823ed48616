"""The entry point of `milena` and of Kafka's tool names."""

import os
import signal
import sys
from pathlib import Path

from ._cluster import BIN


def main() -> None:
    """Replaces this process with the program whose name it was started under."""
    name = Path(sys.argv[0]).name
    program = BIN / (name if name == "milena" else f"{name.removesuffix('.sh')}.sh")
    # Python ignores these signals, and the program would inherit that.
    for number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_DFL)
    os.execv(program, [str(program), *sys.argv[1:]])
