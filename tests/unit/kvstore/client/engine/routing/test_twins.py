"""Clusters with one id: a twin that began from the same settings, or the client's own after a wipe."""

import pytest

from kvstore import protocol
from kvstore.client.errors import ClusterMismatch
from tests.unit.kvstore.client.fake_wire import Desk


class Dated(Desk):
    """Its only node tells its origin."""

    def __init__(self, **told):
        super().__init__("a")
        self.told = {"cluster_version": 5, "newest_cluster_version": 6, **told}

    def status(self, name):
        return super().status(name) | self.told

    def restart(self, **told):
        """Returns a put that was made while the node was down."""
        self.lose("a")
        call = self.put()
        self.pass_time(0.01)
        self.told |= told
        self.join("a")
        return call


def test_a_twin_gets_no_write():
    desk = Dated(origin=100).started()
    call = desk.restart(origin=200)
    assert isinstance(call.error, ClusterMismatch) and desk.take() == []
    assert (call.error.expected_cluster_id, call.error.found_cluster_id) == ("desk-100", "desk-200")


def test_a_node_without_an_origin_serves_once_it_has_shown_the_known_one():
    desk = Dated(origin=100).started()
    call = desk.restart(origin=0)
    assert not call.done and desk.take() == []
    desk.pass_time(0.1)
    desk.greet("a", origin=100)
    desk.reply(desk.take_one(), [protocol.OK, 3, None])
    assert call.value == (3, None)


@pytest.mark.parametrize("restored", [{"replaced": [["former", 100]]}, {"cluster_version": 3}])
def test_the_origin_of_a_restored_cluster_may_change(restored):
    desk = Dated(origin=100, **restored).started()
    desk.restart(origin=200)
    assert desk.take_one().kind == protocol.WRITE


def test_a_client_that_met_a_new_cluster_learns_its_origin_with_its_session():
    desk = Dated(origin=0).started()
    desk.greet("a", origin=100)
    assert isinstance(desk.restart(origin=200).error, ClusterMismatch)


def test_a_cluster_that_stays_without_an_origin_is_asked_ever_more_rarely():
    desk = Dated(origin=0).started()
    links, asked = desk.core.links, set()
    for _ in range(1000):
        desk.greet("a")
        desk.pass_time(0.1)
        links.ask_for_origin(desk.now)
        asked.add(links.all[0].probed_at)
    assert 5 < len(asked) < 20
