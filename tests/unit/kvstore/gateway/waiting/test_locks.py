"""Frames of kind WAIT at whole nodes in memory: what ends a wait, what does not, and the bounds."""

import msgpack
import pytest

from kvstore import protocol
from kvstore.base import codes
from kvstore.gateway.waiting.locks import LockWaiters
from kvstore.protocol import channels, leases
from kvstore.protocol.locks import GONE, HELD, WAITING, turn_body
from kvstore.protocol.users import Limits
from tests.unit.kvstore.gateway.json.service import KEYS, RIGHT, WEB, Service

NAME = b"/app/lock"


@pytest.fixture
def service():
    return Service()


def claim(service, lease, digits=b"%x"):
    """Returns the token."""
    service.write(leases.grant_body(0, 0, 0, 600, lease))
    return service.write(protocol.put_body(0, 0, 0, NAME + b"/" + digits % lease, b"", lease=lease))[1]


def release(service, lease):
    service.write(leases.revoke_body(0, 0, 0, lease))


class Asker:
    def __init__(self, service, key=None, *, through=None):
        self.service = service
        self.connection = service.plain(through or service.leading, key or KEYS.root().public).connection
        self._head = channels.request_head(1, service.leading) if through else b""

    def wait(self, *places, seconds=60):
        """Takes leases and tokens. The ids of the requests count from 1."""
        bodies = [turn_body(NAME, 0, *place, seconds * 1000) for place in places]
        self.connection.send(self._head + protocol.encode_request(codes.WAIT, 1, 0, bodies))

    def answers(self, seconds=0.3):
        """Returns by id the state, or the name of the error."""
        self.service.run(seconds)
        found = {}
        for payload in self.connection.receive():
            reply = protocol.decode_reply(channels.split_reply(payload)[1] if self._head else payload)
            code, *rest = [reply.code] if isinstance(reply, protocol.Refusal) else msgpack.unpackb(reply.blob)
            found[reply.first_request_id] = protocol.CODE_NAMES[code] if code else rest[1]
        return found


@pytest.mark.parametrize("is_relayed", [False, True])
def test_each_request_of_a_frame_is_answered_when_its_own_state_changes(service, is_relayed):
    places = [(lease, claim(service, lease)) for lease in (1, 2, 3, 4)]
    asker = Asker(service, through=service.following if is_relayed else None)
    # The transport does not know a relayed connection.
    service.gateway(service.leading)._dependencies.transport.is_open = lambda port, connection: not is_relayed
    asker.wait(*places)
    assert asker.answers(3) == {1: HELD}  # the node has looked for closed connections meanwhile
    release(service, 3)
    assert asker.answers() == {3: GONE}
    release(service, 1)
    assert asker.answers() == {2: HELD}
    assert service.metric(service.leading, "watch_waits") == 1


def test_a_key_with_the_same_digits_of_another_lease_gives_no_turn(service):
    token, asker = claim(service, 12, b"%d"), Asker(service)
    service.write(leases.grant_body(0, 0, 0, 600, 0x12))
    asker.wait((0x12, token))
    assert asker.answers() == {1: GONE}


def test_a_wait_ends_at_its_time_and_is_forgotten_with_its_connection(service):
    claim(service, 1)
    place, patient, brief = (2, claim(service, 2)), Asker(service), Asker(service)
    patient.wait(place)
    brief.wait(place, seconds=2)
    assert (brief.answers(1.9), brief.answers(0.5)) == ({}, {1: WAITING})
    assert service.metric(service.leading, "watch_waits") == 1
    dependencies = service.gateway(service.leading)._dependencies
    dependencies.transport.is_open = lambda port, connection: False
    service.run(2.5)
    assert service.metric(service.leading, "watch_waits") == 0
    assert not dependencies.applier.lines.by_name


def test_a_wait_ends_with_its_right_and_outlasts_other_changes_of_users(service):
    claim(service, 1)
    asker = Asker(service, WEB)
    asker.wait((2, claim(service, 2)))
    service.change_user(codes.GRANT, codes.READS, codes.TREE, b"/more", b"")
    assert asker.answers() == {}
    service.change_user(codes.REVOKE, *RIGHT)
    assert asker.answers() == {1: "permission_denied"}


def test_waiters_count_as_watches_of_their_user_and_have_its_limit(service):
    service.change_user(codes.SET_LIMIT, Limits._fields.index("watches"), 3)
    first, second, asker = (1, claim(service, 1)), (2, claim(service, 2)), Asker(service, WEB)
    asker.wait(*[second] * 4, first)
    assert asker.answers() == {4: "overloaded", 5: HELD}, (
        "those behind it must not keep the first from its turn"
    )
    assert service.metric(service.leading, "user_watches")["web"] == 3
    _, users = service.gateway(service.leading)._usage._loads(service.gateway(service.leading).now())
    assert {each.user: each.watches for each in users}["web"] == 3


def test_a_crowd_is_bounded_and_looks_in_turns(service, monkeypatch):
    monkeypatch.setattr(LockWaiters, "most_waiters", 200)
    monkeypatch.setattr(LockWaiters, "most_reading", 4)
    claim(service, 1)
    place, asker = (2, claim(service, 2)), Asker(service)
    asker.wait(*[place] * 256)
    refused = asker.answers()
    assert set(refused.values()) == {"overloaded"} and len(refused) <= 56
    release(service, 1)
    assert list(asker.answers(1).values()) == [HELD] * (256 - len(refused))
