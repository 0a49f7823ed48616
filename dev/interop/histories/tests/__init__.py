"""Tests of the checker. `cargo xtask lint` runs them."""

import sys
from pathlib import Path

# The checker imports `launcher`.
sys.path.append(str(Path(__file__).resolve().parents[3]))
