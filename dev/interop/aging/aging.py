"""Runs months of operation in minutes, by stepping the wall clock of the nodes and tools.

    aging.py [SCENE[=DAYS]...]

The scenes are months, tiered-weeks, backup-weeks and standby. MILENA_BIN is the binary.
The folder of a failed scene is kept.
"""

import shutil
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

import backup_weeks
import months
import standby
import tiered_weeks
from clocks import Clock
from confluent_kafka import KafkaException
from launcher import LaunchError
from sites import Failure

# Each scene with its default length in days.
SCENES = {
    "months": (months, 180),
    "tiered-weeks": (tiered_weeks, 20),
    "backup-weeks": (backup_weeks, 14),
    "standby": (standby, 45),
}


def parse(argument: str) -> tuple[str, int]:
    name, _, days = argument.partition("=")
    if name not in SCENES or (days and not (days.isdecimal() and int(days) > 0)):
        sys.exit(__doc__)
    return name, int(days or SCENES[name][1])


def passes(name: str, days: int) -> bool:
    folder = Path(tempfile.mkdtemp(prefix=f"aging-{name}-"))
    try:
        result = SCENES[name][0].run_scene(folder, Clock(folder), days)
    except (Failure, KafkaException, LaunchError) as error:
        print(f"FAILED {name}: {error}. Its files are in {folder}", flush=True)
        return False
    shutil.rmtree(folder)
    print(f"ok {name}: after {days} days, {result}", flush=True)
    return True


if __name__ == "__main__":
    selected = [parse(argument) for argument in sys.argv[1:] or SCENES]
    results = [passes(name, days) for name, days in selected]
    sys.exit(not all(results))
