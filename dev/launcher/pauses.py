"""Runs Milena's nodes under `pauses.c` if MILENA_PAUSES is set, so that races between their threads appear."""

import fcntl
import os
import platform
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

from .programs import PROJECT, LaunchError, Server, run

SOURCE = Path(__file__).with_name("pauses.c")
# The crates whose state several threads share.
CRATES = re.compile(rb"milena_(backup|broker|disk|log|node|replica|tiered)")
# Between these instructions, a thread usually works only on its own data.
SYNCHRONIZING = re.compile(rb":\t(call|lock|xchg|syscall)")
# The node's prefix may have preloaded another library, such as libfaketime.
PRELOAD = 'LD_PRELOAD="$0 $LD_PRELOAD" exec "$@"'


def prefix(server: Server, log: Path) -> list[str]:
    """The words before the server's command. `log` receives a line for each pause."""
    if not os.environ.get("MILENA_PAUSES") or not server.is_milena:
        return []
    if (platform.system(), platform.machine()) != ("Linux", "x86_64"):
        raise LaunchError("MILENA_PAUSES needs Linux on amd64")
    library, sites = _prepare(Path(server.start[0]))
    return ["env", f"PAUSES_SITES={sites}", f"PAUSES_LOG={log}", "sh", "-c", PRELOAD, str(library)]


def _prepare(binary: Path) -> tuple[Path, Path]:
    """Builds the library and the list of sites, once for each binary."""
    folder = PROJECT / "target" / "pauses" / f"{binary.stat().st_mtime_ns}-{SOURCE.stat().st_mtime_ns}"
    folder.mkdir(parents=True, exist_ok=True)
    library = folder / "pauses.so"
    sites = folder / "sites"
    with (folder / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not library.exists():
            if sites.write_bytes(b"\n".join(_sites(binary))) == 0:
                raise LaunchError(f"MILENA_PAUSES needs the symbols of {binary}")
            run(["cc", "-std=c23", "-O2", "-Wall", "-Werror", "-shared", "-fPIC", "-o", library, SOURCE])
    return library, sites


def _sites(binary: Path) -> Iterator[bytes]:
    """The address of each synchronizing instruction and of its successor."""
    command = ["objdump", "--disassemble", "--no-show-raw-insn", str(binary)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as dump:
        is_selected = follows_site = False
        for line in dump.stdout or ():
            if line.endswith(b">:\n"):
                is_selected = bool(CRATES.search(line))
            elif is_selected and b":\t" in line and b"int3" not in line:
                is_site = bool(SYNCHRONIZING.search(line))
                if is_site or follows_site:
                    yield line.partition(b":")[0].strip()
                follows_site = is_site
    if dump.returncode:
        raise LaunchError(f"objdump exited with status {dump.returncode}")
