"""Who may do what: every operation against every right, and the ways around a right that others left open."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

import pytest

from kvstore import protocol, protocol_codes
from kvstore.protocol import history, leases, limits
from kvstore.protocol.command_decoding import _READ_CHECKS, _WRITE_CHECKS
from kvstore.protocol.key_paths import tree_range
from kvstore.protocol.transaction_encoding import encode_list, read_transaction_body, transaction_body
from kvstore.protocol.users import Right, mark_of, may_body, user_body, users_body
from kvstore.protocol_codes import (
    ADMINISTERS,
    KEY_RANGE,
    LEASE_KEYS,
    NO_KEYS,
    OK,
    OPERATES,
    PERMISSION_DENIED,
    PREV_KV,
    READS,
    TREE,
    TREE_ONLY,
    WRITES,
)
from raft.state_machine import restore_all
from tests.kvstore.state_machine.test_users import UserLog

APP = (TREE, b"/app", b"")
FOREIGN_LEASE = 77
OPERATE = (OPERATES, NO_KEYS, b"", b"")
# Each user has one kind of right, but for the steward.
RIGHTS: dict[str, list[tuple[int, int, bytes, bytes]]] = {
    "nobody": [],
    "reader": [(READS, *APP)],
    "writer": [(WRITES, *APP)],
    "owner": [(READS | WRITES, *APP)],
    "operator": [OPERATE],
    "steward": [(READS | WRITES, *APP), OPERATE],
    "admin": [(ADMINISTERS, NO_KEYS, b"", b"")],
}
EVERYBODY = set(RIGHTS)
READERS = {"reader", "owner", "steward", "admin"}
WRITERS = {"writer", "owner", "steward", "admin"}
OPERATORS = {"operator", "steward", "admin"}
BOTH = READERS & WRITERS


class World:
    """A store with keys, sessions and leases of root and of each user. Owned by a test."""

    def __init__(self) -> None:
        self.log = UserLog()
        self.log.apply(*history.version_bodies(4, 1000))
        mark = mark_of(self.log.add("stranger"))
        self.log.apply(mark + leases.grant_body(0, 0, 0, 60, FOREIGN_LEASE))
        self.log.put(b"/app/a")
        self.log.put(b"/b", lease=FOREIGN_LEASE)
        self.users = {name: self.log.add(name, *rights) for name, rights in RIGHTS.items()}
        self.sessions: dict[str, int] = {}
        for name, number in self.users.items():
            assert self.write(name, leases.grant_body(0, 0, 0, 60, 1000 + number))[0] == OK
            self.sessions[name] = self.write(name, protocol.open_session_body(b"%016d" % number))[2]

    def write(self, name: str, body: bytes) -> list[Any]:
        [result] = self.log.apply(mark_of(self.users[name]) + body)
        found: list[Any] = result
        return found

    def read(self, name: str, body: bytes) -> list[Any]:
        return self.log.ask(mark_of(self.users[name]) + body)


class Asker(NamedTuple):
    """What the body of a row may depend on."""

    name: str
    lease: int  # its own
    session: int


def tree_history(path: bytes) -> bytes:
    return protocol.watch_history_body(*tree_range(path), flags=TREE_ONLY)


class Row(NamedTuple):
    """An operation, and the users that may do it."""

    operation: int
    body: Callable[[Asker], bytes]
    allowed: set[str]


def write(operation: int, *arguments: object) -> Callable[[Asker], bytes]:
    return lambda _: protocol.frames._pack((0, 0, 0, operation, *arguments))


def transaction(
    compares: list[Any], then: list[Any], otherwise: list[Any] | None = None
) -> Callable[[Asker], bytes]:
    lists = [encode_list(items) for items in (compares, then, otherwise or [])]
    return lambda _: transaction_body(0, 0, 0, *lists)


def read_transaction(
    compares: list[Any], then: list[Any], otherwise: list[Any] | None = None
) -> Callable[[Asker], bytes]:
    lists = [encode_list(items) for items in (compares, then, otherwise or [])]
    return lambda _: read_transaction_body(*lists)


def nested(operation: tuple[Any, ...], depth: int = 3) -> tuple[Any, ...]:
    """In the branch that is not taken."""
    for _ in range(depth):
        operation = (protocol_codes.TXN, b"", b"", encode_list([operation]))
    return operation


IS_THERE = (protocol_codes.COMPARE_VERSION, protocol_codes.GREATER, b"/app/a", b"", 0)
SECRET_IS_THERE = (protocol_codes.COMPARE_VERSION, protocol_codes.GREATER, b"/b", b"", 0)
PUT = (protocol_codes.PUT, b"/app/a", b"new", 0, 0)
GET = (protocol_codes.RANGE, b"/app/a", b"", 0, 0, 0)
PUT_SECRET = (protocol_codes.PUT, b"/b", b"new", 0, 0)
GET_SECRET = (protocol_codes.RANGE, b"/b", b"", 0, 0, 0)

TABLE: dict[str, Row] = {
    "put": Row(protocol_codes.PUT, write(*PUT), WRITERS),
    "put elsewhere": Row(protocol_codes.PUT, write(*PUT_SECRET), {"admin"}),
    "put at a neighbour": Row(protocol_codes.PUT, write(protocol_codes.PUT, b"/app-x", b"", 0, 0), {"admin"}),
    "put with previous": Row(protocol_codes.PUT, write(protocol_codes.PUT, b"/app/a", b"", 0, PREV_KV), BOTH),
    "put with own lease": Row(
        protocol_codes.PUT,
        lambda asker: protocol.put_body(0, 0, 0, b"/app/a", b"", lease=asker.lease),
        WRITERS,
    ),
    "put with a foreign lease": Row(
        protocol_codes.PUT, write(protocol_codes.PUT, b"/app/a", b"", FOREIGN_LEASE, 0), {"steward", "admin"}
    ),
    "delete": Row(protocol_codes.DELETE, write(protocol_codes.DELETE, b"/app/a", b"", 0), WRITERS),
    "delete with previous": Row(
        protocol_codes.DELETE, write(protocol_codes.DELETE, b"/app/a", b"", PREV_KV), BOTH
    ),
    "delete below a path": Row(
        protocol_codes.DELETE, write(protocol_codes.DELETE, b"/app/", b"/app0", 0), WRITERS
    ),
    "delete everything": Row(protocol_codes.DELETE, write(protocol_codes.DELETE, b"\0", b"\0", 0), {"admin"}),
    "open a session": Row(
        protocol_codes.OPEN_SESSION, write(protocol_codes.OPEN_SESSION, b"n" * 16), EVERYBODY
    ),
    "close a session": Row(
        protocol_codes.CLOSE_SESSION,
        lambda asker: protocol.close_session_body(asker.session, 1, 1),
        EVERYBODY,
    ),
    "compact": Row(protocol_codes.COMPACT, write(protocol_codes.COMPACT, 2), OPERATORS),
    "raise the revision": Row(
        protocol_codes.RAISE_REVISION, write(protocol_codes.RAISE_REVISION, 9), {"admin"}
    ),
    "change a user": Row(
        protocol_codes.CHANGE_USER,
        lambda asker: user_body(0, 0, 0, protocol_codes.GRANT, asker.name, *OPERATE),
        {"admin"},
    ),
    "grant a lease": Row(protocol_codes.LEASE_GRANT, write(protocol_codes.LEASE_GRANT, 9, 0), EVERYBODY),
    "revoke own lease": Row(
        protocol_codes.LEASE_REVOKE, lambda asker: leases.revoke_body(0, 0, 0, asker.lease), EVERYBODY
    ),
    "revoke a foreign lease": Row(
        protocol_codes.LEASE_REVOKE, write(protocol_codes.LEASE_REVOKE, FOREIGN_LEASE), OPERATORS
    ),
    "renew own lease": Row(
        protocol_codes.LEASE_KEEPALIVE, lambda asker: leases.keepalive_body([asker.lease, 5]), EVERYBODY
    ),
    "renew a foreign lease": Row(
        protocol_codes.LEASE_KEEPALIVE,
        lambda asker: leases.keepalive_body([asker.lease, FOREIGN_LEASE]),
        OPERATORS,
    ),
    "put in a transaction": Row(protocol_codes.TXN, transaction([], [PUT]), WRITERS),
    "compare in a transaction": Row(protocol_codes.TXN, transaction([IS_THERE], []), READERS),
    "compare elsewhere": Row(protocol_codes.TXN, transaction([SECRET_IS_THERE], [PUT]), {"admin"}),
    "read in a transaction": Row(protocol_codes.TXN, transaction([], [GET]), READERS),
    "put in the other branch": Row(protocol_codes.TXN, transaction([], [], [PUT_SECRET]), {"admin"}),
    "read deep in a transaction": Row(protocol_codes.TXN, transaction([], [nested(GET)]), READERS),
    "read elsewhere deep in a transaction": Row(
        protocol_codes.TXN, transaction([], [nested(GET_SECRET)]), {"admin"}
    ),
    "compare elsewhere deep in a transaction": Row(
        protocol_codes.TXN,
        transaction([], [nested((protocol_codes.TXN, encode_list([SECRET_IS_THERE]), b"", b""))]),
        {"admin"},
    ),
    "previous in a transaction": Row(
        protocol_codes.TXN, transaction([], [nested((protocol_codes.DELETE, b"/app/a", b"", PREV_KV))]), BOTH
    ),
    "a foreign lease in a transaction": Row(
        protocol_codes.TXN,
        transaction([], [nested((protocol_codes.PUT, b"/app/a", b"", FOREIGN_LEASE, 0))]),
        {"steward", "admin"},
    ),
    "read": Row(protocol_codes.RANGE, lambda _: protocol.range_body(b"/app/a"), READERS),
    "read elsewhere": Row(protocol_codes.RANGE, lambda _: protocol.range_body(b"/b"), {"admin"}),
    "read from a key on": Row(
        protocol_codes.RANGE, lambda _: protocol.range_body(b"/app/a", b"\0"), {"admin"}
    ),
    "read the past": Row(protocol_codes.RANGE, lambda _: protocol.range_body(b"/b", revision=2), {"admin"}),
    "count everything": Row(
        protocol_codes.RANGE,
        lambda _: protocol.range_body(b"\0", b"\0", flags=protocol_codes.COUNT_ONLY),
        {"admin"},
    ),
    "watch": Row(
        protocol_codes.WATCH_HISTORY, lambda _: protocol.watch_history_body(b"/app/", b"/app0"), READERS
    ),
    "watch from a key on": Row(
        protocol_codes.WATCH_HISTORY, lambda _: protocol.watch_history_body(b"/app/a", b"\0"), {"admin"}
    ),
    "watch a tree": Row(protocol_codes.WATCH_HISTORY, lambda _: tree_history(b"/app"), READERS),
    "watch a tree with its neighbours": Row(
        protocol_codes.WATCH_HISTORY, lambda _: protocol.watch_history_body(*tree_range(b"/app")), {"admin"}
    ),
    "watch a wider tree": Row(protocol_codes.WATCH_HISTORY, lambda _: tree_history(b"/ap"), {"admin"}),
    "list what is below a path": Row(
        protocol_codes.CHILDREN, lambda _: protocol.children_body(b"/app/"), READERS
    ),
    "list the root": Row(protocol_codes.CHILDREN, lambda _: protocol.children_body(b""), {"admin"}),
    "read in a reading transaction": Row(
        protocol_codes.READ_TXN, read_transaction([IS_THERE], [GET]), READERS
    ),
    "read elsewhere in a reading transaction": Row(
        protocol_codes.READ_TXN, read_transaction([], [GET], [nested(GET_SECRET)]), {"admin"}
    ),
    "see own lease": Row(
        protocol_codes.LEASE_TIME_TO_LIVE,
        lambda asker: leases.time_to_live_body(asker.lease, LEASE_KEYS),
        EVERYBODY,
    ),
    "see a foreign lease": Row(
        protocol_codes.LEASE_TIME_TO_LIVE, lambda _: leases.time_to_live_body(FOREIGN_LEASE), OPERATORS
    ),
    "see the keys of a foreign lease": Row(
        protocol_codes.LEASE_TIME_TO_LIVE,
        lambda _: leases.time_to_live_body(FOREIGN_LEASE, LEASE_KEYS),
        {"admin"},
    ),
    "list leases": Row(protocol_codes.LEASE_LIST, lambda _: leases.list_body(), OPERATORS),
    "list the owners of all leases": Row(
        protocol_codes.LEASE_OWNERS, lambda _: limits.lease_owners_body(), OPERATORS
    ),
    "ask for the owner of own lease": Row(
        protocol_codes.LEASE_OWNERS, lambda asker: limits.lease_owners_body([asker.lease]), EVERYBODY
    ),
    "set a quota": Row(protocol_codes.SET_QUOTA, write(protocol_codes.SET_QUOTA, b"/app", 9, 9), OPERATORS),
    "list quotas": Row(protocol_codes.QUOTAS, lambda _: limits.quotas_body(), EVERYBODY),
    "sum up a path": Row(protocol_codes.USAGE, lambda _: limits.usage_body(b"/app/"), READERS),
    "sum up the root": Row(protocol_codes.USAGE, lambda _: limits.usage_body(b""), {"admin"}),
    "keep a path": Row(
        protocol_codes.KEEP_HISTORY, write(protocol_codes.KEEP_HISTORY, b"/app", 9, 0), OPERATORS
    ),
    "keep less of a path later": Row(
        protocol_codes.KEEP_LATER, write(protocol_codes.KEEP_LATER, b"/app", 9, 0, 600), OPERATORS
    ),
    "ask what would be discarded": Row(
        protocol_codes.WOULD_DROP, lambda _: history.would_drop_body(b"/app", 9, 0), OPERATORS
    ),
    "confirm the users": Row(protocol_codes.CONFIRM_USERS, write(protocol_codes.CONFIRM_USERS), OPERATORS),
    "set the time back": Row(protocol_codes.SET_TIME, write(protocol_codes.SET_TIME), OPERATORS),
    "pin keys": Row(
        protocol_codes.PIN_HISTORY, write(protocol_codes.PIN_HISTORY, b"/app/a", b"/app/b", 1, 9), WRITERS
    ),
    "pin keys up to another path": Row(
        protocol_codes.PIN_HISTORY, write(protocol_codes.PIN_HISTORY, b"/app/a", b"/z", 1, 9), {"admin"}
    ),
    "note an archive": Row(
        protocol_codes.NOTE_ARCHIVE, write(protocol_codes.NOTE_ARCHIVE, "a", 1, 0, 0), {"admin"}
    ),
    "forget an archive": Row(
        protocol_codes.FORGET_ARCHIVE, write(protocol_codes.FORGET_ARCHIVE, ""), OPERATORS
    ),
    "purge a key": Row(
        protocol_codes.PURGE_HISTORY, write(protocol_codes.PURGE_HISTORY, b"/app/a"), OPERATORS
    ),
    "put with a message": Row(
        protocol_codes.WITH_MESSAGE, write(protocol_codes.WITH_MESSAGE, "why", *PUT), WRITERS
    ),
    "put elsewhere with a message": Row(
        protocol_codes.WITH_MESSAGE, write(protocol_codes.WITH_MESSAGE, "why", *PUT_SECRET), {"admin"}
    ),
    "read elsewhere in a transaction with a message": Row(
        protocol_codes.WITH_MESSAGE,
        lambda asker: history.with_message(transaction([], [nested(GET_SECRET)])(asker), "why"),
        {"admin"},
    ),
    "log of a tree": Row(
        protocol_codes.LOG, lambda _: history.log_body(*tree_range(b"/app"), TREE_ONLY), READERS
    ),
    "log of a tree with its neighbours": Row(
        protocol_codes.LOG, lambda _: history.log_body(*tree_range(b"/app")), {"admin"}
    ),
    "see a change": Row(protocol_codes.CHANGE, lambda _: history.change_body(2), READERS),
    "see a change elsewhere": Row(protocol_codes.CHANGE, lambda _: history.change_body(3), {"admin"}),
    "find a moment": Row(protocol_codes.MOMENT, lambda _: history.moment_body(b"/b", 5), EVERYBODY),
    "see a stamp": Row(protocol_codes.STAMPS, lambda _: history.stamps_body([(b"/app/a", 2)]), READERS),
    "see a stamp elsewhere": Row(
        protocol_codes.STAMPS, lambda _: history.stamps_body([(b"/app/a", 2), (b"/b", 3)]), {"admin"}
    ),
    "list kept paths": Row(protocol_codes.KEPT_PATHS, lambda _: history.kept_paths_body(), EVERYBODY),
    "read from a kept path": Row(
        protocol_codes.FROM_KEPT, lambda _: history.from_kept(protocol.children_body(b"/app")), READERS
    ),
    "read elsewhere from a kept path": Row(
        protocol_codes.FROM_KEPT,
        lambda _: history.from_kept(protocol.range_body(b"/b", revision=3)),
        {"admin"},
    ),
    "see oneself": Row(protocol_codes.USERS, lambda asker: users_body(asker.name), EVERYBODY),
    "see another user": Row(protocol_codes.USERS, lambda _: users_body("admin"), {"admin"}),
    "see all users": Row(protocol_codes.USERS, lambda _: users_body(), {"admin"}),
    "ask for a right": Row(protocol_codes.MAY, lambda _: may_body(Right(READS, *APP)), READERS),
    "ask for the right to operate": Row(protocol_codes.MAY, lambda _: may_body(Right(*OPERATE)), OPERATORS),
    "ask for all keys": Row(
        protocol_codes.MAY, lambda _: may_body(Right(READS, KEY_RANGE, b"\0", b"\0")), {"admin"}
    ),
    "ask for a remembered result": Row(
        protocol_codes.REMEMBERED,
        lambda asker: protocol.remembered_body(asker.session, 1, b"\x91\x00"),
        EVERYBODY,
    ),
}


def test_the_table_has_every_operation() -> None:
    known = _WRITE_CHECKS.keys() | _READ_CHECKS.keys() | {protocol_codes.MAY, protocol_codes.REMEMBERED}
    assert {row.operation for row in TABLE.values()} == known


@pytest.mark.slow
@pytest.mark.parametrize("what", TABLE)
def test_each_operation_needs_its_right(what: str) -> None:
    operation, body, allowed = TABLE[what]
    is_read = operation not in _WRITE_CHECKS
    found = set()
    for name in RIGHTS:
        world = World()
        asker = Asker(name, 1000 + world.users[name], world.sessions[name])
        before = world.log.machine.digest()
        result = (world.read if is_read else world.write)(name, body(asker))
        assert result[0] in (OK, PERMISSION_DENIED), result
        if result[0] == OK:
            found.add(name)
        else:
            assert result[1].startswith(f"{name} may not ")
            assert world.log.machine.digest() == before, "a refused command changes nothing"
    assert found == allowed


def test_root_may_do_everything() -> None:
    for _, body, _ in TABLE.values():
        world = World()
        raw = body(Asker("admin", 1000 + world.users["admin"], world.sessions["admin"]))
        results = [world.log.ask(raw), world.log.apply(raw)[0]]
        assert OK in [result[0] for result in results]


# ---------------------------------------------------------------- sessions and leases of others


def test_the_session_of_another_user_is_as_if_there_were_none() -> None:
    world = World()
    session = world.sessions["owner"]
    put = protocol.put_body(session, 1, 1, b"/app/a", b"mine", flags=PREV_KV)
    assert world.write("owner", put)[0] == OK
    before = world.log.machine.digest()
    for name in ("steward", "reader"):
        for body in (
            put,  # to read its result
            protocol.put_body(session, 2, 1, b"/app/a", b"theirs"),  # to use up a sequence
            protocol.close_session_body(session, 3, 1),
        ):
            assert world.write(name, body)[0] == protocol.SESSION_EXPIRED
        remembered = protocol.remembered_body(session, 1, b"\x91\x00")
        assert world.read(name, remembered)[0] == protocol.SESSION_EXPIRED
        nonce = protocol.open_session_body(b"%016d" % world.users["owner"])
        assert world.write(name, nonce)[0] == PERMISSION_DENIED
    assert world.log.machine.digest() == before
    assert world.write("owner", put)[2][1] == b"v", "the first result"


def test_root_acts_for_a_user_in_its_own_session_and_no_key_can() -> None:
    """Gateways mark bodies with the number of a key, so that of a user comes from root."""
    world = World()
    session = world.log.open_session()
    world.users["key"] = world.log.change(protocol_codes.ADD_KEY, "owner", b"1", b"k" * 32)[2]
    for first, name, code in ((1, "owner", OK), (101, "key", protocol.SESSION_EXPIRED)):
        put = protocol.put_body(session, first, 1, b"/app/a", b"")
        assert world.write(name, put)[0] == code
        assert world.read(name, protocol.remembered_body(session, 1, b"\x91\x00"))[0] == code
        mark = mark_of(world.users[name])
        puts = [mark + protocol.put_body(session, first + more, 1, b"/app/a", b"") for more in range(1, 30)]
        assert {result[0] for result in world.log.apply(*puts)} == {code}


def test_a_client_of_etcd_goes_on_with_the_lease_of_before_its_login() -> None:
    """Root granted it. An owner of a key may not use it, and nobody may end it."""
    world = World()
    world.log.apply(leases.grant_body(0, 0, 0, 60, 5))
    world.users["key"] = world.log.change(protocol_codes.ADD_KEY, "owner", b"1", b"k" * 32)[2]
    for name, code in (("owner", OK), ("key", PERMISSION_DENIED)):
        assert world.write(name, protocol.put_body(0, 0, 0, b"/app/a", b"", lease=5))[0] == code
        assert world.write(name, leases.keepalive_body([5]))[0] == code
        assert world.read(name, leases.time_to_live_body(5))[0] == code
        assert world.write(name, leases.revoke_body(0, 0, 0, 5))[0] == PERMISSION_DENIED


def test_a_lease_shows_its_owner_only_the_keys_that_it_may_read() -> None:
    world = World()
    lease = 1000 + world.users["owner"]
    for key in (b"/app/mine", b"/billing/secret"):
        world.log.put(key, lease=lease)
    body = leases.time_to_live_body(lease, LEASE_KEYS)
    assert world.read("owner", body)[4:] == [2, [b"/app/mine"]]
    assert world.read("admin", body)[4:] == [2, [b"/app/mine", b"/billing/secret"]]


def test_many_puts_in_the_session_of_another_user_are_refused_too() -> None:
    world = World()
    mark = mark_of(world.users["steward"])
    for session, code in (
        (world.sessions["owner"], protocol.SESSION_EXPIRED),
        (world.sessions["steward"], OK),
    ):
        puts = [mark + protocol.put_body(session, number, 1, b"/app/a", b"") for number in range(1, 40)]
        assert {result[0] for result in world.log.apply(*puts)} == {code}


def test_a_user_that_is_added_again_has_no_sessions_and_leases_of_before() -> None:
    world = World()
    lease = 1000 + world.users["owner"]
    assert world.log.change(protocol_codes.REMOVE_USER, "owner")[0] == OK
    world.users["owner"] = world.log.add("owner", (READS | WRITES, *APP))
    assert world.write("owner", leases.revoke_body(0, 0, 0, lease))[0] == PERMISSION_DENIED
    put = protocol.put_body(world.sessions["owner"], 1, 1, b"/app/a", b"")
    assert world.write("owner", put)[0] == protocol.SESSION_EXPIRED


# ---------------------------------------------------------------- rights that change


def test_a_removal_holds_for_every_write_behind_it() -> None:
    """Also for those that are applied together with it."""
    world = World()
    mark, session = mark_of(world.users["owner"]), world.sessions["owner"]
    puts = [mark + protocol.put_body(session, number, 1, b"/app/a", b"") for number in range(1, 121)]
    revoke = user_body(0, 0, 0, protocol_codes.REVOKE, "owner", WRITES, *APP)
    remove = user_body(0, 0, 0, protocol_codes.REMOVE_USER, "owner")
    results = world.log.apply(*puts[:40], revoke, *puts[40:80], remove, *puts[80:])
    codes_of = [result[0] for result in results]
    assert codes_of == [OK] * 41 + [PERMISSION_DENIED] * 40 + [OK] + [PERMISSION_DENIED] * 40
    assert world.read("owner", protocol.range_body(b"/app/a"))[0] == PERMISSION_DENIED


def test_a_retry_gets_its_first_result_though_the_right_is_gone() -> None:
    """Otherwise a client would take a write for refused that was applied."""
    world = World()
    session = world.sessions["owner"]
    first = protocol.put_body(session, 1, 1, b"/app/a", b"1")
    second = protocol.put_body(session, 2, 1, b"/app/a", b"2")
    assert world.write("owner", first)[0] == OK
    world.log.change(protocol_codes.REVOKE, "owner", WRITES, *APP)
    assert world.write("owner", first)[0] == OK
    assert world.write("owner", second)[0] == PERMISSION_DENIED
    world.log.change(protocol_codes.GRANT, "owner", WRITES, *APP)
    assert world.write("owner", second)[0] == PERMISSION_DENIED, "nor is a refused one applied later"


def test_a_key_acts_for_its_user_until_it_is_removed() -> None:
    world = World()
    world.users["key"] = world.log.change(protocol_codes.ADD_KEY, "owner", b"1", b"k" * 32)[2]
    put = protocol.put_body(world.sessions["owner"], 1, 1, b"/app/a", b"")
    assert world.write("key", put)[0] == OK
    world.log.change(protocol_codes.REMOVE_KEY, "owner", b"1")
    assert world.write("key", put)[0] == PERMISSION_DENIED
    assert world.read("key", protocol.range_body(b"/app/a"))[0] == PERMISSION_DENIED
    assert world.write("owner", put)[0] == OK


def test_replay_and_a_snapshot_leave_the_same_owners() -> None:
    world, other = World(), World()
    restored = UserLog()
    restore_all(restored.machine, world.log.machine.snapshot())
    assert restored.machine.digest() == other.log.machine.digest()
    assert restored.machine.fingerprint() == other.log.machine.fingerprint()
    other.log = restored
    lease = 1000 + world.users["owner"]
    assert other.write("operator", leases.revoke_body(0, 0, 0, lease))[0] == OK
    assert (
        other.write("owner", leases.revoke_body(0, 0, 0, 1000 + world.users["reader"]))[0]
        == PERMISSION_DENIED
    )
    put = protocol.put_body(world.sessions["owner"], 1, 1, b"/app/a", b"")
    assert [other.write(name, put)[0] for name in ("steward", "owner")] == [protocol.SESSION_EXPIRED, OK]


# ---------------------------------------------------------------- marks


def test_passwords_are_shown_only_to_those_who_may_change_them() -> None:
    world = World()
    world.log.change(protocol_codes.SET_PASSWORD, "owner", b"salted")
    assert world.read("owner", users_body("owner"))[4][0][5] == b""
    assert world.read("admin", users_body("owner"))[4][0][5] == b"salted"


def test_a_broken_mark_is_refused() -> None:
    world = World()
    put = protocol.put_body(0, 0, 0, b"/b", b"")
    owner, admin = mark_of(world.users["owner"]), mark_of(world.users["admin"])
    tick = leases.tick_body(9000, 1)
    before = world.log.machine.digest()
    for body in (
        *(owner[:length] for length in range(2, 11)),
        owner + admin + put,
        owner + mark_of(0) + put,
        owner + tick,
        admin + tick,
        mark_of(0) + put,
        mark_of(1 << 63) + put,
        admin + admin,
    ):
        assert world.log.apply(body)[0][0] in (protocol.BAD_REQUEST, PERMISSION_DENIED)
        assert world.log.ask(body)[0] in (protocol.BAD_REQUEST, PERMISSION_DENIED)
    assert world.log.machine.digest() == before


def test_without_users_a_mark_is_malformed_as_it_was_for_older_nodes() -> None:
    log = UserLog()
    body = mark_of(5) + protocol.put_body(0, 0, 0, b"a", b"")
    assert log.apply(body)[0][0] == log.ask(body)[0] == protocol.BAD_REQUEST
