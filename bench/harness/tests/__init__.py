"""Tests of the harness that start no broker: `python3 -m unittest discover -s bench -t bench`."""
