"""Overloads Milena and Apache Kafka on capped links and disks, for `bench/overload`.

`flood`, `cold_reads` and `rebuild` have the scenes and their goals. `nodes` starts a cluster with limits, `volume` is
its disk, and `clients` has the clients that the scenes share.
"""

import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "dev"))
