"""The results of ENQUEUE, TAKE and FINISH, and what a TAKE costs."""

import json

import pytest

from kvstore import protocol
from kvstore.base import codes
from kvstore.protocol.recipes import JOB_KEY_BYTES
from kvstore.state_machine.recipes import jobs, queues
from tests.harness.bodies import set_quota_body
from tests.harness.counted_calls import lines_of
from tests.unit.kvstore.state_machine.recipes.plain_recipes import (
    AGAIN,
    BACK,
    DEAD,
    DONE,
    HAD,
    LATER,
    NO_JOB,
    TAKEN,
    UNSEEN,
)
from tests.unit.kvstore.state_machine.recipes.recipe_log import RecipeLog, enqueue, finish, take, work
from tests.unit.kvstore.state_machine.transaction_log import put, written

SMALL, LARGE = bytes(256), bytes(257)
each_size = pytest.mark.parametrize("value", [SMALL, LARGE], ids=["small", "large"])


def taken(log, lease=0, name=b"/q"):
    """Returns the value and attempt of the next job, or None."""
    lease, state = lease or log.lease(), AGAIN
    while state == AGAIN:
        state, _, *job = log.do(take(lease, name))
    return tuple(job[1:3]) if job else None


def test_jobs_come_by_priority_and_then_in_order():
    log = RecipeLog()
    log.do(enqueue(b"c", b"d"))
    log.do(enqueue(b"b", delay_ms=5, priority=1))
    log.do(enqueue(b"e"))
    log.do(enqueue(b"a", priority=0))
    log.do(enqueue(b"not yet", delay_ms=6, priority=0))
    log.pass_time(5)
    assert [taken(log) for _ in range(6)] == [*((bytes([each]), 1) for each in b"abcde"), None]


def test_a_later_cluster_gives_other_ids_at_the_same_place_of_its_log():
    """Or a put would replace a job that was imported from the earlier one."""
    ids = set()
    for later_ms in 1, 2, 1 << 16, 1 << 32:
        log = RecipeLog()
        log.pass_time(later_ms)
        ids.update(log.do(enqueue(b"job"))[1])
    assert len(ids) == 4


def test_a_mark_outlives_its_job_and_ends_at_its_time():
    log, command = RecipeLog(), enqueue(b"a", b"b", once=b"m", once_ms=1000)
    is_new, ids = log.do(command)
    log.delete(b"/q/jobs/", b"/q/jobs0")
    log.pass_time(999)
    assert is_new and log.do(command) == [False, ids] and not log.contents(b"/q/jobs/")
    log.pass_time(1)
    is_new, later = log.do(command)
    assert is_new and later == [*log.contents(b"/q/jobs/")] != ids


@pytest.mark.parametrize(
    ("command", "code"),
    [
        (enqueue(b"a", once=b"foreign"), codes.BAD_REQUEST),
        (enqueue(*[b"a"] * 129), codes.BAD_REQUEST),
        (enqueue(b"a", priority=1000), codes.BAD_REQUEST),
        (enqueue(b"a", bytes(codes.MAX_PUT_BYTES)), codes.TOO_LARGE),
        (enqueue(b"a", name=b"/" * 4090), codes.TOO_LARGE),
        (take(99), codes.LEASE_NOT_FOUND),
        (take(0), codes.LEASE_NOT_FOUND),
    ],
    ids=range(7),
)
def test_a_refused_command_changes_nothing(command, code):
    log = RecipeLog()
    log.put(b"/q/once/foreign", b"text")
    log.do(enqueue(b"job"))
    assert log.refused(command)[0] == code


def test_a_lease_has_one_job_and_a_worker_without_one_keeps_its_place():
    log = RecipeLog()
    lease = log.lease()
    assert log.do(take(lease)) == [NO_JOB, 0] and log.contents() == {}
    assert log.do(take(lease, joins=1)) == log.do(take(lease, joins=1)) == [NO_JOB, 2]
    _, [first, _] = log.do(enqueue(b"a", b"b"))
    assert log.do(take(lease)) == [TAKEN, 4, first, b"a", 1, b""]
    assert log.do(take(lease)) == [HAD, 4, first, b"a", 1, b""]
    assert log.time_to_live(lease)[3] == [b"/q/jobs/%b/claim" % first]


@each_size
@pytest.mark.parametrize(
    ("how", "amount", "attempt"), [(BACK, 0, 3), (UNSEEN, 0, 1), (UNSEEN, 50, 1), (LATER, 50, 3)]
)
def test_a_job_that_is_not_done_comes_again_with_its_attempts(value, how, amount, attempt):
    log = RecipeLog()
    lease = log.lease()
    log.do(enqueue(value))
    for _ in range(2):
        assert taken(log, lease)
        assert log.do(finish(lease, how=how, amount=amount)) == [True]
        if amount:
            log.pass_time(amount - 1)
            assert taken(log, lease) is None
            log.pass_time(1)
    assert taken(log, lease) == (value, attempt)
    assert log.do(finish(lease, ends_lease=1)) == [True]
    assert (log.contents(), log.ids()) == ({}, [])


@each_size
def test_the_job_of_a_lease_that_ends_goes_to_the_next_and_only_that_can_finish_it(value):
    log = RecipeLog()
    first, second = log.lease(), log.lease()
    log.do(enqueue(value))
    _, old, job, *_ = log.do(take(first))
    log.revoke(first)
    log.grant(10, first)
    _, token, *found = log.do(take(second))
    assert found == [job, value, 2, b""]
    assert log.machine.store.get(b"/q/jobs/" + job)[4] == (1 if value == LARGE else 3)
    for lease, named in (first, old), (first, token), (first, 0), (second, old):
        assert log.do(finish(lease, named, ends_lease=1)) == [False]
    assert log.do(finish(second, token)) == [True]
    assert (log.contents(), log.ids()) == ({}, [first, second])


def test_a_dead_job_has_its_error_until_it_is_done():
    log = RecipeLog()
    lease = log.lease()
    _, [job] = log.do(enqueue(LARGE))
    taken(log, lease)
    log.do(finish(lease, how=DEAD, amount=3, error="é" * 600))
    assert taken(log) is None
    *found, why = log.do(take(lease, b"/q/dead"))[2:]
    assert (found, json.loads(why)) == ([job, LARGE, 1], {"attempts": 3, "error": "é" * 500})
    log.do(finish(lease, name=b"/q/dead"))
    assert log.contents() == {}


def test_a_worker_goes_on_after_its_job_was_deleted():
    log = RecipeLog()
    lease = log.lease()
    log.do(enqueue(b"a", b"b"))
    _, old, job, *_ = log.do(take(lease))
    log.delete(b"/q/jobs/" + job)
    state, token, other, *_ = log.do(take(lease))
    assert state == TAKEN and log.do(take(lease))[:3] == [HAD, token, other]
    assert log.do(finish(lease, token, ends_lease=1)) == [True]
    assert [*log.contents(b"/q/jobs/")] == [job + b"/claim"]
    assert log.do(finish(lease, old, LATER, 5, ends_lease=1)) == [True]
    assert (log.contents(), log.ids()) == ({}, [])


def test_foreign_keys_and_a_broken_note_hold_up_no_job():
    log = RecipeLog()
    foreign = {b"jobs/0", b"jobs/000-x-", b"jobs/000-0-/x", b"jobs-later/0", b"jobs-later/000000000000001-x"}
    for key in foreign:
        log.put(b"/q/" + key)
    log.put(b"/q/jobs/100-AF-", LARGE)
    log.put(b"/q/jobs-tried/100-AF-", b"broken")
    lease = log.lease()
    assert taken(log, lease) == (LARGE, 1)
    log.do(finish(lease))
    assert taken(log) is None and log.contents(b"/q/").keys() == foreign


@pytest.mark.parametrize(
    ("bound", "most", "value"), [("MOVED_JOBS", 2, b""), ("MOVED_BYTES", 2500, bytes(1000))]
)
def test_a_take_moves_few_due_jobs_and_claims_none_while_a_better_one_may_come(
    monkeypatch, bound, most, value
):
    monkeypatch.setattr(queues, bound, most)
    log = RecipeLog()
    lease = log.lease()
    log.do(enqueue(b"free"))
    log.do(enqueue(*[value] * 4, delay_ms=1, priority=999))
    log.do(enqueue(b"best", delay_ms=2, priority=0))
    log.pass_time(2)
    assert log.do(take(lease)) == [AGAIN, 0] and len(log.contents(b"/q/jobs-later/")) == 3
    assert taken(log, lease) == (b"best", 1)


@each_size
@pytest.mark.parametrize("how", [DONE, BACK, UNSEEN, LATER, DEAD])
def test_a_full_quota_stops_no_worker_and_loses_no_job(value, how):
    log = RecipeLog()
    lease = log.lease()
    log.do(enqueue(value))
    log.apply(set_quota_body(0, 0, 0, b"/q", 1, 1))
    assert taken(log, lease) == (value, 1)
    assert log.do(finish(lease, how=how, amount=0 if how == UNSEEN else 5)) == [True]
    log.pass_time(5)
    found = taken(log, name=b"/q/dead" if how == DEAD else b"/q")
    assert (found and found[0]) == (None if how == DONE else value)


# ---------------------------------------------------------------- many keys before the next job


def behind_claimed_jobs(count):
    log = RecipeLog()
    lease, keys = log.lease(), [b"/q/jobs/050-%x-" % number for number in range(count)]
    for start in range(0, count, 50):
        some = keys[start : start + 50]
        log.apply(written(then=[*map(put, some), *(put(key + b"/claim", b"", lease) for key in some)]))
    log.do(enqueue(*[b"free"] * 20))
    return log


def test_a_take_behind_thousands_of_claimed_jobs_costs_no_more_than_behind_a_few():
    def lines_behind(count):
        log, found = behind_claimed_jobs(count), []
        first, *others = (log.lease() for _ in range(11))
        taken(log, first)
        lines = lines_of(lambda: found.extend(taken(log, lease) for lease in others))
        assert found == [(b"free", 1)] * 10
        return lines

    assert lines_behind(3000) < 1.25 * lines_behind(20)


@pytest.mark.parametrize("compacts", [False, True])
def test_a_job_that_becomes_free_before_the_bookmark_comes_first(compacts):
    log = behind_claimed_jobs(30)
    assert taken(log) == (b"free", 1)
    log.delete(b"/q/jobs/050-7-/claim")
    log.do(enqueue(b"urgent", priority=0))
    if compacts:
        log.apply(protocol.compact_body(0, 0, 0, log.machine.revision))
        while log.machine.tidy():
            pass
    assert [taken(log)[0] for _ in range(3)] == [b"urgent", b"v", b"free"]


@pytest.mark.parametrize("swept", range(90, 170, 4))
def test_a_bookmark_misses_no_job_wherever_a_sweep_has_stopped(swept):
    log = behind_claimed_jobs(20)
    assert all(taken(log) for _ in range(20)) and log.do(take(log.lease()))[0] == NO_JOB
    log.do(enqueue(b"a", b"b", b"c", b"d", b"e", priority=0))
    log.put(b"/later")
    store = log.machine.store
    store._compaction.sweep(swept, store.revision, store.revision)
    assert [taken(log)[0] for _ in range(5)] == [b"a", b"b", b"c", b"d", b"e"]


def test_no_job_is_put_whose_keys_would_be_too_long_for_a_worker():
    log, name = RecipeLog(), b"q" * (codes.MAX_KEY_BYTES - JOB_KEY_BYTES)
    assert log.refused(enqueue(b"job", name=name + b"q"))[0] == codes.TOO_LARGE
    log.do(enqueue(b"job", name=name, delay_ms=1))
    for queue, how in (name, DEAD), (name + b"/dead", LATER):
        log.pass_time(1)
        lease = log.lease()
        log.do(take(lease, queue))
        log.do(take(lease, queue))
        assert log.do(finish(lease, 0, how, 1, name=queue)) == [True]


@pytest.mark.parametrize("has_bookmark", [False, True])
def test_a_batch_ends_at_the_same_job_with_and_without_a_bookmark(has_bookmark, monkeypatch):
    monkeypatch.setattr(jobs, "MAX_PASSED_KEYS", 42)
    log = behind_claimed_jobs(20)
    log.do(enqueue(*[b"v"] * 8))
    assert taken(log)
    if not has_bookmark:
        log.machine._recipes.queues.free_jobs._bookmarks.clear()
    assert len(log.do(work(log.lease(), 8))[3]) == 1


def test_a_take_behind_too_many_keys_is_refused_also_by_a_node_with_a_bookmark(monkeypatch):
    monkeypatch.setattr(jobs, "MAX_PASSED_KEYS", 42)
    log = behind_claimed_jobs(20)
    assert taken(log) and taken(log)
    lease = log.lease()
    assert log.refused(take(lease))[0] == codes.TOO_LARGE
    log.delete(b"/q/jobs/050-0-/claim")
    assert taken(log, lease) == (b"v", 1)
