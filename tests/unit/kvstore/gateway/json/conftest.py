"""A test that takes `node` or `web` runs at the leader, and through a follower."""

import pytest

from tests.unit.kvstore.gateway.json.service import WEB, Service


@pytest.fixture
def service():
    return Service()


@pytest.fixture(params=["leading", "following"])
def node(request, service):
    return getattr(service, request.param)


@pytest.fixture
def web(service, node):
    return service.plain(node, WEB)
