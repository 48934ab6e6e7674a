"""The leases of keys with a TTL from cluster version 7 on: counted apart, and several in one revision."""

import pytest

from kvstore.base import codes
from kvstore.client.locks import shared_hold
from kvstore.protocol.history import version_body
from kvstore.protocol.recipes import OWN_LEASES, SPARE_LEASES, first_spare_lease
from kvstore.protocol.users import user_tag_of
from kvstore.state_machine import lease_commands
from tests.unit.kvstore.state_machine.recipes.recipe_log import START_MS, RecipeLog, body_of, put_ttl
from tests.unit.kvstore.state_machine.transaction_log import put, written

LEASES = 2  # the place in a user's limits
ALL = codes.READS | codes.WRITES, codes.KEY_RANGE, b"/", b"0"
GRANT = codes.LEASE_GRANT, 10, 0


@pytest.fixture
def three_leases(monkeypatch):
    monkeypatch.setattr(lease_commands, "MAX_LEASES", 3)
    monkeypatch.setattr(lease_commands, "RESERVED_LEASES", 0)


def put_together(log, keys):
    """Puts the keys in one revision, each with a lease of its own. Returns the leases."""
    commands, store = log.machine._leases, log.machine.store
    leases = [commands.grant_own(10, store.get(key)) for key in keys]
    assert log.one(written(then=[put(key, lease=lease) for key, lease in zip(keys, leases)]))[0] == codes.OK
    return leases


def test_keys_with_a_ttl_leave_all_leases_to_others(three_leases):
    log = RecipeLog(7)
    for number in range(5):
        log.do(put_ttl(b"/%d" % number))
    for each in log.restored(), log:
        assert each.machine.nearly_full() == []
        assert [each.one(body_of(GRANT))[0] for _ in range(4)] == [codes.OK] * 3 + [codes.TOO_LARGE]
        assert each.one(body_of(put_ttl()))[0] == codes.OK


def test_the_keys_of_version_6_count_apart_from_the_raise_on(three_leases):
    log = RecipeLog(6)
    for number in range(3):
        log.do(put_ttl(b"/%d" % number))
    for each in log.restored(), log:
        assert each.one(body_of(GRANT))[0] == each.one(body_of(put_ttl()))[0] == codes.TOO_LARGE
        each.apply(version_body(7, START_MS))
        assert [each.one(body_of(GRANT))[0] for _ in range(4)] == [codes.OK] * 3 + [codes.TOO_LARGE]


def test_a_chosen_id_that_the_revision_passes_counts_the_same_after_a_snapshot(three_leases):
    log = RecipeLog(7)
    for number in range(3):
        log.grant(10, OWN_LEASES + 4 + number)
    assert log.refused(GRANT)[0] == codes.TOO_LARGE
    log.put(b"/a")
    log.put(b"/a")
    for each in log.restored(), log:
        assert [each.one(body_of(GRANT))[0] for _ in range(2)] == [codes.OK, codes.TOO_LARGE]


def test_the_limit_of_a_user_bounds_each_kind_by_itself():
    log = RecipeLog(7)
    user = log.add("web", ALL)
    log.change(codes.SET_LIMIT, "web", LEASES, 2)
    for command in put_ttl(b"/a"), put_ttl(b"/b"), put_ttl(b"/b"):
        log.do(command, user=user)
    assert "holds 2 leases of keys with a TTL, and its limit is 2" in log.refused(put_ttl(), user)[1]
    assert [bound[:4] for bound in log.machine.nearly_full()] == [("user_leases", "web", 2, 2)]
    assert [log.send(GRANT, user=user)[0] for _ in range(3)] == [codes.OK] * 2 + [codes.TOO_LARGE]
    log.delete(b"/a")
    log.do(put_ttl(), user=user)


def test_a_replaced_lease_leaves_its_room_to_the_same_revision():
    log = RecipeLog(7)
    user = log.add("web", ALL)
    log.change(codes.SET_LIMIT, "web", LEASES, 2)
    log.do(put_ttl(b"/a"), user=user)
    assert len(put_together(log, [b"/a", b"/b"])) == log.machine.leases.all.held_by(user) == 2


@pytest.mark.parametrize("revision", [0, 2**32 - 2, 6 * 10**12, 2**52])
def test_each_of_128_leases_of_one_revision_ends_with_its_key(three_leases, revision):
    log, keys = RecipeLog(7), [b"/%03d" % number for number in range(128)]
    if revision:
        log.send((codes.RAISE_REVISION, revision))
    put_together(log, keys)
    leases = put_together(log, keys)
    assert log.ids() == sorted(set(leases)) and len(leases) == 128 and max(leases) < 2**53
    assert leases[0] == OWN_LEASES + log.machine.revision or revision == 2**52
    for each in log.restored(), log:
        assert each.machine.leases.ordinary.total == 0
        each.put(keys[5], flags=codes.IGNORE_LEASE)
        each.delete(keys[5])
        each.put(keys[7])
        assert set(leases) - set(each.ids()) == {leases[5], leases[7]}


def test_a_put_whose_id_is_taken_gets_a_lease_that_ends_with_its_key():
    log, chosen = RecipeLog(7), OWN_LEASES + 2
    log.grant(99, chosen)
    log.do(put_ttl())
    assert log.lease_of(b"/t") in SPARE_LEASES
    log.delete(b"/t")
    assert log.ids() == [chosen]


def test_a_spare_lease_stays_when_a_later_key_leaves_it():
    log = RecipeLog(7)
    _, lease = put_together(log, [b"/a", b"/b"])
    log.put(b"/later", lease=lease)
    log.delete(b"/b")
    log.delete(b"/later")
    assert lease in log.ids()


def test_below_version_7_no_spare_lease_ends_with_its_key():
    log, lease = RecipeLog(6), first_spare_lease(2)
    log.grant(10, lease)
    assert log.put(b"/t", lease=lease)[1] == 2
    log.delete(b"/t")
    assert log.ids() == [lease]


def test_a_user_cannot_grant_itself_any_number_of_keys_leases(three_leases, monkeypatch):
    monkeypatch.setattr(lease_commands, "_FEW_LEASES", 2)
    log, ids = RecipeLog(7), iter(SPARE_LEASES)
    greedy, other = log.add("greedy", ALL), log.add("other", ALL)
    for number in range(5):  # as an undo or a move does
        log.do((codes.LEASE_GRANT, 10, lease := next(ids)), user=greedy)
        log.put(b"/%d" % number, b"", lease=lease)
    for each in log.restored(), log:
        grants = [(greedy, lease) for lease in SPARE_LEASES[9:13]] + [(other, SPARE_LEASES[20])]
        results = [each.one(user_tag_of(user) + body_of((*GRANT[:2], lease))) for user, lease in grants]
        assert [code for code, *_ in results] == [codes.OK] * 3 + [codes.TOO_LARGE, codes.OK]


def test_the_lease_of_a_lock_is_no_keys_lease_even_after_a_restore():
    assert max(shared_hold._random_id() for _ in range(100)) < SPARE_LEASES.start
