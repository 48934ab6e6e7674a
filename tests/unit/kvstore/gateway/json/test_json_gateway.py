"""JSON at a gateway by itself: forwarded writes, long answers, rights and limits."""

import json
from random import Random

import msgpack
import pytest

from kvstore import protocol
from kvstore.base.codes import USER_TAG
from kvstore.gateway import pending_requests
from kvstore.gateway.auth.allowed_public_keys import KnownKeys
from kvstore.gateway.clients.connections import CLIENT_PORT, Forwarded, Returned
from kvstore.gateway.json import operations, rendering
from kvstore.gateway.json.answers import TURN_BYTES
from kvstore.gateway.refusals import refusal_of_routing_id
from kvstore.gateway.replies.unread_replies import LARGE_REPLY_BYTES
from kvstore.node.node_without_cluster import WaitingActor
from raft.actor_messages import Applied, Propose, Read, RoleChanged
from tests.harness.memory_cluster import settings_of
from tests.unit.kvstore.gateway.lone_gateway import FOLLOWS, KNOWN, LEADS, OK, WEB, Node
from tests.unit.raft.lone_actor import Surroundings

ZEROS = msgpack.packb([0, 2, 1, False, [[b"k", bytes(1_500_000), 2, 2, 1, 0]]])  # 9 MB in JSON
LIMITED = KnownKeys(10, KNOWN.keys, KNOWN.users, KNOWN.owners, [(11, 0, 1000)])  # bytes a second


class Desk(Node):
    def __init__(self, *news):
        super().__init__()
        self.gateway = self.around.actor
        self.around.tell(*news)

    def send(self, op="put", client=1, **fields):
        payload = json.dumps({"op": op, "key": "k", **({"value": "v"} if op == "put" else {}), **fields})
        self.send_frame(payload.encode(), client)

    def send_frame(self, payload, client=1):
        self.gateway.receive_frames(CLIENT_PORT, [(WEB.to_bytes(8) + client.to_bytes(8), payload)])
        self.around.end_turn()

    def read(self, result, **fields):
        self.send("get", **fields)
        self.around.tell(Applied([(self.sent(Read).tickets[0], 0, 1, result)]))

    def reply(self, forwarded, result):
        reply = protocol.encode_results(protocol.decode_request(forwarded.frame).first_request_id, 1, result)
        self.around.tell(Returned(forwarded.number, 0, 1, reply), node="b", actor="gateway")

    def ends(self, seconds=0.0):
        """The ids and outcomes of the answers that leave in this time."""
        until = self.around.seconds + seconds
        while self.gateway._deadline <= until:
            self.around.wait()
        found = [json.loads(each[2]) for each in self.around.happened if each[0] == CLIENT_PORT]
        self.around.happened.clear()
        return [(each.get("id"), each.get("error", "ok")) for each in found]


def test_a_request_has_the_rights_of_its_connection_here_and_at_the_leader():
    desk = Desk()
    desk.send()
    assert desk.sent(Propose).bodies[0].startswith(USER_TAG + WEB.to_bytes(8))
    desk.send("get")
    assert desk.sent(Read).bodies[0].startswith(USER_TAG + WEB.to_bytes(8))
    desk.around.tell(FOLLOWS)
    desk.send()
    assert desk.sent(Forwarded).key == WEB.to_bytes(8)


@pytest.mark.parametrize("fault", ["frozen", "lost", "stop", "nonsense"])
def test_a_forwarded_write_gets_one_answer_whatever_happens(fault):
    desk = Desk(FOLLOWS)
    desk.send(id=1)
    forwarded = desk.sent(Forwarded)
    if fault == "lost":
        desk.gateway.peer_lost("b")
    elif fault == "stop":
        desk.gateway.on_stop()
    elif fault == "nonsense":
        desk.reply(forwarded, b"\x91\0")
    assert desk.ends(7 if fault == "frozen" else 0) == [(1, "outcome_unknown")]
    desk.reply(forwarded, OK)
    assert desk.ends(7) == [] and not desk.gateway._pending


def test_no_write_waits_for_a_leader_or_overtakes_one_at_the_former_leader():
    desk = Desk(RoleChanged("follower", 4, None))
    desk.send(id=1)
    desk.around.tell(FOLLOWS)
    desk.send(id=2)
    desk.around.tell(LEADS)
    desk.send(id=3)
    assert desk.ends(1) == [(1, "no_leader"), (3, "no_leader"), (2, "outcome_unknown")]
    desk.send(id=4)
    assert len(desk.sent(Propose).bodies) == 1


@pytest.mark.parametrize("role", [LEADS, FOLLOWS])
def test_waiting_requests_count_in_their_real_size(role, monkeypatch):
    monkeypatch.setattr(pending_requests, "MAX_BYTES", 100_000)
    desk = Desk(role)
    desk.send(value="\0" * 10_000, id=1)
    desk.send(value="\0" * 10_000, id=2)
    assert desk.ends() == [(2, "overloaded")]


@pytest.mark.parametrize("way", ["put", "forwarded put", "get"])
def test_a_user_s_rate_counts_the_real_size(way):
    desk = Desk(LIMITED, FOLLOWS if way == "forwarded put" else LEADS)
    if way == "get":
        desk.read(msgpack.packb([0, 2, 1, False, [[b"k", bytes(500), 2, 2, 1, 0]]]))
    else:
        desk.send(value="\0" * 500)
    if way == "put":
        desk.around.tell(Applied([(desk.sent(Propose).tickets[0], 0, 1, OK)]))
    desk.send("get", id=2)
    assert desk.ends()[-1] == (2, "overloaded")


def test_a_long_answer_takes_many_turns_and_holds_up_no_shorter_one():
    desk = Desk()
    desk.read(ZEROS, id=1)
    desk.read(msgpack.packb([0, 2, 1, False, [[b"k", bytes(3000), 2, 2, 1, 0]]]), id=2, client=2)
    desk.around.wait()
    [draft] = desk.gateway._replies.json.drafts
    assert len(draft.text) < 3 * TURN_BYTES
    assert desk.ends() == [(2, "ok"), (1, "ok")]
    assert desk.ends(1) == []  # the gateway notices that the long one has left the queue
    assert desk.gateway._meter.sent_bytes > 9_000_000 and not desk.gateway._replies.unread.total_bytes


@pytest.mark.parametrize("error", ["shutting_down", "deadline_exceeded"])
def test_an_unfinished_answer_becomes_an_error(error):
    desk = Desk()
    desk.read(ZEROS, id=1)
    desk.around.seconds += 7
    if error == "shutting_down":
        desk.gateway.on_stop()
    assert desk.ends() == [(1, error)] and not desk.gateway._replies.unread.total_bytes


def test_long_answers_count_until_they_have_left_the_queue():
    desk, queue = Desk(), []
    desk.gateway._dependencies.transport.send_tracked = lambda port, _, frame: (
        queue.append(frame) or (lambda: not queue)
    )
    for number in range(5):
        desk.read(ZEROS, id=number)
        assert desk.ends(20) == [(number, "overloaded")] * (number >= 3)
    queue.clear()
    desk.read(ZEROS)
    assert desk.ends() == [] and len(queue) == 1


@pytest.mark.parametrize(("free_mib", "second"), [(47, "overloaded"), (48, "ok")])
def test_a_large_answer_waits_behind_another_only_with_memory_to_spare(free_mib, second):
    desk = Desk()
    desk.gateway._dependencies.process.has_memory_for = lambda _, floor_bytes=0: free_mib << 20 >= floor_bytes
    for number, size_bytes in enumerate([2 * TURN_BYTES, 3000, LARGE_REPLY_BYTES]):
        desk.read(msgpack.packb([0, 2, 1, False, [[b"k", bytes(size_bytes), 2, 2, 1, 0]]]), id=number)
    assert dict(desk.ends()) == {0: "ok", 1: "ok", 2: second}


def test_a_request_that_does_not_fit_into_memory_is_refused(monkeypatch):
    def parse(payload):
        raise MemoryError

    monkeypatch.setattr(operations, "parse", parse)
    desk = Desk()
    desk.send()
    assert desk.ends() == [(None, "overloaded")]


def test_an_oversized_request_that_fits_into_memory_is_refused_for_good():
    desk = Desk()
    desk.send(value="😀" + "v" * protocol.MAX_BODY_BYTES, id=1)
    assert desk.ends() == [(1, "too_large")]


@pytest.mark.parametrize("frame", [b' [["op","get"],["key","k"]]', b'"{}"', b"\xef\xbb\xbf{}"])
def test_a_frame_that_is_nearly_a_request_gets_its_error_in_json(frame):
    desk = Desk()
    desk.send_frame(frame)
    assert desk.ends() == [(None, "bad_request")]


@pytest.mark.parametrize("frame", [b"\x01[]", b"\xef{}"])
def test_any_other_unreadable_frame_gets_a_binary_refusal(frame):
    desk = Desk()
    desk.send_frame(frame)
    assert desk.answers() == [protocol.BAD_FRAME]


def test_mistakes_show_in_the_metrics():
    desk = Desk()
    desk.send("set")
    assert desk.gateway._meter.series()["client_requests_total"]["unknown"] == {"bad_request": 1}


def test_a_node_that_does_not_serve_a_client_says_so_in_json():
    frame = b'{"op":"get","key":"k","id":1}'
    around = Surroundings(WaitingActor(settings_of("a", {}), {}))
    around.actor.receive_frames(CLIENT_PORT, [(b"c", frame)])
    answers = map(json.loads, [around.happened[0][2], refusal_of_routing_id(frame)])
    ends = [(each["id"], each["error"], each["retry"]) for each in answers]
    assert ends == [(1, "not_member", True), (1, "bad_request", False)]


@pytest.mark.parametrize("seed", range(3))
def test_a_long_text_is_escaped_as_a_short_one(seed, monkeypatch):
    monkeypatch.setattr(rendering, "SLICE_BYTES", 3)
    data = "".join(Random(seed).choices([*map(chr, range(130)), *'\\"é\u2028\U0001f600' * 9], k=500)).encode()
    assert b"".join(rendering.long_text(data)) == rendering.text_of(data)
