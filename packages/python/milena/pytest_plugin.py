"""The fixture `milena_cluster`. pytest loads this module through an entry point."""

# pytest 6 loads this module too, and does not export the types in the annotations.
from __future__ import annotations

from collections.abc import Iterator

import pytest

from ._cluster import Cluster, start


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "milena(nodes, topics, port, overrides, timeout): the arguments of milena_cluster")


@pytest.fixture
def milena_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A new Kafka cluster for this test. `@pytest.mark.milena(...)` passes the arguments of `milena.start`."""
    marker = request.node.get_closest_marker("milena")
    with start(*marker.args, **marker.kwargs) if marker else start() as cluster:
        yield cluster
