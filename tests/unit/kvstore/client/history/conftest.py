"""One node that knows the time, so that revisions get stamps."""

import pytest

from kvstore.client import Client
from tests.unit.kvstore.client.fake_server import FakeCluster


@pytest.fixture
def cluster():
    with FakeCluster(1) as cluster:
        cluster.tell_time(1_900_000_000)
        yield cluster


@pytest.fixture
def client(cluster):
    with Client(cluster.endpoints, timeout_seconds=30) as client:
        yield client
