"""The pytest plugin: the fixtures `assent_cluster`, `assent_client` and `assent_async_client`.

pytest loads this module in every run where Assent is installed. So the rest of Assent is imported only when a
test asks for a fixture, and a project's own `kvstore` cannot keep pytest from starting.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from assentd import AsyncClient, Client, ClusterForTests

_SIZES = tuple("123456789")
_RUNNING = pytest.StashKey["ClusterForTests"]()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addini("assent_nodes", "How many nodes assent_cluster has: 1 to 9.", default="3")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Makes the cluster healthy and empty, before any fixture of the test stores something in it."""
    cluster = item.config.stash.get(_RUNNING, None)
    if cluster is not None and "assent_cluster" in getattr(item, "fixturenames", ()):
        cluster.renew()


@pytest.fixture(scope="session")
def assent_cluster(
    pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[ClusterForTests]:
    """A real cluster of Assent, healthy and empty for each test, which may kill, pause and cut its nodes."""
    from assentd import ClusterFailed, ClusterForTests

    size = str(pytestconfig.getini("assent_nodes"))
    if size not in _SIZES:
        pytest.fail(f"the setting assent_nodes is {size!r}; expected a number from 1 to 9", pytrace=False)
    cluster = ClusterForTests(tmp_path_factory.mktemp("assent"), int(size))
    try:
        cluster.begin()
    except ClusterFailed as error:
        pytest.fail(f"assent_cluster did not start: {error}", pytrace=False)
    pytestconfig.stash[_RUNNING] = cluster
    try:
        yield cluster
    finally:
        del pytestconfig.stash[_RUNNING]
        cluster.end()


def _renew_if_unforeseen(request: pytest.FixtureRequest, cluster: ClusterForTests) -> None:
    """Renew the cluster for a test that asks for it only while it runs, by `request.getfixturevalue()`."""
    if "assent_cluster" not in request.node.fixturenames:
        cluster.renew()


@pytest.fixture
def assent_client(request: pytest.FixtureRequest, assent_cluster: ClusterForTests) -> Iterator[Client]:
    """A client of `assent_cluster`."""
    from assentd import Client

    _renew_if_unforeseen(request, assent_cluster)
    with Client(assent_cluster.endpoints) as client:
        yield client


@pytest.fixture
def assent_async_client(
    request: pytest.FixtureRequest, assent_cluster: ClusterForTests
) -> Iterator[AsyncClient]:
    """An asyncio client of `assent_cluster`, for the event loop of whatever runs the test."""
    import asyncio

    from assentd import AsyncClient

    _renew_if_unforeseen(request, assent_cluster)
    client = AsyncClient(assent_cluster.endpoints)
    yield client
    loop = asyncio.new_event_loop()  # the test's own loop may have ended
    try:
        loop.run_until_complete(client.close())
    finally:
        loop.close()
