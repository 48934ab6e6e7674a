"""The table of users: what each change does, and that it is the same after a restored snapshot."""

from typing import Any

import msgpack
import pytest

from kvstore import protocol
from kvstore.base import codes
from kvstore.base.codes import (
    ADD_KEY,
    ADD_USER,
    EXCLUDE,
    GRANT,
    INCLUDE,
    OK,
    READS,
    REHASH_PASSWORD,
    REMOVE_KEY,
    REMOVE_USER,
    REVOKE,
    SET_LOGIN,
    SET_PASSWORD,
    TREE,
    UPGRADE_NEEDED,
    WRITES,
)
from kvstore.protocol.leases import grant_body
from kvstore.protocol.users import Right, User, UserKey, user_body, users_body
from kvstore.state_machine import users as users_module
from kvstore.state_machine.snapshot_format import CorruptState
from raft.state_machine import restore_all
from tests.unit.kvstore.state_machine.machine_log import Log
from tests.unit.kvstore.state_machine.user_log import APP, UserLog

KEY, OTHER_KEY = b"k" * 32, b"o" * 32


def test_users_are_numbered_by_their_place_in_the_log_and_so_are_their_keys() -> None:
    log = UserLog()
    log.put(b"a")
    assert log.change(ADD_USER, "web") == [OK, 2, 2, 1]
    assert log.change(ADD_KEY, "web", b"host a", KEY) == [OK, 2, 3, 1]
    assert log.change(ADD_KEY, "web", b"host a", KEY) == [OK, 2, 3, 0], "it was so already"
    assert log.listed() == [User("web", 2, (), (), (UserKey(3, "host a", KEY),), b"")]
    assert log.machine.users.public_keys() == {KEY: 3}
    assert log.machine.users.revision == 3
    assert log.change(REMOVE_KEY, "web", b"host a") == [OK, 2, 3, 1]
    assert log.change(REMOVE_KEY, "web", b"host a") == [OK, 2, 0, 0]
    assert log.change(ADD_KEY, "web", b"host a", KEY)[2] == 7, "no number is used twice"


def test_rights_of_one_place_are_joined_and_taken_away_bit_by_bit() -> None:
    log = UserLog()
    log.add("web", (READS, *APP), (WRITES, *APP))
    assert log.listed("web")[0].rights == (Right(READS | WRITES, *APP),)
    assert log.change(GRANT, "web", READS, *APP)[3] == 0
    assert log.change(REVOKE, "web", WRITES, *APP)[3] == 1
    assert log.listed("web")[0].rights == (Right(READS, *APP),)
    assert log.change(REVOKE, "web", READS | WRITES, *APP)[3] == 1
    assert log.change(REVOKE, "web", READS | WRITES, *APP)[3] == 0
    assert log.listed("web")[0].rights == ()


def test_a_user_may_do_what_others_may_through_any_number_of_them_and_in_a_circle() -> None:
    log = UserLog()
    numbers = [log.add(name, (READS, TREE, b"/" + name.encode(), b"")) for name in "abc"]
    for name, other in ("ab", "bc", "ca", "aa"):
        assert log.change(INCLUDE, name, other.encode())[3] == 1
    numbers.append(log.add("d"))
    log.change(INCLUDE, "d", b"a")
    for number in numbers:
        assert all(log.machine.users.may_read(number, b"/" + name) for name in (b"a", b"b", b"c"))
    assert log.change(EXCLUDE, "b", b"c")[3] == 1
    assert not log.machine.users.may_read(numbers[3], b"/c"), "though it has them from a, and a from b"
    assert not log.machine.users.may_read(numbers[0], b"/c") and log.machine.users.may_read(numbers[2], b"/b")


def test_a_change_of_one_user_does_not_have_the_rights_of_all_joined_again() -> None:
    """With thousands of watchers, each with a user of its own, the node would stand still."""
    log = UserLog()
    one, other = log.add("one", (READS, *APP)), log.add("other", (READS, *APP))
    users = log.machine.users
    before = users.rights_of(one), users.rights_of(other)
    log.change(REVOKE, "other", READS, *APP)
    assert users.rights_of(one) is before[0] and users.rights_of(other) is not before[1]


def test_a_user_with_very_many_rights_has_the_first_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each change of a user has them joined again, and nothing can interrupt that."""
    monkeypatch.setattr(users_module, "MAX_RIGHTS", 3)
    log = UserLog()
    for name in "ab":
        log.add(name, *((READS, TREE, b"/%s%d" % (name.encode(), number), b"") for number in range(2)))
    log.change(INCLUDE, "a", b"b")
    paths = [b"/a0", b"/a1", b"/b0", b"/b1"]
    assert [log.machine.users.may_read(1, path) for path in paths] == [True, True, True, False]


def test_a_removed_user_leaves_the_lists_of_others_and_takes_its_keys_along() -> None:
    log = UserLog()
    web, role = log.add("web"), log.add("role", (READS, *APP))
    log.change(INCLUDE, "web", b"role")
    log.change(ADD_KEY, "role", b"1", KEY)
    assert log.machine.users.may_read(web, b"/app")
    assert log.change(REMOVE_USER, "role") == [OK, 1, role, 1]
    assert log.listed() == [User("web", web, (), (), (), b"")]
    assert not log.machine.users.may_read(web, b"/app") and not log.machine.users.public_keys()
    assert log.add("role") != role
    assert log.change(ADD_KEY, "web", b"1", KEY)[0] == OK, "the key is free again"


def test_what_is_not_there_or_taken_is_refused_and_changes_nothing() -> None:
    log = UserLog()
    assert log.change(GRANT, "web", READS, *APP)[0] == codes.USER_NOT_FOUND
    assert log.machine.users.revision == 0, "there still never was a user"
    log.add("web")
    log.add("other")
    log.change(ADD_KEY, "web", b"1", KEY)
    before = log.machine.users.digest()
    for change, code in (
        ((ADD_USER, "web"), codes.USER_EXISTS),
        ((ADD_KEY, "web", b"1", OTHER_KEY), codes.USER_EXISTS),
        ((ADD_KEY, "web", b"2", KEY), codes.USER_EXISTS),
        ((ADD_KEY, "other", b"1", KEY), codes.USER_EXISTS),
        ((INCLUDE, "web", b"nobody"), codes.USER_NOT_FOUND),
        ((REMOVE_USER, "nobody"), codes.USER_NOT_FOUND),
    ):
        assert log.change(*change)[0] == code  # type: ignore[arg-type]
    assert log.ask(users_body("nobody"))[2:] == [log.machine.users.revision, 0, []]
    assert log.machine.users.digest() == before


def test_there_is_room_for_so_many_users_and_rights(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(users_module, "MAX_USERS", 2)
    monkeypatch.setattr(users_module, "MAX_USER_ITEMS", 3)
    monkeypatch.setattr(users_module, "MAX_USER_BYTES", 2000)
    log = UserLog()
    log.add("a", *((READS, TREE, b"/%d" % number, b"") for number in range(3)))
    assert log.change(GRANT, "a", READS, TREE, b"/3", b"")[0] == codes.TOO_MANY_USERS
    assert log.change(GRANT, "a", WRITES, TREE, b"/2", b"")[0] == OK
    log.add("b")
    assert log.change(ADD_USER, "c")[0] == codes.TOO_MANY_USERS
    assert log.change(GRANT, "b", READS, TREE, b"/" + b"l" * 2000, b"")[0] == codes.TOO_MANY_USERS
    assert log.change(REMOVE_USER, "a")[0] == OK and log.change(ADD_USER, "c")[0] == OK


def test_a_change_in_a_session_is_made_once() -> None:
    log = UserLog()
    session = log.open_session()
    body = user_body(session, 1, 1, ADD_USER, "web")
    assert log.apply(body) == log.apply(body) == [[OK, 1, 2, 1]]


@pytest.mark.parametrize(
    "change",
    [
        (ADD_USER, b""),
        (ADD_USER, b"n" * 256),
        (ADD_USER, b"\xff"),
        (ADD_USER, b"a\nb"),
        (ADD_USER, b"a\x7f"),
        (ADD_USER, "web"),
        (ADD_USER, b"web", 1),
        (ADD_USER,),
        (0, b"web"),
        (11, b"web"),
        (True, b"web"),
        (GRANT, b"web", 0, TREE, b"/a", b""),
        (GRANT, b"web", -1, TREE, b"/a", b""),
        (GRANT, b"web", 4, TREE, b"/a", b""),
        (GRANT, b"web", 1, TREE, b"/a/", b""),
        (GRANT, b"web", 1, TREE, b"a", b""),
        (GRANT, b"web", 1, TREE, b"/a", b"/b"),
        (GRANT, b"web", 1, codes.KEY_RANGE, b"", b""),
        (GRANT, b"web", 1, codes.KEY_RANGE, b"b", b"a"),
        (GRANT, b"web", 1, codes.NO_KEYS, b"", b""),
        (GRANT, b"web", 4, codes.NO_KEYS, b"a", b""),
        (GRANT, b"web", 1, 3, b"a", b""),
        (GRANT, b"web", True, TREE, b"/a", b""),
        (GRANT, b"web", 1, TREE, "/a", b""),
        (GRANT, b"web", 1, TREE, b"/a"),
        (GRANT, b"web", 1, TREE, [], b""),
        (INCLUDE, b"web", b""),
        (ADD_KEY, b"web", b"1", b"short"),
        (ADD_KEY, b"web", b"\x00", KEY),
        (REMOVE_KEY, b"web"),
        (SET_LOGIN, b"web", 1),
        (SET_LOGIN, b"", 2),
    ],
)
def test_a_malformed_change_is_refused(change: tuple[object, ...]) -> None:
    log = UserLog()
    assert log.apply(msgpack.packb((0, 0, 0, codes.CHANGE_USER, *change)))[0][0] == protocol.BAD_REQUEST


def test_what_is_too_long_is_refused() -> None:
    log = UserLog()
    for change in (
        (GRANT, "web", 1, TREE, b"/" + b"a" * 4097, b""),
        (GRANT, "web", 1, codes.KEY_RANGE, b"a", b"b" * 4098),
        (SET_PASSWORD, "web", b"h" * 513),
    ):
        assert log.change(*change)[0] == protocol.TOO_LARGE  # type: ignore[arg-type]


# ---------------------------------------------------------------- as a whole


def filled() -> UserLog:
    log = UserLog()
    log.add("web", (READS, *APP), (codes.OPERATES, codes.NO_KEYS, b"", b""))
    log.add("grün", (WRITES, codes.KEY_RANGE, b"a", b"\x00"))
    log.change(INCLUDE, "web", "grün".encode())
    log.change(ADD_KEY, "web", b"1", KEY)
    log.change(SET_PASSWORD, "web", b"salted")
    log.change(SET_LOGIN, "", 1)
    return log


def restored(log: Log) -> UserLog:
    other = UserLog()
    restore_all(other.machine, log.machine.snapshot())
    return other


def test_a_snapshot_has_all_users() -> None:
    log = filled()
    for number in range(300):
        log.add(f"u{number}")
    other = restored(log)
    assert other.listed() == log.listed() and len(other.machine.users) == 302
    assert other.machine.users.must_log_in and other.machine.users.public_keys() == {KEY: 7}
    assert other.machine.digest() == log.machine.digest()
    assert other.machine.fingerprint() == log.machine.fingerprint()
    for each in (log, other):
        assert each.change(REMOVE_USER, "grün")[0] == OK
    assert other.machine.fingerprint() == log.machine.fingerprint()
    assert b"".join(other.machine.snapshot()) == b"".join(log.machine.snapshot())


@pytest.mark.parametrize(
    "items",
    [
        [5],
        [(b"web", 2, (), (), ())],
        [("web", 2, (), (), (), b"")],
        [(b"web", 2, ((1,),), (), (), b"")],
        [(b"web", 2, (), (), ((3, b"1", 5),), b"")],
        [(b"web", 2, (), (), (), b"")] * 2,
        [(b"web", 2, (), (), (), b""), (b"other", 2, (), (), (), b"")],
        [(b"a", 2, (), (), ((4, b"1", KEY),), b""), (b"b", 3, (), (), ((5, b"1", KEY),), b"")],
        [(b"web", 2, (), (b"nobody",), (), b"")],
    ],
)
def test_a_snapshot_with_impossible_users_is_refused(items: list[Any]) -> None:
    """Its file is intact, and yet no store has written it."""
    header = (4, 9, 1, 0, 0, 0, 0, 0, 0, 0, 9, 0, len(items))
    restorer = UserLog().machine.restorer()
    with pytest.raises(CorruptState, match="user"):
        restorer.feed(b"".join(map(msgpack.packb, (header, items, ()))))
        restorer.finish()


@pytest.mark.parametrize(
    "change",
    [
        (GRANT, "web", WRITES, *APP),
        (SET_PASSWORD, "web", b"other"),
        (SET_LOGIN, "", 0),
        (REMOVE_KEY, "web", b"1"),
        (EXCLUDE, "web", "grün".encode()),
    ],
)
def test_a_node_with_other_users_has_another_fingerprint(change: tuple[Any, ...]) -> None:
    one, other = filled(), filled()
    assert one.machine.fingerprint() == other.machine.fingerprint()
    assert one.change(*change)[3] == 1
    other.apply(None)
    assert one.machine.fingerprint() != other.machine.fingerprint()


def test_only_a_store_that_had_users_writes_the_new_format() -> None:
    """Nodes of release 0.1.0 take part in a cluster until there is a user."""
    log = UserLog()
    log.put(b"a")
    log.change(REMOVE_USER, "nobody")
    log.apply(grant_body(0, 0, 0, 10, 0))
    header, leases, *_ = filter(None, log.machine.snapshot())
    assert header[:2] == b"\x9a\x03"
    [without_owner] = msgpack.unpackb(leases)
    log.add("web")
    log.change(REMOVE_USER, "web")
    header, leases, *_ = filter(None, log.machine.snapshot())
    assert header[:2] == b"\x9d\x04" and msgpack.unpackb(leases) == [[*without_owner, 0]]


def test_a_rehash_needs_version_4_and_replaces_only_the_hash_that_it_names() -> None:
    log = UserLog()
    log.add("web")
    log.change(SET_PASSWORD, "web", b"old")
    assert log.change(REHASH_PASSWORD, "web", b"old", b"")[0] == UPGRADE_NEEDED
    log.machine.adopt_version_4(1)
    assert [log.change(REHASH_PASSWORD, "web", b"old", new)[3] for new in (b"new", b"late")] == [1, 0]
    assert log.listed("web")[0].password == b"new"
