"""Requests with an envelope: each gets one reply, and limits count for their connection."""

import pytest

from actors.envelopes import with_envelope
from kvstore import protocol
from kvstore.base.codes import CHANNEL_BYTE
from kvstore.gateway.clients.callers import Caller, Tenant
from kvstore.gateway.clients.connections import CLIENT_PORT
from kvstore.gateway.replies.unread_replies import LARGE_REPLY_BYTES, SILENT_SECONDS, UnreadReplies
from tests.unit.kvstore.gateway.lone_gateway import FOLLOWS, Node

FIRST, SECOND = (with_envelope(b"proxy", [name, b""]) for name in (b"first", b"second"))
PUT = protocol.put_body(0, 0, 0, b"/a", b"1")


@pytest.mark.parametrize(
    ("payload", "code"),
    [
        (protocol.encode_request(protocol.WRITE, 1, 1000, [PUT]), protocol.NOT_LEADER),
        (protocol.encode_request(protocol.WRITE, 1, 1000, [PUT, PUT]), protocol.BAD_FRAME),
        (b"hello", protocol.BAD_FRAME),
        (CHANNEL_BYTE + bytes(20), protocol.BAD_FRAME),
    ],
)
def test_a_refusal_is_one_reply_to_the_envelope(payload, code):
    node = Node(known=None, has_guard=False)
    node.around.tell(FOLLOWS)
    node.around.actor.receive_frames(CLIENT_PORT, [(FIRST, payload)])
    assert [each[1] for each in node.around.happened if each[0] == CLIENT_PORT] == [FIRST]
    assert node.answers() == [code]


def test_envelopes_share_the_limit_and_confirm_only_their_own_replies():
    unread = UnreadReplies(lambda _: True, max_connection_bytes=2 * LARGE_REPLY_BYTES)
    proxy = Caller(Tenant(), b"proxy")

    def admits(name, now=0.0):
        return unread.admit(proxy, 1, LARGE_REPLY_BYTES, now, name)

    assert [admits(FIRST), admits(FIRST), admits(SECOND)] == [True, True, False]
    unread.confirm(SECOND, 9, 0.0)
    assert not admits(SECOND)
    unread.confirm(FIRST, 9, 0.0)
    assert [admits(SECOND), admits(SECOND), admits(FIRST)] == [True, True, False]
    assert admits(FIRST, SILENT_SECONDS)


def test_nothing_is_kept_for_a_connection_that_has_ended():
    unread = UnreadReplies(lambda _: False)
    assert unread.admit(Caller(Tenant(), b"proxy"), 1, LARGE_REPLY_BYTES, 0.0, FIRST)
    unread.forget_ended(0.0)
    assert unread.total_bytes == 0
