"""The opening of a session, without links or a core."""

import random
from types import SimpleNamespace

import pytest

from kvstore.client.engine.calls.session_opener import FAR_SECONDS, RESTED_SECONDS, SessionOpener
from kvstore.client.ops.kv import put_call
from kvstore.errors import NoLeader


@pytest.fixture
def opener():
    return SessionOpener(random.Random(1))


def begin(opener):
    return opener.open(lambda call: None, 0)


def open_session(opener, took_seconds=0.0):
    call = begin(opener)
    call.value = SimpleNamespace(session_id=7)
    opener.note_end(call, took_seconds)
    return opener.session


def test_attempts_to_open_come_one_at_a_time_and_have_the_same_nonce(opener) -> None:
    nonce, first = opener.session.nonce, begin(opener)
    assert begin(opener) is None
    first.error = NoLeader("none")
    opener.note_end(first, 0.0)
    assert not opener.session.is_open
    session = open_session(opener, 2 * FAR_SECONDS)
    assert (session.session_id, session.nonce, opener.is_far) == (7, nonce, True)


def test_an_expired_session_is_replaced_only_when_its_writes_have_ended(opener) -> None:
    old = open_session(opener)
    sequence, old.expired = old.take_sequence(), True
    assert begin(opener) is None
    old.answered(sequence)
    assert open_session(opener).nonce != old.nonce


@pytest.mark.parametrize(
    ("awake_seconds", "may_be_applied", "is_carried"),
    [(0.0, False, True), (0.0, True, False), (RESTED_SECONDS, False, False)],
)
def test_only_an_unapplied_write_after_a_rest_goes_to_the_next_session(
    opener, awake_seconds, may_be_applied, is_carried
) -> None:
    session, call = open_session(opener), put_call("/a", "", False)
    call.sequence, call.may_be_applied = session.take_sequence(), may_be_applied
    opener.woke_at, call.sent_at = 100.0, 100.0 + awake_seconds
    assert opener.carry_over(call) == is_carried
    assert (call.sequence == 0) == (not session.has_unanswered) == is_carried
