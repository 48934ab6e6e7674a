"""The line behind locks and elections, step by step on a store: no client, no socket, no time."""

import random

import pytest

from kvstore import protocol
from kvstore.client.errors import HeldByAnother, NotHeld
from kvstore.client.locks import line
from kvstore.client.ops.txn import transaction_call
from kvstore.client.steps import Ask, Change
from kvstore.errors import EmptyKey, Overloaded, TooLarge
from tests.harness.draws import draws
from tests.unit.kvstore.client.lock_contenders import NAME, TTL_SECONDS, Stepper, Store

CONTENDERS = 100


def line_up(store: Store, count: int) -> list[Stepper]:
    """Contenders one behind the other, each as far as it gets."""
    contenders = [Stepper(store) for _ in range(count)]
    for contender in contenders:
        contender.go_as_far_as_it_can()
    return contenders


def test_the_first_holds_and_each_other_waits_for_the_one_right_before_it() -> None:
    first, second, third = line_up(Store(), 3)
    assert first.holds and first.contender.key == NAME + b"/%x" % first.id
    assert isinstance(second.step, Change) and isinstance(third.step, Change)
    assert (second.step.key, third.step.key) == (first.contender.key, second.contender.key)
    assert not second.step.puts and not second.step.is_prefix
    assert first.contender.token < second.contender.token < third.contender.token


@pytest.mark.parametrize("seed", draws(range(5)))
def test_a_hundred_contenders_of_whom_many_die_hold_it_one_by_one_in_their_order(seed: int) -> None:
    rng = random.Random(seed)
    store = Store()
    alive = {contender.id: contender for contender in (Stepper(store) for _ in range(CONTENDERS))}
    tokens: list[int] = []
    woken = 0
    while alive:
        moving = [one for one in rng.sample(list(alive.values()), len(alive)) if one.go_on()]
        woken += len(moving)
        holders = [one for one in alive.values() if one.holds]
        assert len(holders) <= 1
        in_line = store.keys()
        for one in alive.values():
            if isinstance(one.step, Change) and one.contender.key in in_line and one.step.key in in_line:
                assert in_line.index(one.step.key) == in_line.index(one.contender.key) - 1
        dead = rng.sample(sorted(alive), 1) if rng.random() < 0.3 else []  # wherever it is just then
        for holder in holders:
            assert in_line[0] == holder.contender.key
            tokens.append(holder.contender.token)
            dead.append(holder.id)
        for lease in set(dead):
            store.revoke(lease)
            del alive[lease]
        assert moving or dead, "nobody gets on"
    assert len(tokens) > CONTENDERS / 4
    assert tokens == sorted(set(tokens))
    assert woken < 6 * CONTENDERS, "an end wakes more than the next one"


def test_a_contender_reads_the_line_again_only_if_its_predecessor_has_changed() -> None:
    store = Store()
    first, second, third = line_up(store, 3)

    def ranges_of_next_look() -> int:
        third.step = third.steps.send(False)  # its wait is over, and nothing has come
        _, *ranges = store.answer(third.step).results
        third.go_as_far_as_it_can()
        return len(ranges)

    assert [ranges_of_next_look(), ranges_of_next_look()] == [0, 0]
    assert third.step.key == second.contender.key
    store.revoke(second.id)
    assert [ranges_of_next_look(), ranges_of_next_look()] == [1, 0]
    assert third.step.key == first.contender.key
    store.revoke(third.id)
    with pytest.raises(NotHeld):
        ranges_of_next_look()


def test_a_contender_that_is_woken_compares_nothing() -> None:
    """The comparison would fail, and a hand-over would pay for it."""
    store = Store()
    _, second = line_up(store, 2)
    plain = transaction_call(second.contender._look(second.contender._spans()))
    assert second.steps.send(True).call.body == plain.body != b""


def test_an_end_between_the_look_and_the_watch_is_seen() -> None:
    store = Store()
    first, second = line_up(store, 2)
    late = Stepper(store)
    late.go_on()
    late.go_on()  # it has looked, and watches from then on
    store.revoke(second.id)
    assert isinstance(late.step, Change) and late.step.key == second.contender.key
    late.go_as_far_as_it_can()
    assert isinstance(late.step, Change) and late.step.key == first.contender.key


def test_one_before_it_that_comes_again_and_goes_again_is_behind_it() -> None:
    store = Store()
    first, second, third = line_up(store, 3)
    for _ in range(2):
        store.delete(second.contender.key)
        store.put(second.contender.key)
    third.go_as_far_as_it_can()
    assert isinstance(third.step, Change) and third.step.key == first.contender.key
    store.revoke(first.id)
    third.go_as_far_as_it_can()
    assert third.holds


def test_who_wakes_without_its_own_key_does_not_hold() -> None:
    store = Store()
    first, second = line_up(store, 2)
    store.revoke(second.id)
    store.revoke(first.id)
    with pytest.raises(NotHeld, match=f"{second.id:x} is not held"):
        second.go_as_far_as_it_can()


def test_who_has_lost_its_lease_before_it_joins_the_line_is_told_that_it_holds_nothing() -> None:
    store = Store()
    contender = Stepper(store)
    store.revoke(contender.id)
    with pytest.raises(NotHeld):
        contender.go_on()


def test_a_key_that_was_deleted_and_put_again_is_not_the_old_place() -> None:
    store = Store()
    first, second = line_up(store, 2)
    store.delete(second.contender.key)
    store.put(second.contender.key)
    store.revoke(first.id)
    with pytest.raises(NotHeld):
        second.go_as_far_as_it_can()


def test_the_lowest_key_is_no_lock_once_the_lease_may_be_over() -> None:
    """Its process was stopped between the answer and the look at it: the key may be gone since."""
    store = Store()
    first, second = line_up(store, 2)
    store.revoke(first.id)
    assert second.go_on()
    second.seconds = 0.0
    with pytest.raises(NotHeld):
        second.go_on()


def test_who_stood_still_while_it_waited_asks_nobody_whether_it_has_a_place() -> None:
    store = Store()
    first, second = line_up(store, 2)
    store.revoke(first.id)
    second.seconds = 0.0
    with pytest.raises(NotHeld):
        second.go_on()


def test_a_put_that_was_done_though_nobody_knew_is_found_again() -> None:
    store = Store()
    contender = Stepper(store)
    assert isinstance(contender.step, Ask)
    lost = store.answer(contender.step)
    contender.go_as_far_as_it_can()
    assert contender.holds and contender.contender.token == lost.revision
    assert store.keys() == [contender.contender.key]


def test_who_has_no_time_left_is_told_once_it_is_sure_that_another_holds() -> None:
    store = Store()
    free = Stepper(store, seconds_left=0.0)
    free.go_as_far_as_it_can()
    assert free.holds
    with pytest.raises(HeldByAnother, match=r"^/locks/report is held by another$"):
        Stepper(store, seconds_left=0.0).go_as_far_as_it_can()


def test_an_answer_is_waited_for_while_the_place_may_last_and_no_longer_than_for_the_others() -> None:
    store = Store()
    line_up(store, 1)
    patient, hasty = Stepper(store), Stepper(store, seconds_left=1.0)
    assert isinstance(patient.step, Ask) and isinstance(hasty.step, Ask)
    assert (patient.step.timeout_seconds, hasty.step.timeout_seconds) == (TTL_SECONDS, 5.0)
    patient.go_as_far_as_it_can()
    assert isinstance(patient.step, Change) and patient.step.wait_seconds == TTL_SECONDS


def test_the_holder_looks_again_when_its_watch_can_tell_nothing() -> None:
    store = Store()
    [holder] = line_up(store, 1)
    steps = holder.contender.keep()
    watched = next(steps)
    store.put(b"/other")
    look = steps.send(False)
    assert isinstance(watched, Change) and isinstance(look, Ask)
    again = steps.send(store.answer(look))
    assert again == watched._replace(start_revision=watched.start_revision + 1)
    store.revoke(holder.id)
    look = steps.send(False)
    assert isinstance(look, Ask)
    with pytest.raises(NotHeld):
        steps.send(store.answer(look))


def test_a_holder_whose_client_is_too_busy_to_look_holds_as_long_as_its_lease_lasts() -> None:
    [holder] = line_up(Store(), 1)
    steps = holder.contender.keep()
    watched = next(steps)
    for _ in range(3):
        assert isinstance(steps.send(False), Ask)
        assert steps.throw(Overloaded("as planned")) == watched
    holder.seconds = 0.0
    with pytest.raises(NotHeld):
        steps.send(False)


def test_a_proclamation_of_one_who_leads_no_more_changes_nothing() -> None:
    store = Store()
    first, second = line_up(store, 2)
    key, token = first.contender.key, first.contender.token
    assert store.commit(line.proclamation(key, token, "new")).succeeded
    assert store.get(key) == b"new"
    store.delete(key)
    store.put(key, b"another's")
    assert not store.commit(line.proclamation(key, token, "late")).succeeded
    assert store.get(key) == b"another's" and store.get(second.contender.key) == b""


def test_a_proclamation_leaves_the_lease() -> None:
    store = Store()
    [leader] = line_up(store, 1)
    store.commit(line.proclamation(leader.contender.key, leader.contender.token, "new"))
    store.revoke(leader.id)
    assert store.keys() == []


def test_names() -> None:
    for name in ("/locks/a", b"/locks/a", "/locks/a/", b"/locks/a//"):
        assert line.checked_name(name) == b"/locks/a"
    for name in ("", b"", "/", "//"):
        with pytest.raises(EmptyKey):
            line.checked_name(name)
    with pytest.raises(TooLarge):
        line.checked_name("x" * (protocol.MAX_KEY_BYTES - 16))
    with pytest.raises(TypeError):
        line.checked_name(5)  # type: ignore[arg-type]
