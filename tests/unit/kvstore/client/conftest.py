"""The cluster of a file that chooses no other."""

import pytest

from tests.unit.kvstore.client.fake_server import FakeCluster


@pytest.fixture
def cluster():
    with FakeCluster(3) as cluster:
        yield cluster
