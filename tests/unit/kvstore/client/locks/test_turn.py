"""The steps of a contender for which the node waits, and when it waits by watches instead."""

import pytest

from kvstore import errors
from kvstore.base.codes import WAIT
from kvstore.client import HeldByAnother, NotHeld
from kvstore.client.locks.line import Turn
from kvstore.client.ops.call import OldTurn
from kvstore.client.steps import Change
from tests.unit.kvstore.client.lock_contenders import TTL_SECONDS, Stepper, Store


def line(seconds_left=60.0):
    """Returns a holder, and a contender that has claimed the place behind it."""
    store = Store()
    store.waits_for_turns = True
    holder = Stepper(store, make_contender=Turn)
    holder.go_on()
    contender = Stepper(store, seconds_left, make_contender=Turn)
    contender.go_on()
    return holder, contender


def test_a_free_lock_takes_one_request_and_a_hand_over_one_more():
    holder, contender = line()
    assert holder.holds and contender.step.call.kind == WAIT
    holder.store.revoke(holder.id)
    contender.go_on()
    assert contender.holds and contender.contender.token > holder.contender.token


def test_the_answer_may_come_seconds_after_the_wait_has_ended():
    _, contender = line()
    assert contender.step.timeout_seconds >= TTL_SECONDS + 6


def test_a_holder_watches_its_key_from_its_turn_on():
    holder, contender = line()
    holder.store.revoke(holder.id)
    contender.go_on()
    step = next(contender.contender.keep())
    assert (type(step), step.key, step.start_revision) == (
        Change,
        contender.contender.key,
        contender.contender.revision + 1,
    )


def test_a_contender_learns_that_its_key_is_gone():
    _, contender = line()
    contender.store.revoke(contender.id)
    with pytest.raises(NotHeld):
        contender.go_on()


def test_a_turn_that_comes_after_the_end_of_the_lease_is_no_turn():
    holder, contender = line()
    holder.store.revoke(holder.id)
    contender.seconds = 0.0
    with pytest.raises(NotHeld):
        contender.go_on()


@pytest.mark.parametrize("refusal", [errors.Overloaded, errors.TooLarge, OldTurn])
def test_a_contender_that_the_node_refuses_keeps_its_place_and_watches(refusal):
    holder, contender = line()
    contender.step = contender.steps.throw(refusal("as planned"))
    contender.go_as_far_as_it_can()
    assert (type(contender.step), contender.step.key) == (Change, holder.contender.key)
    holder.store.revoke(holder.id)
    contender.go_as_far_as_it_can()
    assert contender.holds


@pytest.mark.parametrize("is_free", [False, True])
def test_at_its_deadline_a_contender_looks_once_more(is_free):
    holder, contender = line(seconds_left=0.0)
    assert contender.step.call.kind != WAIT
    if is_free:
        holder.store.revoke(holder.id)
        contender.go_on()
        assert contender.holds
    else:
        with pytest.raises(HeldByAnother):
            contender.go_on()
