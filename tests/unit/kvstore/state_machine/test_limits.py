"""The rules of release 0.3: the switch, quotas, limits, reserves, and who holds what."""

import random
from collections import Counter
from typing import Any

import msgpack
import pytest

from kvstore import protocol
from kvstore.base import codes
from kvstore.base.codes import OK, SET_LIMIT, UPGRADE_NEEDED
from kvstore.errors import QuotaExceeded, TooManyLeases, error_of_result
from kvstore.protocol import leases, limits, put_body
from kvstore.protocol.key_paths import is_at_or_below
from kvstore.protocol.transaction_encoding import encode_list, transaction_body
from kvstore.protocol.users import user_tag_of, users_body
from kvstore.state_machine import lease_commands, quotas
from kvstore.state_machine.chores import Chores
from kvstore.state_machine.sessions import Sessions
from kvstore.store.store import SLICE_KEYS
from raft.state_machine import restore_all
from tests.harness.bodies import raise_revision_body, set_quota_body
from tests.unit.kvstore.state_machine.machine_log import TO_VERSION_3
from tests.unit.kvstore.state_machine.user_log import APP, UserLog

SWITCH = TO_VERSION_3
LEASES = 2  # the place in Limits


def switched(**options: Any) -> UserLog:
    log = UserLog(**options)
    log.apply(SWITCH)
    return log


def quota(path: bytes, max_bytes: int = 0, max_keys: int = 0) -> bytes:
    return set_quota_body(0, 0, 0, path, max_bytes, max_keys)


def restored(log: UserLog, **options: Any) -> UserLog:
    other = UserLog(**options)
    restore_all(other.machine, log.machine.snapshot())
    assert other.machine.digest() == log.machine.digest()
    return other


def do_chores(log: UserLog) -> None:
    while bodies := Chores(log.machine).due_commands(0.0):
        log.apply(*bodies)


# ---------------------------------------------------------------- cluster version 3


def test_before_version_3_a_new_command_changes_as_little_as_on_a_node_that_does_not_know_it() -> None:
    new, old = UserLog(), UserLog()
    for log in (new, old):
        log.add("web")
        session = log.open_session()
    assert new.apply(set_quota_body(session, 1, 1, b"/a", 5, 0))[0][0] == UPGRADE_NEEDED
    assert new.change(SET_LIMIT, "web", LEASES, 5)[0] == UPGRADE_NEEDED
    old.apply(b"\x90", b"\x90")
    assert b"".join(new.machine.snapshot()) == b"".join(old.machine.snapshot())
    new.apply(SWITCH)
    assert restored(new).apply(quota(b"/a", 5)) == [[OK, 1, 1]]


def test_before_version_3_a_removal_succeeds_and_a_user_without_the_right_is_told_so() -> None:
    log = UserLog()
    mark = user_tag_of(log.add("web"))
    removal, refusal = log.apply(quota(b"/a"), mark + quota(b"/a", 5))
    assert (removal[:3], refusal[0]) == ([OK, 1, 0], codes.PERMISSION_DENIED)


# ---------------------------------------------------------------- quotas


def test_a_full_path_refuses_only_what_grows_it() -> None:
    log = switched()
    log.put(b"/a/1", b"123456")
    log.put(b"/a/2", b"123456")
    log.apply(quota(b"/a", 15))
    error = error_of_result(log.put(b"/a", b""))
    assert isinstance(error, QuotaExceeded) and "/a holds 20 of 15 bytes" in str(error)
    assert [bound.text() for bound in log.machine.nearly_full()] == ["/a holds 20 bytes, and its quota is 15"]
    assert {log.put(key, b"654321")[0] for key in (b"/a/1", b"/a-b", b"/a0", b"/b")} == {OK}
    swap = encode_list([(codes.PUT, b"/a/3", b"123456", 0, 0), (codes.DELETE, b"/a/2", b"", 0)])
    assert log.apply(transaction_body(0, 0, 0, b"", swap, b""))[0][0] == OK
    assert log.delete(b"/a/3")[0] == log.put(b"/a/4", b"1")[0] == OK
    assert log.put(b"/a/4", b"12")[0] == codes.SPACE_EXCEEDED
    assert log.apply(quota(b"/a"))[0][2] == 1 and log.put(b"/a/4", b"12")[0] == OK


PATHS = [b"", b"/a", b"/a/b", b"/a-b", b"/b"]
KEYS = [*PATHS[1:], b"x", *(b"%s/%d" % (path, number) for path in PATHS for number in range(4))]


def some_commands(rng: random.Random, session: int, sequence: int) -> list[bytes]:
    key, other = rng.sample(KEYS, 2)
    value, header = b"v" * rng.randrange(30), (session, sequence, sequence)
    put, delete = (codes.PUT, key, value, 0, 0), (codes.DELETE, other, b"", 0)
    compare = encode_list([(codes.COMPARE_VERSION, codes.EQUAL, key, b"", rng.randrange(2))])
    return rng.choice(
        [
            [put_body(session, sequence + at, sequence, rng.choice(KEYS), value) for at in range(12)],
            [put_body(*header, key, value)],
            [leases.grant_body(0, 0, 0, 60, 7), put_body(*header, key, value, lease=7)],
            [leases.revoke_body(*header, 7)],
            [protocol.delete_body(*header, key, rng.choice((b"", other)))],
            [transaction_body(*header, compare, encode_list([put]), b"")],
            [transaction_body(*header, b"", encode_list([put, delete]), b"")],
            [quota(rng.choice(PATHS), rng.choice((0, 100, 400, 9000)), rng.choice((0, 3, 10, 90)))],
            [limits.count_quotas_body(0)],
            [raise_revision_body(*header, sequence * 2)],
        ]
    )


@pytest.mark.parametrize("seed", range(4))
def test_usage_is_exact_and_bounded_however_the_log_is_cut_or_restored(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(quotas, "COUNTED_KEYS", 2)
    rng, together, singly = random.Random(seed), switched(), switched()
    [session] = {together.open_session(), singly.open_session()}
    before: dict[bytes, list[Any]] = {}
    seen: Counter[int] = Counter()
    for step in range(1, 400):
        bodies = some_commands(rng, session, 20 * step)
        results = together.apply(*bodies)
        assert results == [singly.apply(body)[0] for body in bodies]
        assert together.machine.fingerprint() == singly.machine.fingerprint()
        seen.update(result[0] for result in results)
        singly = restored(singly) if step % 20 == 0 else singly
        records = together.ask(protocol.range_body(b"\0", b"\0"))[4]
        now = {row[0]: row[1:] for row in together.ask(limits.quotas_body())[2] if row[5]}
        for path, (max_bytes, max_keys, size_bytes, keys, _) in now.items():
            sizes = [len(key) + len(value) for key, value, *_ in records if is_at_or_below(key, path)]
            assert (size_bytes, keys) == (sum(sizes), len(sizes))
            if path in before:
                assert not max_bytes or size_bytes <= max(max_bytes, before[path][2])
                assert not max_keys or keys <= max(max_keys, before[path][3])
        before = now
    assert min(seen[OK], seen[codes.SPACE_EXCEEDED]) > 50


def test_the_keys_of_a_large_path_are_counted_in_portions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(quotas, "COUNTED_KEYS", 10)
    log = switched()
    log.apply(*[put_body(0, 0, 0, b"/a/%03d" % number, b"") for number in range(500)], quota(b"/a", 0, 500))
    assert log.ask(limits.quotas_body())[2] == [[b"/a", 0, 500, 60, 10, False]]
    do_chores(log)
    assert log.ask(limits.quotas_body())[2] == [[b"/a", 0, 500, 3000, 500, True]]
    assert log.put(b"/a/new")[0] == codes.SPACE_EXCEEDED


def test_a_user_sees_only_the_quotas_of_what_it_may_read() -> None:
    log = switched()
    mark = user_tag_of(log.add("web", (codes.READS, *APP)))
    log.apply(*(quota(path, 9) for path in (b"", b"/app", b"/app/x", b"/secret")))
    assert [row[0] for row in log.ask(mark + limits.quotas_body())[2]] == [b"/app", b"/app/x"]


def test_only_a_writer_is_also_told_of_the_quotas_above_its_path() -> None:
    log = switched()
    rights = {"reader": codes.READS, "writer": codes.READS | codes.WRITES}
    reader, writer = (user_tag_of(log.add(name, (may, *APP))) for name, may in rights.items())
    log.apply(*(quota(path, 9) for path in (b"", b"/ap", b"/app", b"/app-x", b"/secret")))
    assert len(log.ask(reader + limits.quotas_body())) == 3
    lists = log.ask(writer + limits.quotas_body())[2:]
    assert [[row[0] for row in rows] for rows in lists] == [[b"/app"], [b""]]


# ---------------------------------------------------------------- usage


@pytest.mark.parametrize("limit", [1, 3, 0])
def test_usage_has_the_largest_children_as_of_one_revision(limit: int) -> None:
    rng, log = random.Random(limit), UserLog()
    stored = {b"/p": b"own", b"/p/a": b"", b"/p/a-b": b"", b"/p//x": b""}
    for number in range(3 * SLICE_KEYS):
        name = rng.choice((b"a/%d", b"a/%d", b"b/c/%d", b"leaf%d", b"dir%d/x")) % number
        stored[b"/p/" + name] = b"v" * rng.randrange(9)
    log.apply(*(put_body(0, 0, 0, *item) for item in [*stored.items(), (b"/p-q", b""), (b"/q/a", b"")]))
    revision, keys, sizes = log.machine.revision, Counter[bytes](), Counter[bytes]()
    for key, value in stored.items():
        name, slash, _ = key[3:].partition(b"/")
        keys[name + slash] += 1
        sizes[name + slash] += len(key) + len(value)
    [steps] = log.machine.begin_query([limits.usage_body(b"/p/", limit)])
    assert next(steps) is None and next(steps) is None
    log.delete(b"/p/l", b"/p/m")
    log.put(b"/p/z")
    answer = msgpack.unpackb(next(filter(None, steps)))
    children = sorted(keys.keys() - {b""}, key=lambda name: (-sizes[name], name))
    assert answer[:5] == [OK, revision, len(stored), sizes.total(), len(children)]
    assert answer[5] == [[name, keys[name], sizes[name]] for name in children[: limit or 1000]]


# ---------------------------------------------------------------- leases


def granted(log: UserLog, mark: bytes, count: int) -> int:
    return sum(result[0] == OK for result in log.apply(*[mark + leases.grant_body(0, 0, 0, 60)] * count))


def test_one_user_may_fill_the_leases_and_a_reserve_stays_for_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lease_commands, "MAX_LEASES", 100)
    monkeypatch.setattr(lease_commands, "RESERVED_LEASES", 24)
    log = UserLog()
    guest, second, web = (user_tag_of(log.add(name)) for name in ("guest", "second", "web"))
    assert granted(log, guest, 149) == 100
    assert granted(log, web, 1) == 0, "as on a node of 0.2"
    log.apply(SWITCH)
    log = restored(log)
    assert [granted(log, mark, 99) for mark in (guest, second, web, b"")] == [0, 12, 6, 3]
    error = error_of_result(log.apply(web + leases.grant_body(0, 0, 0, 60))[0])
    assert isinstance(error, TooManyLeases) and "guest holds 100 and web 6" in str(error)
    assert log.machine.nearly_full() == [limits.Bound("leases", "", 121, 100, "guest", 100)]


def test_a_limit_of_leases_holds_until_it_or_its_user_is_removed() -> None:
    log = switched()
    web = user_tag_of(log.add("web"))
    assert [log.change(SET_LIMIT, "web", LEASES, 3)[3] for _ in range(2)] == [1, 0]
    log = restored(log)
    assert log.ask(users_body())[5] == [["web", 0, 0, 3, 0]]
    assert (granted(log, web, 5), granted(log, b"", 5)) == (3, 5)
    assert [bound.text() for bound in log.machine.nearly_full()] == ["web holds 3 leases, and its limit is 3"]
    log.change(SET_LIMIT, "web", LEASES, 0)
    assert granted(log, web, 5) == 5
    log.change(SET_LIMIT, "web", 0, 100)
    log.change(codes.REMOVE_USER, "web")
    assert not log.machine.users.limits
    assert {log.change(SET_LIMIT, "web", *odd)[0] for odd in ((4, 1), (-1, 1), (0, -1))} == {
        codes.BAD_REQUEST
    }


def test_the_leases_of_a_removed_user_run_out_and_no_user_of_its_name_renews_them() -> None:
    log = UserLog()
    number = log.add("web", (codes.WRITES, *APP))
    web = user_tag_of(number)
    log.apply(web + leases.grant_body(0, 0, 0, 60, 7), web + put_body(0, 0, 0, b"/app/l", b"", lease=7))
    log.apply(leases.tick_body(1, log.machine.applied_index))
    assert log.change(codes.REMOVE_USER, "web")[2] == number
    namesake = user_tag_of(log.add("web", (codes.WRITES, *APP)))
    do_chores(log)
    assert log.ask(limits.lease_owners_body())[2] == [[f"removed user {number}", [7]]]
    renewals = log.apply(*(user + leases.keepalive_body([7]) for user in (web, namesake)))
    assert [result[0] for result in renewals] == [codes.PERMISSION_DENIED] * 2
    log.apply(leases.expire_body(60_001, [7]))
    assert (log.machine.leases.ids(), log.get(b"/app/l")) == ([], None)


def test_the_owner_of_a_lease_is_told_to_those_who_may_read_one_of_its_keys() -> None:
    log = UserLog()
    web, other = (user_tag_of(log.add(name, (3, *APP))) for name in ("web", "other"))
    log.apply(*(mark + leases.grant_body(0, 0, 0, 60, n) for n, mark in enumerate((b"", web, web, other), 1)))
    log.put(b"/app/lock", lease=2)
    log.put(b"/secret", lease=3)
    assert log.ask(limits.lease_owners_body())[2] == [["root", [1]], ["web", [2, 3]], ["other", [4]]]
    key = user_tag_of(log.change(codes.ADD_KEY, "other", b"main", b"k" * 32)[2])
    assert log.ask(key + limits.lease_owners_body(range(1, 6)))[2] == [["web", [2]], ["other", [4]]]


# ---------------------------------------------------------------- sessions


def with_reserve(**bounds: int) -> Sessions:
    sessions = Sessions(**bounds)
    sessions.has_reserve = True
    return sessions


def held(sessions: Sessions) -> Counter[int]:
    return Counter(session[5] for session in sessions.frozen())


def test_neither_two_users_nor_root_end_the_session_of_a_third() -> None:
    sessions = with_reserve(max_sessions=128)
    sessions.open(b"quiet", 1, 1, owner=9)
    for number in range(2, 3000):
        sessions.open(b"%d" % number, number, 1, owner=number // 1000)
    assert held(sessions) == {9: 1, 0: 128, 1: 64, 2: 32}
    assert sessions.owner_of(1) == 9


def test_when_the_reserve_is_gone_the_largest_holder_makes_room_for_a_newcomer() -> None:
    sessions = with_reserve(max_sessions=128)
    for number in range(1, 129):
        sessions.open(b"%d" % number, number, 1)
    for number in range(129, 300):
        sessions.open(b"%d" % number, number, 1, owner=number)
    assert len(sessions) == 256
    assert held(sessions) == {0: 256 - 171, **dict.fromkeys(range(129, 300), 1)}


def test_results_of_others_do_not_end_the_session_of_a_user_that_has_few() -> None:
    sessions = with_reserve(max_remembered_bytes=100_000)
    for number in range(1, 900):
        sessions.open(b"%d" % number, number, 1, owner=9 if number == 1 else number % 3)
        assert sessions.remember_new(number, 1, 1, bytes(872), 0)
    assert sessions.result_of(1, 1, 0) == bytes(872)
    assert 100 <= len(sessions) <= 125
