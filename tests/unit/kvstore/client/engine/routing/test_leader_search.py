"""The search for the leader, over links alone: there is no core, and no call."""

import random

import pytest

from kvstore.client.engine import timeouts
from kvstore.client.engine.routing.pool import LinkPool
from tests.unit.kvstore.client.fake_wire import FakeWire, endpoint_of

ENDPOINTS = [endpoint_of(name) for name in "abc"]


@pytest.fixture
def wire():
    return FakeWire()


@pytest.fixture
def links(wire):
    return LinkPool(ENDPOINTS, wire, random.Random(1))


def test_a_search_under_way_can_be_hurried_but_does_not_begin_again(links) -> None:
    search = links.search
    search.hurry(9.0)
    assert search.due_at is None
    search.begin(10.0, after_seconds=2.0)
    search.begin(11.0)
    assert (search.due_at, search.seconds(11.0)) == (12.0, 1.0)
    search.hurry(11.0)
    assert search.due_at == 11.0


def test_a_new_client_tries_one_more_endpoint_in_each_step(links, wire) -> None:
    links.search.begin(10.0)
    for count in 1, 2, 3:
        now = links.search.due_at
        links.search.step(now, is_awaited=True)
        assert wire.opened == ENDPOINTS[:count]
        assert links.search.due_at - now == pytest.approx(timeouts.NEXT_ENDPOINT_SECONDS, rel=0.25)


def test_a_client_that_knows_its_cluster_tries_all_endpoints_until_the_search_ends(links, wire) -> None:
    links.cluster_id = "known"
    links.search.begin(10.0)
    links.search.step(10.0, is_awaited=True)
    assert wire.opened == ENDPOINTS
    links.search.end()
    assert (links.search.due_at, links.search.seconds(11.0), wire.endpoints) == (None, 0.0, {})
