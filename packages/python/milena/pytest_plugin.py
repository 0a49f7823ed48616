"""The fixtures, and the brokers' logs in the report of a failed test. pytest loads this through an entry point."""

from collections.abc import Generator, Iterator, Mapping
from typing import Any

import pytest

from ._cluster import Cluster, log_or_reason, running_clusters, start


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "milena(nodes, topics, port, overrides, timeout): the arguments of milena_cluster")


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport() -> Generator[None, Any]:
    report = (yield).get_result()
    if report.failed:
        for cluster in running_clusters():
            report.sections.append((f"Milena at {cluster.bootstrap_servers}", log_or_reason(cluster)))


@pytest.fixture
def milena_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A new Kafka cluster for this test. `@pytest.mark.milena(...)` passes the arguments of `milena.start`."""
    marker = request.node.get_closest_marker("milena")
    with start(*marker.args, **marker.kwargs) if marker else start() as cluster:
        yield cluster


@pytest.fixture(scope="session")
def milena_session_options() -> Mapping[str, Any]:
    """The arguments of `milena.start` for `milena_session_cluster`. Override this fixture in conftest.py."""
    return {}


@pytest.fixture(scope="session")
def milena_session_cluster(milena_session_options: Mapping[str, Any]) -> Iterator[Cluster]:
    """One Kafka cluster for the whole run, or for each worker of pytest-xdist."""
    with start(**milena_session_options) as cluster:
        yield cluster
