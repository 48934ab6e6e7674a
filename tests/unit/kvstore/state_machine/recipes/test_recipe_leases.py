"""The lease that ends with the key of a put with a TTL, and the leases that idle keys share."""

import pytest

from kvstore.base import codes
from kvstore.state_machine import lease_commands
from kvstore.state_machine.put_batches import FEW_PUTS
from tests.unit.kvstore.state_machine.recipes.plain_recipes import IDLE_LEASES, OWN_LEASES
from tests.unit.kvstore.state_machine.recipes.recipe_log import RecipeLog, body_of, enqueue, put_ttl, rate
from tests.unit.kvstore.state_machine.transaction_log import compare, delete, put, written

LEASES = 2  # the place in a user's limits
ALL = codes.READS | codes.WRITES, codes.KEY_RANGE, b"/", b"0"
EXISTS = [compare("version", b"/t", "=", 1)]
# Each takes a session. The last three go the quick ways of applying.
ENDS = {
    "put": lambda _: [body_of(put(b"/t"))],
    "delete": lambda _: [body_of(delete(b"/t"))],
    "delete of a range": lambda _: [body_of(delete(b"/", b"0"))],
    "transaction": lambda _: [written(then=[delete(b"/t"), put(b"/u")])],
    "update": lambda session: [written(EXISTS, [put(b"/t")], header=(session, 1, 1))],
    "delete by an update": lambda session: [written(EXISTS, [delete(b"/t")], header=(session, 1, 1))],
    "run of puts": lambda session: [body_of(put(b"/t"), (session, 1 + n, 1)) for n in range(FEW_PUTS)],
}


@pytest.mark.parametrize("bodies", ENDS.values(), ids=ENDS)
def test_the_lease_of_a_put_ends_with_its_key(bodies):
    log = RecipeLog()
    session = log.open_session()
    log.do(put_ttl())
    assert log.ids() == [OWN_LEASES + log.machine.revision]
    for each in log.restored(), log:
        each.apply(*bodies(session))
        assert each.ids() == []


@pytest.mark.parametrize("bodies", ENDS.values(), ids=ENDS)
def test_below_version_6_no_lease_ends_with_its_key(bodies):
    log = RecipeLog(5)
    session, lease = log.open_session(), OWN_LEASES + 2
    log.grant(10, lease)
    assert log.put(b"/t", lease=lease)[1] == 2
    log.apply(*bodies(session))
    assert log.ids() == [lease]


@pytest.mark.parametrize("keys", [(b"/t", b"/u"), (b"/u", b"/t")])
def test_a_run_of_puts_ends_the_same_leases_as_each_put_by_itself(keys):
    log = RecipeLog()
    session = log.open_session()
    log.do(put_ttl())
    log.put(b"/u", lease=log.lease_of(b"/t"))
    bodies = [body_of(put(key), (session, 1 + n, 1)) for n, key in enumerate([*keys, *[b"/v"] * FEW_PUTS])]
    singly = log.restored()
    assert log.apply(*bodies) == [singly.apply(body)[0] for body in bodies]
    assert log.ids() == singly.ids()


def test_updates_leave_one_lease():
    log = RecipeLog()
    for _ in range(3):
        log.do(put_ttl())
        log.put(b"/t", flags=codes.IGNORE_LEASE)
        assert log.ids() == [log.lease_of(b"/t")]
    log.delete(b"/t")
    assert log.ids() == []


def test_a_lease_stays_while_another_key_has_it():
    log = RecipeLog()
    log.do(put_ttl())
    [lease] = log.ids()
    assert log.one(written(then=[delete(b"/t"), put(b"/moved", lease=lease)]))[0] == codes.OK
    assert log.time_to_live(lease) == [10, 10, 1, [b"/moved"]]


def test_a_put_leaves_alone_a_lease_whose_id_a_program_has_chosen():
    log, chosen = RecipeLog(), OWN_LEASES + 2
    log.grant(99, chosen)
    log.do(put_ttl())
    assert log.lease_of(b"/t") != chosen
    log.delete(b"/t")
    assert log.time_to_live(chosen) == [99, 99, 0, []]


def test_a_put_counts_against_the_leases_of_its_user_and_idle_keys_do_not():
    log = RecipeLog()
    user = log.add("web", ALL)
    log.change(codes.SET_LIMIT, "web", LEASES, 1)
    for command in put_ttl(), put_ttl(), rate(), enqueue(b"job", once=b"m", once_ms=1):
        log.do(command, user=user)
    assert log.refused(put_ttl(b"/second"), user)[0] == codes.TOO_LARGE
    assert log.machine.leases.all.held_by(user) == 1


@pytest.mark.parametrize(("period_ms", "ttl_seconds"), [(1, 2), (2000, 2), (2001, 4), (3_600_000, 4096)])
def test_idle_keys_share_a_lease_that_outlasts_their_period(period_ms, ttl_seconds):
    log = RecipeLog()
    for number in range(5):
        log.do(rate(b"/r%d" % number, period_ms=period_ms))
    log.do(enqueue(once=b"m", once_ms=period_ms))
    [lease] = log.ids()
    assert lease in IDLE_LEASES and log.time_to_live(lease)[1:3] == [ttl_seconds, 6]
    log.tick(1)
    log.expire(1000 * ttl_seconds, lease)
    assert len(log.contents()) == 6
    log.expire(1000 * ttl_seconds + 1, lease)
    assert (log.contents(), log.ids()) == ({}, [])


def test_an_idle_key_goes_while_another_is_busy():
    log = RecipeLog()
    log.do(rate(b"/idle"))
    for time_ms in range(100, 2700, 100):
        log.pass_time(100)
        log.do(rate(b"/busy", limit=100))
        log.tick(time_ms)
        log.expire(time_ms, *log.ids())
    assert [*log.contents()] == [b"busy"]


def test_the_lease_of_a_limit_outlasts_its_last_booked_turn_and_never_shrinks():
    log = RecipeLog()
    for _ in range(9):
        log.do(rate(wait_ms=60_000))
    assert log.time_to_live(log.lease_of(b"/r"))[1] == 16
    log.do(rate(limit=100, period_ms=1))
    assert log.time_to_live(log.lease_of(b"/r"))[1] == 16


def test_a_full_or_ended_or_chosen_idle_lease_is_passed_over(monkeypatch):
    monkeypatch.setattr(lease_commands, "MAX_LEASE_KEYS", 2)
    log = RecipeLog()
    for key in b"/a", b"/b", b"/c":
        log.do(rate(key))
    first = log.lease_of(b"/a")
    log.tick(1)
    log.tick(2002)
    log.grant(99, first + 2)
    log.do(rate(b"/d"))
    assert [log.lease_of(key) - first for key in (b"/b", b"/c", b"/d")] == [0, 1, 3]


def test_a_put_that_keeps_the_lease_drops_an_idle_one_and_a_limit_keeps_a_programs():
    log = RecipeLog()
    log.do(rate(limit=5))
    log.put(b"/r", log.get(b"/r"), flags=codes.IGNORE_LEASE)
    assert log.lease_of(b"/r") == 0
    log.put(b"/r", b"", lease=(lease := log.lease()))
    log.do(rate())
    assert log.lease_of(b"/r") == lease
