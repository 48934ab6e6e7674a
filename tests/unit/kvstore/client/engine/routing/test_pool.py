"""The client's links without sockets: who is asked, who is followed, who is given up."""

import pytest

from kvstore import errors, protocol
from kvstore.client import ClusterMismatch, KeyRefused, RevisionWentBack, State
from kvstore.client.engine.routing.connection import MAX_OPEN_PROBES
from kvstore.client.engine.timeouts import MAX_IDLE_SEARCH_SECONDS, MAX_SEARCH_SECONDS
from kvstore.client.engine.wire.credentials import KeyRefusal
from kvstore.client.ops.call import Call
from kvstore.client.ops.cluster import admin_call
from kvstore.client.ops.kv import status_call
from kvstore.protocol import OK, STATUS
from kvstore.protocol.admin import Initialise
from tests.unit.kvstore.client.fake_wire import Desk, Sent, endpoint_of, error_of


def test_the_other_endpoints_are_tried_when_the_first_does_not_answer() -> None:
    """Dissertation 6.1: a client finds the cluster if one of the nodes that it was told of is there."""
    desk = Desk()
    desk.put()
    desk.flush()
    desk.pass_time(0.05)
    assert desk.wire.opened == [endpoint_of("a")]
    desk.pass_time(0.1)
    assert desk.wire.opened == [endpoint_of(name) for name in "ab"]
    desk.pass_time(0.5)
    assert desk.wire.opened == [endpoint_of(name) for name in "abc"]


def test_a_node_is_asked_who_it_is_as_soon_as_there_is_a_connection() -> None:
    """Before, there was nobody to send the question to: its name was still being looked up."""
    desk = Desk()
    desk.wire.is_full = True
    desk.put()
    desk.flush()
    desk.wire.is_full = False
    assert desk.take(STATUS) == []
    desk.connect("a")
    assert [sent.connection for sent in desk.take(STATUS)] == [desk.connection("a")]


def test_a_first_endpoint_that_hangs_up_leads_to_the_next_one() -> None:
    """A proxy takes the connection, and its node is down."""
    desk = Desk()
    desk.get()
    desk.flush()
    desk.connect("a")
    desk.lose("a")
    desk.pass_time(0.15)
    assert desk.wire.opened == [endpoint_of("a"), endpoint_of("b")]


def test_two_endpoints_of_a_node_cost_one_connection() -> None:
    """The nodes name each other's endpoints in another way than the client was told."""
    desk = Desk(["b2", "c2"])
    desk.leader = "c"
    desk.put()
    desk.flush()
    desk.connect("b2")
    desk.greet("b2", node="b")
    desk.join("c")
    desk.core.links.open_all(desk.now)
    desk.connect("c2")
    desk.greet("c2", node="c", role="leader")
    assert desk.wire.opened == [endpoint_of(name) for name in ("b2", "c", "c2")]
    assert list(desk.wire.endpoints.values()) == [endpoint_of("b2"), endpoint_of("c")]


def test_a_refused_first_endpoint_leads_to_the_others_at_once() -> None:
    desk = Desk()
    desk.put()
    desk.flush()
    desk.core.failover.on_refused(desk.connection("a"), desk.now)
    desk.pass_time(0.001)
    assert len(desk.wire.opened) == 3
    desk.leader = "b"
    desk.join("b")
    assert desk.name_of(desk.take_one()) == "b"
    assert not desk.connection("a")  # and is not tried forever


def test_a_lost_leader_is_searched_for_every_few_milliseconds() -> None:
    desk = Desk().started()
    call = desk.put()
    desk.flush()
    sent = desk.take_one()
    desk.lose("a")
    assert desk.state() is State.SUSPENDED
    desk.pass_time(0.001)
    for name in "bc":
        desk.connect(name)
        desk.greet(name)  # they still believe in a
    desk.take(STATUS)
    count = 0
    for _ in range(200):
        desk.pass_time(0.001)
        for probe in desk.take(STATUS):
            if desk.name_of(probe) in "bc":
                count += 1
                desk.reply(probe, [OK, desk.status(desk.name_of(probe))])
    assert 10 <= count <= 25
    desk.leader, desk.term = "c", 2
    begun = desk.now
    while not (found := desk.take()):
        desk.pass_time(0.001)
        for probe in desk.take(STATUS):
            name = desk.name_of(probe)
            if name in "bc":
                desk.reply(probe, [OK, desk.status(name)])
    assert desk.now - begun < 0.03
    assert desk.name_of(found[0]) == "c"
    assert found[0].bodies == sent.bodies
    desk.reply(found[0], [OK, 3, None])
    assert call.value == (3, None)
    assert desk.state() is State.CONNECTED


def test_a_long_search_slows_down() -> None:
    desk = Desk().started()
    desk.lose("a")
    desk.pass_time(0.001)
    desk.leader = None
    for name in "abc":
        desk.join(name)

    def questions(seconds: float) -> int:
        count = 0
        for _ in range(int(seconds / 0.005)):
            desk.pass_time(0.005)
            for probe in desk.take(STATUS):
                count += 1
                desk.reply(probe, [OK, desk.status(desk.name_of(probe))])
        return count

    questions(20.0)
    assert questions(10.0) <= 10.0 / MAX_IDLE_SEARCH_SECONDS * 1.5
    desk.put(seconds=100.0)
    questions(1.0)
    assert questions(10.0) <= 10.0 / MAX_SEARCH_SECONDS * 1.5


def test_a_node_that_hangs_up_at_once_is_left_alone_for_a_moment() -> None:
    desk = Desk("a")
    desk.put(seconds=100.0)
    desk.flush()
    for _ in range(1000):
        if desk.connection("a"):
            desk.connect("a")
            desk.lose("a")
        desk.pass_time(0.001)
    assert len(desk.wire.opened) <= 130


@pytest.mark.parametrize("round_trip_seconds", [0.3, 0.9, 1.4])
@pytest.mark.parametrize("is_new", [True, False])
def test_a_distant_node_is_found_although_it_is_probed_again_meanwhile(
    round_trip_seconds: float, is_new: bool
) -> None:
    """When the client connects, and in the search for a new leader."""
    desk = Desk("a")
    if not is_new:
        desk.started()
        desk.leader = None
        desk.core.links.probe(desk.core.links.all[0], desk.now)
        desk.greet("a")
        desk.take(STATUS)
        desk.leader = "a"
    call = desk.get()
    desk.flush()
    if is_new:
        desk.connect("a")
    begun = desk.now
    due: list[tuple[float, Sent]] = []
    while not call.done:
        due += [(desk.now + round_trip_seconds, sent) for sent in desk.take(STATUS, protocol.READ)]
        while due and due[0][0] <= desk.now:
            sent = due.pop(0)[1]
            desk.reply(sent, [OK, desk.status("a")] if sent.kind == STATUS else [OK, 2, 0, False, []])
        desk.pass_time(0.01)
    assert call.error is None
    assert desk.now - begun < 2 * round_trip_seconds + 0.1  # one for the status, one for the read
    assert desk.wire.opened == [endpoint_of("a")]


def test_a_silent_node_leaves_no_more_open_probes_than_the_limit() -> None:
    desk = Desk().started()
    desk.leader = None
    desk.core.links.probe(desk.core.links.all[0], desk.now)
    desk.greet("a")  # from now on there is a search, and no answer
    desk.pass_time(30.0)
    link = desk.core.links.all[0]
    asked = [sent.first_request_id for sent in desk.take(STATUS) if sent.connection == link.connection.number]
    assert len(asked) > MAX_OPEN_PROBES
    assert list(link.connection.open_probes) == asked[-MAX_OPEN_PROBES:]


def test_a_deposed_leader_that_still_talks_is_left() -> None:
    """It answers every STATUS, believes in itself, and commits nothing."""
    desk = Desk().started()
    desk.put()
    desk.flush()
    sent = desk.take_one()
    again = []
    for _ in range(100):
        desk.pass_time(0.01)
        for probe in desk.take(STATUS):
            desk.core.failover.on_connected(probe.connection, desk.now)
            name = desk.name_of(probe)
            desk.leader, desk.term = ("a", 1) if name == "a" else ("b", 2)
            desk.reply(probe, [OK, desk.status(name)])
        again += desk.take()
    assert [desk.name_of(frame) for frame in again] == ["b"]
    assert again[0].bodies == sent.bodies


def test_late_answers_are_counted_and_dropped() -> None:
    desk = Desk().started()
    call = desk.put(seconds=0.05)
    desk.flush()
    sent = desk.take_one()
    desk.pass_time(0.06)
    assert error_of(call) is errors.OutcomeUnknown
    other = desk.put("other")
    desk.flush()
    desk.reply(sent, [OK, 3, None])
    assert desk.core.counters["late_replies"] == 1
    assert len(desk.finished) == 1 and not other.done  # it is no answer to that


def test_a_late_answer_goes_once_to_a_call_that_asks_for_it() -> None:
    desk = Desk().started()
    late: list[object] = []
    desk.put(seconds=0.05).on_late = late.append
    desk.flush()
    sent = desk.take_one()
    desk.pass_time(0.06)
    for _ in range(2):
        desk.reply(sent, [OK, 3, None])
    assert len(late) == len(desk.finished) == 1


def test_local_reads_need_no_leader_and_others_do() -> None:
    desk = Desk()
    desk.leader = None
    local, linearizable = desk.get(is_local=True), desk.get()
    desk.flush()
    desk.join("a")
    sent = desk.take_one()
    assert sent.kind == protocol.STALE_READ
    desk.reply(sent, [OK, 5, 0, False, []])
    assert local.done
    assert not linearizable.done
    assert desk.core.revision == 0  # a local answer promises nothing about the next one


def test_a_client_that_only_reads_opens_one_connection() -> None:
    """Dissertation 6.4: a follower asks the leader for the read index. Thousands that connect at once would
    cost the leader a handshake each."""
    desk = Desk()
    desk.leader = "b"
    desk.get()
    desk.flush()
    desk.join("a")
    for _ in range(3):
        sent = desk.take_one()
        assert (sent.kind, desk.name_of(sent)) == (protocol.READ, "a")
        desk.reply(sent, [OK, 5, 0, False, []])
        desk.pass_time(10.0)
        desk.get()
        desk.flush()
    assert desk.wire.opened == [endpoint_of("a")]
    assert list(desk.core.state_changes) == [State.CONNECTED]


def test_reads_stay_with_a_node_when_others_come() -> None:
    desk = Desk()
    desk.leader = "c"
    desk.get()
    desk.flush()
    desk.core.failover.on_refused(desk.connection("a"), desk.now)
    desk.pass_time(0.0)
    desk.join("b")
    for number in range(2):
        sent = desk.take_one()
        assert desk.name_of(sent) == "b"
        desk.reply(sent, [OK, 5, 0, False, []])
        if number == 0:
            desk.core.links.open_all(desk.now)
            desk.join("a")
            desk.get()
            desk.flush()


def test_the_first_write_connects_a_reader_to_the_leader_for_good() -> None:
    desk = Desk()
    desk.leader = "b"
    desk.get()
    desk.flush()
    desk.join("a")
    desk.reply(desk.take_one(), [OK, 5, 0, False, []])
    desk.put()
    desk.flush()
    assert desk.wire.opened == [endpoint_of("a"), endpoint_of("b")]
    desk.get()
    desk.flush()
    assert desk.name_of(desk.take_one()) == "a"  # it need not wait for that
    desk.join("b")
    assert desk.name_of(desk.take_one()) == "b"
    desk.get()
    desk.flush()
    assert desk.name_of(desk.take_one()) == "b"
    assert list(desk.core.state_changes) == [State.CONNECTED]
    desk.leader, desk.term = "c", 2
    desk.core.links.probe(desk.core.links.all[1], desk.now)
    desk.greet("b")
    assert desk.wire.opened[2:] == [endpoint_of("c")]


def test_a_read_that_a_follower_does_not_answer_goes_to_the_leader() -> None:
    """The follower has come back, and has much to apply yet. It tells its status meanwhile."""
    desk = Desk()
    desk.leader = "c"
    desk.get(seconds=30.0)
    desk.flush()
    desk.join("a")
    read = desk.take_one()
    assert desk.name_of(read) == "a"
    again: list[Sent] = []
    for _ in range(300):
        desk.pass_time(0.01)
        for probe in desk.take(STATUS):
            desk.core.failover.on_connected(probe.connection, desk.now)
            desk.reply(probe, [OK, desk.status(desk.name_of(probe))])
        again += desk.take()
    assert [(desk.name_of(sent), sent.bodies) for sent in again] == [("c", read.bodies)]


def test_a_reader_leaves_a_node_that_has_lost_the_leader() -> None:
    """The node is cut off, and the others have elected another leader."""
    desk = Desk()
    desk.leader = "b"
    desk.get()
    desk.flush()
    desk.join("a")
    desk.refuse(desk.take_one(), protocol.NO_LEADER)
    assert desk.state() is State.SUSPENDED
    desk.pass_time(0.0)
    desk.leader, desk.term = "b", 2
    desk.join("c")
    desk.pass_time(0.1)
    assert desk.name_of(desk.take_one()) == "c"
    assert desk.state() is State.CONNECTED


def test_who_still_follows_a_lost_leader_gets_reads_only_when_nobody_else_is_found() -> None:
    desk = Desk().started()
    desk.lose("a")
    desk.get()
    desk.join("b")
    assert desk.take() == [] and desk.state() is State.SUSPENDED
    desk.pass_time(0.6)
    assert desk.name_of(desk.take_one()) == "b"


def test_a_node_of_another_cluster_is_barred() -> None:
    desk = Desk("ab").started()
    desk.lose("a")
    call = desk.put(seconds=0.5)
    desk.pass_time(0.01)
    desk.core.failover.on_refused(desk.connection("a"), desk.now)
    desk.connect("b")
    desk.greet("b", cluster_id="other", role="leader", term=99)
    assert not desk.connection("b")
    desk.pass_time(4.5)
    assert error_of(call) is ClusterMismatch
    assert desk.take() == []
    assert desk.wire.opened.count(endpoint_of("b")) == 1
    desk.pass_time(1.0)
    assert desk.wire.opened.count(endpoint_of("b")) == 2  # it may have been set right meanwhile
    desk.leader, desk.term = "a", 3
    desk.join("a")
    call = desk.put()
    desk.flush()
    desk.reply(desk.take_one(), [OK, 3, None])
    assert call.value == (3, None)


def meet_another_cluster(desk: Desk) -> None:
    """It answers at b, while a stays silent."""
    for _ in range(80):
        desk.pass_time(0.1)
        if desk.connection("b"):
            desk.connect("b")
            desk.greet("b", cluster_id="other")


def test_another_cluster_beside_a_dead_address_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    desk = Desk("ab").started()
    desk.lose("a")
    meet_another_cluster(desk)
    assert desk.wire.opened.count(endpoint_of("b")) > 1
    assert [line.split()[0] for line in caplog.messages] == ["event=cluster_lost", "event=other_cluster"]


def test_a_call_outlasts_an_outage_beside_another_cluster() -> None:
    desk = Desk("ab").started()
    desk.lose("a")
    call = desk.put(seconds=60.0)
    meet_another_cluster(desk)
    desk.join("a")
    desk.reply(desk.take_one(), [OK, 3, None])
    assert call.value == (3, None)


def test_an_only_node_of_another_cluster_is_told_at_once() -> None:
    desk = Desk("a").started()
    desk.lose("a")
    call = desk.put()
    desk.pass_time(0.01)
    desk.connect("a")
    desk.greet("a", cluster_id="other")
    assert error_of(call) is ClusterMismatch


def test_a_call_outlasts_another_cluster_while_its_own_link_is_closed_between_attempts() -> None:
    desk = Desk("ab").started()
    desk.lose("a")
    call = desk.put(seconds=60.0)
    while not (desk.connection("a") and desk.connection("b")):
        desk.pass_time(0.01)
    desk.connect("a")
    desk.lose("a")  # as a relay without a node does
    assert not desk.connection("a")
    desk.connect("b")
    desk.greet("b", cluster_id="other")
    assert not call.done


def test_calls_end_when_another_cluster_has_answered_at_every_address() -> None:
    desk = Desk("ab").started()
    desk.lose("a")
    call = desk.put(seconds=60.0)
    desk.pass_time(0.5)
    for name in "ab":
        desk.connect(name)
        desk.greet(name, cluster_id="other")
    assert error_of(call) is ClusterMismatch


def test_only_a_cluster_at_the_clients_own_addresses_has_replaced_its_own() -> None:
    desk = Desk("ab").started()
    desk.lose("a")
    for name, is_replaced in ("b", False), ("a", True):
        desk.pass_time(0.5)
        desk.connect(name)
        desk.greet(name, cluster_id="other")
        assert desk.core.links.is_replaced(desk.now) == is_replaced


def test_an_odd_node_that_answers_first_is_no_want_of_a_leader() -> None:
    """It had been started with another --cluster. That was known, and not told."""
    desk = Desk("abc")
    call = desk.put(seconds=1.0)
    desk.flush()
    desk.connect("a")
    desk.leader = None
    desk.greet("a", cluster_id="odd")
    desk.pass_time(0.2)
    desk.leader = "b"
    for name in "bc":
        desk.connect(name)
        desk.greet(name)
    asked = status_call()
    asked.pinned = desk.core.links.pin(endpoint_of("b"))
    desk.submit(asked, 1.0)
    desk.connect("b")
    desk.greet("b")
    assert isinstance(asked.error, ClusterMismatch) and asked.error.endpoint == endpoint_of("b")
    desk.pass_time(1.0)
    assert isinstance(call.error, ClusterMismatch) and call.error.expected_cluster_id == "odd"
    assert desk.take() == []


def test_a_linearizable_answer_must_not_be_of_the_past() -> None:
    desk = Desk().started()
    first = desk.get()
    desk.flush()
    early = desk.take_one()
    second = desk.put()
    desk.flush()
    desk.reply(desk.take_one(), [OK, 10, None])
    desk.reply(early, [OK, 2, 0, False, []])  # it was asked before 10 was seen
    assert first.error is None
    third = desk.get()
    desk.flush()
    desk.reply(desk.take_one(), [OK, 9, 0, False, []])
    assert second.value == (10, None)
    assert isinstance(third.error, RevisionWentBack)
    assert (third.error.known_revision, third.error.found_revision) == (10, 9)


def test_a_pinned_call_is_not_sent_elsewhere() -> None:
    desk = Desk().started()
    call = status_call()
    call.pinned = desk.core.links.pin(endpoint_of("b"))
    desk.submit(call, 1.0)
    desk.core.failover.on_refused(desk.connection("b"), desk.now)
    assert error_of(call) is errors.Unreachable
    assert not desk.connection("b")


def test_a_pinned_call_waits_for_its_node_while_others_go_to_the_leader() -> None:
    """Such as a snapshot, which a follower takes: the client needs the leader meanwhile."""
    desk = Desk("ba")
    read = desk.get()
    desk.flush()
    desk.connect("b")
    desk.greet("b")
    call = status_call()
    call.pinned = desk.core.links.pin(endpoint_of("b"))
    desk.submit(call, 5.0)
    desk.flush()
    asked = [sent for sent in desk.take(STATUS) if sent.connection == desk.connection("b")][-1]
    desk.put()
    desk.join("a")
    desk.pass_time(0.05)
    desk.pass_time(0.2)
    desk.flush()
    assert desk.connection("a") in {sent.connection for sent in desk.take(protocol.READ)} and not read.done
    assert not call.done
    desk.reply(asked, [OK, desk.status("b")])
    assert call.done and call.error is None


def test_a_pinned_call_ends_with_a_connection_that_ends_before_it_is_sent() -> None:
    desk = Desk().started()
    call = status_call()
    call.pinned = desk.core.links.pin(endpoint_of("b"))
    desk.submit(call, 1.0)
    desk.connect("b")
    desk.lose("b")
    assert error_of(call) is errors.Unreachable


@pytest.mark.parametrize(
    ("call", "error"),
    [(status_call(), errors.Unreachable), (admin_call(Initialise(bytes(16))), errors.OutcomeUnknown)],
)
def test_a_pinned_change_whose_connection_ends_is_not_said_to_be_not_applied(
    call: Call, error: type[Exception]
) -> None:
    desk = Desk().started()
    call.pinned = desk.core.links.pin(endpoint_of("b"))
    desk.submit(call, 1.0)
    desk.join("b")
    desk.take(call.kind)
    desk.lose("b")
    assert error_of(call) is error


def test_a_new_term_ends_the_pause_of_the_former() -> None:
    """The pause is for a node that has just refused; whoever leads now has refused nothing."""
    desk = Desk("a").started()
    desk.put()
    for _ in range(6):  # the pause has grown to its limit
        desk.flush()
        while not (sent := desk.take()):
            desk.pass_time(0.001)
            for probe in desk.take(STATUS):
                desk.reply(probe, [OK, desk.status("a")])
        desk.refuse(sent[0], protocol.NO_LEADER)
    desk.term += 1
    desk.pass_time(0.0)
    desk.greet("a")
    assert len(desk.take()) == 1


def test_closing_tells_each_caller_what_is_known() -> None:
    desk = Desk().started()
    sent, read = desk.put(), desk.get()
    desk.flush()
    desk.core.links.believed_leader = None
    waiting = desk.put()
    desk.core.close()
    assert error_of(sent) is errors.OutcomeUnknown
    assert error_of(read) is errors.ClientClosed
    assert error_of(waiting) is errors.ClientClosed
    with pytest.raises(errors.ClientClosed):
        desk.put()
    assert desk.wire.endpoints == {}


# ---- nodes that refuse the client's key ----


UNKNOWN = KeyRefusal("unknown", is_certain=True)
UNCLEAR = KeyRefusal("of another cluster", is_certain=False)


def refuse_key(desk: Desk, name: str, refusal: KeyRefusal) -> None:
    desk.core.failover.on_key_refused(desk.connection(name), refusal, desk.now)
    desk.pass_time(0.001)


def test_a_call_ends_as_soon_as_every_node_has_refused_the_key() -> None:
    desk = Desk()
    call = desk.put()
    desk.flush()
    refuse_key(desk, "a", UNKNOWN)
    assert not call.done  # another node may know a key that was just added
    refuse_key(desk, "b", UNKNOWN)
    assert not call.done
    desk.core.failover.on_refused(desk.connection("c"), desk.now)
    assert error_of(call) is KeyRefused
    assert str(call.error) == "tcp://a:1, tcp://b:1 refused this client: unknown"


def test_a_write_under_way_ends_as_soon_as_its_key_is_refused() -> None:
    """It may have been applied. One that was never sent was certainly not."""
    desk = Desk("a").started()
    sent = desk.put(seconds=100.0)
    desk.flush()
    desk.lose("a")
    waiting = desk.put(seconds=100.0)
    desk.pass_time(0.1)
    refuse_key(desk, "a", UNKNOWN)
    assert error_of(sent) is errors.OutcomeUnknown
    assert str(sent.error) == str(waiting.error) == "tcp://a:1 refused this client: unknown"
    assert error_of(waiting) is KeyRefused


def test_a_node_that_refused_the_key_is_left_alone_for_a_moment() -> None:
    desk = Desk("a")
    desk.put(seconds=100.0)
    desk.flush()
    refuse_key(desk, "a", UNKNOWN)
    desk.put(seconds=100.0)
    desk.pass_time(0.5)
    assert len(desk.wire.opened) == 1
    desk.pass_time(1.5)
    assert len(desk.wire.opened) == 2


def test_a_node_that_takes_the_key_serves_though_another_one_refused_it() -> None:
    desk = Desk()
    call = desk.get()
    desk.flush()
    refuse_key(desk, "a", UNKNOWN)
    desk.leader = "b"
    desk.join("b")
    desk.reply(desk.take_one(), [OK, 2, 0, False, []])
    assert error_of(call) is type(None)


def test_a_client_that_knows_its_cluster_does_not_give_it_up_because_nodes_hang_up() -> None:
    """Its key was right. They may have had no room for another connection."""
    desk = Desk("a").started()
    desk.lose("a")
    call = desk.put(seconds=100.0)
    for _ in range(50):
        desk.pass_time(0.1)
        if desk.connection("a"):
            refuse_key(desk, "a", UNCLEAR)
    assert not call.done
    desk.pass_time(2.0)
    desk.join("a")
    desk.reply(desk.take_one(), [OK, 3, None])
    assert error_of(call) is type(None)
