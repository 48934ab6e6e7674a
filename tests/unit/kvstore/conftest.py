"""Clients of the fixture `cluster`, which each folder or file chooses."""

import pytest

from kvstore.client import Client
from tests.unit.kvstore.recipes.either_client import CLIENTS, EitherClient


@pytest.fixture
def client(cluster):
    with Client(cluster.endpoints) as client:
        yield client


@pytest.fixture
def other(cluster):
    with Client(cluster.endpoints) as other:
        yield other


@pytest.fixture(params=CLIENTS)
def either(request, cluster):
    either = EitherClient(request.param, cluster.endpoints)
    yield either
    either.close()
