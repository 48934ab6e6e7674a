"""What cluster version 7 brings to queues: WORK, DONE_WITH, receipts, and workers that no quota stops."""

import json

import pytest

from kvstore import protocol
from kvstore.base import codes
from kvstore.protocol.command_checksum import command_checksum
from kvstore.protocol.recipes import SPARE_LEASES, is_take, may_need_time
from kvstore.protocol.users import user_body
from kvstore.state_machine.recipes import queues
from kvstore.store import quotas
from tests.harness.bodies import set_quota_body
from tests.harness.counted_calls import lines_of
from tests.unit.kvstore.state_machine.recipes.plain_recipes import (
    AGAIN,
    BACK,
    DEAD,
    DONE,
    LATER,
    NO_JOB,
    TAKEN,
    UNSEEN,
)
from tests.unit.kvstore.state_machine.recipes.recipe_log import (
    RecipeLog,
    body_of,
    done_with,
    enqueue,
    finish,
    put_ttl,
    take,
    work,
)
from tests.unit.kvstore.state_machine.transaction_log import delete, put, written

LARGE = bytes(600_000)
PUT, DELETE, PUT_TTL = codes.PUT, codes.DELETE, codes.PUT_TTL


def began(*values, count=64):
    """Returns a log, a lease, and the jobs that the lease has claimed."""
    log = RecipeLog(7)
    lease = log.lease()
    for value in values:
        log.do(enqueue(value))
    return log, lease, log.do(work(lease, count))[3]


def end(job, how=DONE, amount=0, error=""):
    return job[1], job[0], how, amount, error


def session(log):
    return log.do((codes.OPEN_SESSION, bytes(codes.NONCE_BYTES)))[0]


def test_one_revision_ends_jobs_in_each_way_and_claims_the_next():
    log, lease, jobs = began(*(b"%d" % number for number in range(8)), count=6)
    ends = [end(jobs[0]), end(jobs[1], BACK), end(jobs[2], UNSEEN), end(jobs[3], LATER, 5)]
    state, place, ended, new, claims = log.do(work(lease, 1, *ends, end(jobs[4], DEAD, 3, "bad")))
    token = log.machine.revision
    assert (state, place, ended) == (TAKEN, 0, [True] * 5)
    assert [[job[0], *job[2:]] for job in new] == [[token, b"6", 1, b""]]
    assert claims == [[jobs[5][1], jobs[5][0]], [new[0][1], token]]
    assert json.loads(log.contents(b"/q/dead/jobs-why/")[jobs[4][1]]) == {"attempts": 3, "error": "bad"}
    log.pass_time(5)
    assert [job[2:4] for job in log.do(work(lease, 9))[3]] == [[b"1", 2], [b"2", 1], [b"3", 2], [b"7", 1]]


def test_an_end_names_its_job_and_its_claim():
    log, lease, [first, second] = began(b"a", b"b")
    other, wrong = log.lease(), (first[1], first[0] + 1, DONE, 0, "")
    assert log.do(work(other, 0, end(first)))[2] == log.do(work(lease, 0, wrong))[2] == [False]
    assert log.refused(finish(lease, first[0]))[0] == codes.BAD_REQUEST
    assert log.refused(done_with(lease, b"", first[0]))[0] == codes.BAD_REQUEST
    assert log.do(work(lease, 0, end(second)))[2] == [True]
    assert log.do(done_with(lease, b"", first[0])) == [True] and log.contents() == {}


def test_a_worker_is_in_line_only_while_it_asks_for_that_and_gets_nothing():
    log, lease, _ = began()
    assert log.do(work(lease, 2, joins=1))[:2] == log.do(work(lease, 2, joins=1))[:2] == [NO_JOB, 2]
    assert log.do(work(lease, 0))[:2] == [NO_JOB, 0] and log.contents() == {}
    log.do(work(lease, 2, joins=1))
    log.do(enqueue(b"a"))
    assert log.do(work(lease, 2, joins=1))[:2] == [TAKEN, 0] and log.contents(b"/q/takers/") == {}


def test_a_batch_is_bounded_in_bytes_and_claims_nothing_while_ends_are_left():
    log, lease, jobs = began(*[LARGE] * 5)
    assert len(jobs) == 2
    jobs += log.do(work(lease, 64))[3]
    state, _, ended, new, claims = log.do(work(lease, 64, *map(end, jobs)))
    assert (state, ended, new, len(claims)) == (AGAIN, [True, True], [], 2)


def test_no_job_is_claimed_before_all_due_ones_are_moved(monkeypatch):
    monkeypatch.setattr(queues, "MOVED_JOBS", 2)
    log, lease, _ = began()
    log.do(enqueue(b"b", b"c", delay_ms=1))
    log.do(enqueue(b"a", delay_ms=2, priority=1))
    log.pass_time(2)
    assert log.do(work(lease, 2))[0] == AGAIN
    assert [job[2:4] for job in log.do(work(lease, 2))[3]] == [[b"a", 1], [b"b", 1]]


def test_due_jobs_wait_for_the_next_revision_if_the_ends_have_moved_much():
    log, lease, jobs = began(LARGE, LARGE)
    log.do(enqueue(LARGE, delay_ms=1))
    log.pass_time(1)
    assert log.do(work(lease, 2, *(end(job, LATER, 9) for job in jobs)))[:4] == [AGAIN, 0, [True, True], []]
    assert len(log.do(work(lease, 2))[3]) == 1


def test_a_job_that_an_import_has_doubled_is_merged_before_it_is_ended():
    log, lease, [job] = began(b"a")
    log.put(b"/q/jobs-later/%015d-%b" % (1, job[1]), b"a")
    assert log.do(work(lease, 1, end(job)))[:3] == [AGAIN, 0, []]
    assert log.do(work(lease, 1, end(job)))[:3] == [NO_JOB, 0, [True]] and log.contents() == {}


@pytest.mark.parametrize("command", [take, lambda lease: work(lease, 1)])
def test_a_session_remembers_no_job_and_a_retry_claims_no_other(command):
    log, lease, _ = began()
    header = session(log), 1, 1
    log.do(enqueue(LARGE))
    log.do(enqueue(b"second"))
    first, body = log.send(command(lease), header), body_of(command(lease), header)
    assert log.machine.sessions.size_bytes() < 500 and LARGE in body_of(first)
    assert log.send(command(lease), header) == first
    assert log.ask(protocol.remembered_body(*header[:2], b"", command_checksum(body))) == first
    log.do(finish(lease, how=BACK))
    assert len(body_of(log.send(command(lease), header))) < 30 and not log.time_to_live(lease)[3]


def test_the_gateway_knows_a_work_without_decoding_it():
    assert all(test(body_of(work(5, 1))) for test in (is_take, may_need_time))


def test_writes_get_the_revision_that_deletes_the_job_and_each_ttl_its_own_lease():
    log, lease, [job] = began(b"a")
    log.put(b"/open", b"")
    writes = (PUT, b"/r", b"1", 0, 0), (PUT_TTL, b"/s", b"", 5, 0), (PUT_TTL, b"/t", b"", 9, 0)
    assert log.do(done_with(lease, job[1], job[0], *writes, (DELETE, b"/open", b"", 0), ends_lease=1)) == [
        True
    ]
    assert log.contents() == {b"r": b"1", b"s": b"", b"t": b""}
    assert {log.machine.store.get(key)[3] for key in (b"/r", b"/s", b"/t")} == {log.machine.revision}
    assert [log.time_to_live(log.lease_of(key))[1] for key in (b"/s", b"/t")] == [5, 9]
    log.delete(b"/s", b"/u")
    assert log.ids() == []


def test_a_worker_that_has_lost_its_job_writes_nothing():
    log, lease, [job] = began(b"a")
    log.revoke(lease)
    assert log.do(done_with(lease, job[1], job[0], (PUT_TTL, b"/r", b"", 5, 0))) == [False]
    assert (log.contents(), log.ids()) == ({b"q/jobs/" + job[1]: b"a"}, [])


@pytest.mark.parametrize(
    ("writes", "code"),
    [
        ([(PUT_TTL, b"/full/a", b"", 5, 0)], codes.SPACE_EXCEEDED),
        ([(PUT_TTL, b"/a", b"", 5, 0), (PUT, b"/b", b"", 99, 0)], codes.LEASE_NOT_FOUND),
        ([(PUT_TTL, b"/a", b"", 5, 0), (PUT, b"/a", b"", 0, 0)], codes.DUPLICATE_KEY),
        ([(PUT_TTL, b"/a", b"", 5, 0), (DELETE, b"/", b"0", 0)], codes.DUPLICATE_KEY),
        ([(PUT, b"/a", b"", 0, codes.PREV_KV)], codes.BAD_REQUEST),
        ([(codes.RANGE, b"/a", b"", 0, 0, 0)], codes.BAD_REQUEST),
        ([(codes.TXN, b"", b"", b"")], codes.BAD_REQUEST),
        (None, codes.BAD_REQUEST),
    ],
    ids=range(8),
)
def test_a_refused_write_leaves_the_job_held(writes, code):
    log, lease, [job] = began(b"a")
    log.put(b"/full/key", b"")
    log.apply(set_quota_body(0, 0, 0, b"/full", 0, 1))
    writes = writes or [(PUT, b"/q/jobs/" + job[1], b"", 0, 0)]
    assert log.refused(done_with(lease, job[1], job[0], *writes))[0] == code


def test_no_quota_stops_a_worker_whose_lease_has_other_keys():
    log, lease, _ = began()
    log.do((PUT, b"/workers/a", b"address", lease, 0))
    log.put(b"/q/dead/other", b"")
    log.do(enqueue(LARGE, b"b"))
    log.apply(set_quota_body(0, 0, 0, b"/q", 0, 1), set_quota_body(0, 0, 0, b"/q/dead", 0, 1))
    for attempts in 1, 2:
        assert log.do(take(lease))[0] == TAKEN
        assert log.do(finish(lease, how=DEAD, amount=attempts)) == [True]
    assert len(log.contents(b"/q/dead/jobs-why/")) == 2
    assert log.do(take(lease, joins=1)) == [NO_JOB, log.machine.revision]


def test_quotas_judge_the_places_of_a_lease_that_has_many():
    log, lease, _ = began()
    log.apply(set_quota_body(0, 0, 0, b"/q", 0, 1))
    for number in range(queues.EXEMPT_PLACES):
        log.do(work(lease, 1, joins=1, name=b"/q/%d" % number))
    assert log.refused(work(lease, 1, joins=1))[0] == codes.SPACE_EXCEEDED


@pytest.mark.parametrize(("version", "stored"), [(6, 3), (7, 1)])
def test_a_quota_counts_empty_keys_with_a_ttl(version, stored):
    log = RecipeLog(version)
    log.apply(set_quota_body(0, 0, 0, b"/seen", 0, 1))
    assert sum(log.send(put_ttl(b"/seen/%d" % number, b""))[0] == codes.OK for number in range(3)) == stored


def test_a_quota_counts_an_empty_result_with_a_ttl():
    log, lease, [(token, job_id, *_)] = began(b"a")
    log.put(b"/seen/0", b"")
    log.apply(set_quota_body(0, 0, 0, b"/seen", 0, 1))
    result = [PUT_TTL, b"/seen/1", b"", 60, 0]
    assert log.refused(done_with(lease, job_id, token, result))[0] == codes.SPACE_EXCEEDED


def test_the_note_of_a_mark_ends_with_its_job():
    log, lease, _ = began()
    _, [job] = log.do(enqueue(b"a", once=b"m", once_ms=1000))
    assert log.contents(b"/q/jobs-tried/") == {job + b"/once": b"m"}
    log.do(take(lease))
    log.do(finish(lease))
    assert [*log.contents()] == [b"q/once/m"]


def test_an_older_cluster_refuses_the_new_commands():
    log = RecipeLog(6)
    for command in work(log.lease(), 1), done_with(1, b"", 1):
        assert log.refused(command)[0] == codes.UPGRADE_NEEDED


def test_a_take_does_not_read_what_a_bulk_producer_has_put_since_the_last():
    def lines(puts):
        log, _, _ = began(*[b"held"] * 65)
        log.do(take(log.lease()))
        for _ in range(puts):
            log.do(enqueue(*[b""] * 128))
        lease = log.lease()
        return lines_of(lambda: log.do(take(lease)))

    assert lines(40) < 2 * lines(4)


def test_a_retry_shows_nothing_that_was_put_after_the_take():
    """Its user may have lost the right to read that."""
    log, lease, _ = began()
    _, [first, second] = log.do(enqueue(b"a", b"b"))
    header = session(log), 1, 1
    log.do(work(lease, 2), header)
    log.put(b"/q/jobs/" + first, b"secret")
    log.put(b"/q/jobs/100-0-secret/claim", b"", lease=lease)
    *_, jobs, claims = log.do(work(lease, 2), header)
    assert ([job[1] for job in jobs], [claim[0] for claim in claims]) == ([second], [first, second])


def test_a_lease_whose_claims_fit_no_answer_is_refused():
    log, lease, _ = began()
    for number in range(400):
        log.put(b"/q/jobs/100-%x-%b/claim" % (number, b"n" * 4000), b"", lease=lease)
    assert log.refused(work(lease, 0))[0] == codes.TOO_LARGE


def test_a_lease_that_the_writes_keep_alive_makes_no_room_for_another():
    log = RecipeLog()
    user = log.add("web", (codes.READS | codes.WRITES, codes.KEY_RANGE, b"/", b"0"))
    log.apply(user_body(0, 0, 0, codes.SET_LIMIT, "web", 2, 1))
    log.do(enqueue(b"a"))
    log.do(put_ttl(b"/k"), user=user)
    _, token, job_id, *_ = log.do(take(lease := log.lease(user=user)), user=user)
    again, keeping = (PUT_TTL, b"/k", b"", 9, 0), (PUT, b"/other", b"", log.lease_of(b"/k"), 0)
    assert log.refused(done_with(lease, job_id, token, again, keeping), user)[0] == codes.TOO_LARGE
    assert log.do(done_with(lease, job_id, token, again), user=user) == [True]


def rename(log, old, new):
    return log.one(written(then=[delete(old), put(new, b"")]))[0] == codes.OK


def leave_a_note(log, lease, number):
    _, token, job_id, *_ = log.do(take(lease))
    log.do(finish(lease, token, DEAD))
    return rename(log, b"/q/dead/jobs/" + job_id, b"/q/jobs/100-%x-" % number)


def keep_an_exempt_key(log, lease, number):
    log.do((PUT, b"/q/exempt", b"", lease, 0))
    return rename(log, b"/q/exempt", b"/q/%d" % number)


def use_another_keys_lease(log, _, number):
    log.do((codes.LEASE_GRANT, 10, lease := SPARE_LEASES[number]))
    return log.send((PUT, b"/q/%d" % number, b"", lease, 0))[0] == codes.OK


def wait_with_another_keys_lease(log, _, number):
    log.do((codes.LEASE_GRANT, 10, lease := SPARE_LEASES[number]))
    return log.send(work(lease, 0, joins=1))[0] == codes.OK


@pytest.mark.parametrize(
    "grow", [leave_a_note, keep_an_exempt_key, use_another_keys_lease, wait_with_another_keys_lease]
)
def test_what_needs_no_room_cannot_grow_a_path_without_bound(monkeypatch, grow):
    monkeypatch.setattr(quotas, "FAR_KEYS", 5)
    log, lease, _ = began()
    log.do(enqueue(b""))
    log.apply(set_quota_body(0, 0, 0, b"/q", 0, 1))
    assert not all(grow(log, lease, number) for number in range(20))
    assert 6 < len(log.contents()) < 10
    assert log.do((PUT, b"/q/lock", b"", log.lease(), 0)) == [None]


def test_a_path_far_above_its_quota_lets_a_pointer_replace_a_large_value(monkeypatch):
    monkeypatch.setattr(quotas, "FAR_BYTES", 5)
    log = RecipeLog()
    log.put(b"/q/large", LARGE)
    log.apply(set_quota_body(0, 0, 0, b"/q", 1, 0))
    assert rename(log, b"/q/large", b"/q/pointer") and not rename(log, b"/q/pointer", b"/q/other")
