"""Every operation of the store, and the users that may do it."""

from collections.abc import Callable
from typing import Any, NamedTuple

from kvstore import protocol
from kvstore.base import codes
from kvstore.base.codes import (
    ADMINISTERS,
    KEY_RANGE,
    LEASE_KEYS,
    NO_KEYS,
    OPERATES,
    PREV_KV,
    READS,
    TREE,
    TREE_ONLY,
    WRITES,
)
from kvstore.protocol import history, leases, limits
from kvstore.protocol.key_paths import tree_range
from kvstore.protocol.locks import place_body, turn_body
from kvstore.protocol.recipes import refused_rate_body
from kvstore.protocol.transaction_encoding import encode_list, read_transaction_body, transaction_body
from kvstore.protocol.users import Right, may_body, user_body, users_body

APP = (TREE, b"/app", b"")
FOREIGN_LEASE = 77
OPERATE = (OPERATES, NO_KEYS, b"", b"")
# Each user has one kind of right, but for the autopilot.
RIGHTS: dict[str, list[tuple[int, int, bytes, bytes]]] = {
    "nobody": [],
    "reader": [(READS, *APP)],
    "writer": [(WRITES, *APP)],
    "owner": [(READS | WRITES, *APP)],
    "operator": [OPERATE],
    "autopilot": [(READS | WRITES, *APP), OPERATE],
    "admin": [(ADMINISTERS, NO_KEYS, b"", b"")],
}
EVERYBODY = set(RIGHTS)
READERS = {"reader", "owner", "autopilot", "admin"}
WRITERS = {"writer", "owner", "autopilot", "admin"}
OPERATORS = {"operator", "autopilot", "admin"}
BOTH = READERS & WRITERS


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
        operation = (codes.TXN, b"", b"", encode_list([operation]))
    return operation


IS_THERE = (codes.COMPARE_VERSION, codes.GREATER, b"/app/a", b"", 0)
SECRET_IS_THERE = (codes.COMPARE_VERSION, codes.GREATER, b"/b", b"", 0)
PUT = (codes.PUT, b"/app/a", b"new", 0, 0)
GET = (codes.RANGE, b"/app/a", b"", 0, 0, 0)
PUT_SECRET = (codes.PUT, b"/b", b"new", 0, 0)
GET_SECRET = (codes.RANGE, b"/b", b"", 0, 0, 0)
RATE = codes.RATE, b"/app/r", 1, 1, 0, 0, 1
TABLE: dict[str, Row] = {
    "put": Row(codes.PUT, write(*PUT), WRITERS),
    "put elsewhere": Row(codes.PUT, write(*PUT_SECRET), {"admin"}),
    "put at a neighbour": Row(codes.PUT, write(codes.PUT, b"/app-x", b"", 0, 0), {"admin"}),
    "put with previous": Row(codes.PUT, write(codes.PUT, b"/app/a", b"", 0, PREV_KV), BOTH),
    "put with own lease": Row(
        codes.PUT,
        lambda asker: protocol.put_body(0, 0, 0, b"/app/a", b"", lease=asker.lease),
        WRITERS,
    ),
    "put with a foreign lease": Row(
        codes.PUT,
        write(codes.PUT, b"/app/a", b"", FOREIGN_LEASE, 0),
        {"autopilot", "admin"},
    ),
    "delete": Row(codes.DELETE, write(codes.DELETE, b"/app/a", b"", 0), WRITERS),
    "delete with previous": Row(codes.DELETE, write(codes.DELETE, b"/app/a", b"", PREV_KV), BOTH),
    "delete below a path": Row(codes.DELETE, write(codes.DELETE, b"/app/", b"/app0", 0), WRITERS),
    "delete everything": Row(codes.DELETE, write(codes.DELETE, b"\0", b"\0", 0), {"admin"}),
    "open a session": Row(codes.OPEN_SESSION, write(codes.OPEN_SESSION, b"n" * 16), EVERYBODY),
    "close a session": Row(
        codes.CLOSE_SESSION,
        lambda asker: protocol.close_session_body(asker.session, 1, 1),
        EVERYBODY,
    ),
    "compact": Row(codes.COMPACT, write(codes.COMPACT, 2), OPERATORS),
    "raise the revision": Row(codes.RAISE_REVISION, write(codes.RAISE_REVISION, 9), {"admin"}),
    "change a user": Row(
        codes.CHANGE_USER,
        lambda asker: user_body(0, 0, 0, codes.GRANT, asker.name, *OPERATE),
        {"admin"},
    ),
    "grant a lease": Row(codes.LEASE_GRANT, write(codes.LEASE_GRANT, 9, 0), EVERYBODY),
    "revoke own lease": Row(
        codes.LEASE_REVOKE, lambda asker: leases.revoke_body(0, 0, 0, asker.lease), EVERYBODY
    ),
    "revoke a foreign lease": Row(codes.LEASE_REVOKE, write(codes.LEASE_REVOKE, FOREIGN_LEASE), OPERATORS),
    "renew own lease": Row(
        codes.LEASE_KEEPALIVE, lambda asker: leases.keepalive_body([asker.lease, 5]), EVERYBODY
    ),
    "renew a foreign lease": Row(
        codes.LEASE_KEEPALIVE,
        lambda asker: leases.keepalive_body([asker.lease, FOREIGN_LEASE]),
        OPERATORS,
    ),
    "put in a transaction": Row(codes.TXN, transaction([], [PUT]), WRITERS),
    "compare in a transaction": Row(codes.TXN, transaction([IS_THERE], []), READERS),
    "compare elsewhere": Row(codes.TXN, transaction([SECRET_IS_THERE], [PUT]), {"admin"}),
    "read in a transaction": Row(codes.TXN, transaction([], [GET]), READERS),
    "put in the other branch": Row(codes.TXN, transaction([], [], [PUT_SECRET]), {"admin"}),
    "read deep in a transaction": Row(codes.TXN, transaction([], [nested(GET)]), READERS),
    "read elsewhere deep in a transaction": Row(codes.TXN, transaction([], [nested(GET_SECRET)]), {"admin"}),
    "compare elsewhere deep in a transaction": Row(
        codes.TXN,
        transaction([], [nested((codes.TXN, encode_list([SECRET_IS_THERE]), b"", b""))]),
        {"admin"},
    ),
    "previous in a transaction": Row(
        codes.TXN, transaction([], [nested((codes.DELETE, b"/app/a", b"", PREV_KV))]), BOTH
    ),
    "a foreign lease in a transaction": Row(
        codes.TXN,
        transaction([], [nested((codes.PUT, b"/app/a", b"", FOREIGN_LEASE, 0))]),
        {"autopilot", "admin"},
    ),
    "read": Row(codes.RANGE, lambda _: protocol.range_body(b"/app/a"), READERS),
    "read elsewhere": Row(codes.RANGE, lambda _: protocol.range_body(b"/b"), {"admin"}),
    "read from a key on": Row(codes.RANGE, lambda _: protocol.range_body(b"/app/a", b"\0"), {"admin"}),
    "read the past": Row(codes.RANGE, lambda _: protocol.range_body(b"/b", revision=2), {"admin"}),
    "count everything": Row(
        codes.RANGE,
        lambda _: protocol.range_body(b"\0", b"\0", flags=codes.COUNT_ONLY),
        {"admin"},
    ),
    "watch": Row(codes.WATCH_HISTORY, lambda _: protocol.watch_history_body(b"/app/", b"/app0"), READERS),
    "watch from a key on": Row(
        codes.WATCH_HISTORY, lambda _: protocol.watch_history_body(b"/app/a", b"\0"), {"admin"}
    ),
    "watch a tree": Row(codes.WATCH_HISTORY, lambda _: tree_history(b"/app"), READERS),
    "watch a tree with its neighbours": Row(
        codes.WATCH_HISTORY, lambda _: protocol.watch_history_body(*tree_range(b"/app")), {"admin"}
    ),
    "watch a wider tree": Row(codes.WATCH_HISTORY, lambda _: tree_history(b"/ap"), {"admin"}),
    "list what is below a path": Row(codes.CHILDREN, lambda _: protocol.children_body(b"/app/"), READERS),
    "ask for a turn": Row(codes.TURN, lambda _: turn_body(b"/app", 0, 1, 1, 0), READERS),
    "ask for a turn elsewhere": Row(codes.TURN, lambda _: turn_body(b"/ap", 0, 1, 1, 0), {"admin"}),
    "list the root": Row(codes.CHILDREN, lambda _: protocol.children_body(b""), {"admin"}),
    "read in a reading transaction": Row(codes.READ_TXN, read_transaction([IS_THERE], [GET]), READERS),
    "read elsewhere in a reading transaction": Row(
        codes.READ_TXN, read_transaction([], [GET], [nested(GET_SECRET)]), {"admin"}
    ),
    "see own lease": Row(
        codes.LEASE_TIME_TO_LIVE,
        lambda asker: leases.time_to_live_body(asker.lease, LEASE_KEYS),
        EVERYBODY,
    ),
    "see a foreign lease": Row(
        codes.LEASE_TIME_TO_LIVE, lambda _: leases.time_to_live_body(FOREIGN_LEASE), OPERATORS
    ),
    "see the keys of a foreign lease": Row(
        codes.LEASE_TIME_TO_LIVE,
        lambda _: leases.time_to_live_body(FOREIGN_LEASE, LEASE_KEYS),
        {"admin"},
    ),
    "list leases": Row(codes.LEASE_LIST, lambda _: leases.list_body(), OPERATORS),
    "list the owners of all leases": Row(codes.LEASE_OWNERS, lambda _: limits.lease_owners_body(), OPERATORS),
    "ask for the owner of own lease": Row(
        codes.LEASE_OWNERS, lambda asker: limits.lease_owners_body([asker.lease]), EVERYBODY
    ),
    "set a quota": Row(codes.SET_QUOTA, write(codes.SET_QUOTA, b"/app", 9, 9), OPERATORS),
    "list quotas": Row(codes.QUOTAS, lambda _: limits.quotas_body(), EVERYBODY),
    "sum up a path": Row(codes.USAGE, lambda _: limits.usage_body(b"/app/"), READERS),
    "sum up the root": Row(codes.USAGE, lambda _: limits.usage_body(b""), {"admin"}),
    "keep a path": Row(codes.KEEP_HISTORY, write(codes.KEEP_HISTORY, b"/app", 9, 0), OPERATORS),
    "keep less of a path later": Row(
        codes.KEEP_LATER, write(codes.KEEP_LATER, b"/app", 9, 0, 600), OPERATORS
    ),
    "ask what would be discarded": Row(
        codes.WOULD_DROP, lambda _: history.would_drop_body(b"/app", 9, 0), OPERATORS
    ),
    "confirm the users": Row(codes.CONFIRM_USERS, write(codes.CONFIRM_USERS), OPERATORS),
    "set the time back": Row(codes.SET_TIME, write(codes.SET_TIME), OPERATORS),
    "pin keys": Row(codes.PIN_HISTORY, write(codes.PIN_HISTORY, b"/app/a", b"/app/b", 1, 9), WRITERS),
    "pin keys up to another path": Row(
        codes.PIN_HISTORY, write(codes.PIN_HISTORY, b"/app/a", b"/z", 1, 9), {"admin"}
    ),
    "note an archive": Row(codes.NOTE_ARCHIVE, write(codes.NOTE_ARCHIVE, "a", 1, 0, 0), {"admin"}),
    "forget an archive": Row(codes.FORGET_ARCHIVE, write(codes.FORGET_ARCHIVE, ""), OPERATORS),
    "purge a key": Row(codes.PURGE_HISTORY, write(codes.PURGE_HISTORY, b"/app/a"), OPERATORS),
    "put with a message": Row(codes.WITH_MESSAGE, write(codes.WITH_MESSAGE, "why", *PUT), WRITERS),
    "put elsewhere with a message": Row(
        codes.WITH_MESSAGE, write(codes.WITH_MESSAGE, "why", *PUT_SECRET), {"admin"}
    ),
    "read elsewhere in a transaction with a message": Row(
        codes.WITH_MESSAGE,
        lambda asker: history.with_message(transaction([], [nested(GET_SECRET)])(asker), "why"),
        {"admin"},
    ),
    "log of a tree": Row(codes.LOG, lambda _: history.log_body(*tree_range(b"/app"), TREE_ONLY), READERS),
    "log of a tree with its neighbours": Row(
        codes.LOG, lambda _: history.log_body(*tree_range(b"/app")), {"admin"}
    ),
    "see a change": Row(codes.CHANGE, lambda _: history.change_body(2), READERS),
    "see a change elsewhere": Row(codes.CHANGE, lambda _: history.change_body(3), {"admin"}),
    "find a moment": Row(codes.MOMENT, lambda _: history.moment_body(b"/b", 5), EVERYBODY),
    "see a stamp": Row(codes.STAMPS, lambda _: history.stamps_body([(b"/app/a", 2)]), READERS),
    "see a stamp elsewhere": Row(
        codes.STAMPS, lambda _: history.stamps_body([(b"/app/a", 2), (b"/b", 3)]), {"admin"}
    ),
    "list kept paths": Row(codes.KEPT_PATHS, lambda _: history.kept_paths_body(), EVERYBODY),
    "read from a kept path": Row(
        codes.FROM_KEPT, lambda _: history.from_kept(protocol.children_body(b"/app")), READERS
    ),
    "read elsewhere from a kept path": Row(
        codes.FROM_KEPT,
        lambda _: history.from_kept(protocol.range_body(b"/b", revision=3)),
        {"admin"},
    ),
    "see oneself": Row(codes.USERS, lambda asker: users_body(asker.name), EVERYBODY),
    "see another user": Row(codes.USERS, lambda _: users_body("admin"), {"admin"}),
    "see all users": Row(codes.USERS, lambda _: users_body(), {"admin"}),
    "ask for a right": Row(codes.MAY, lambda _: may_body(Right(READS, *APP)), READERS),
    "ask for the right to operate": Row(codes.MAY, lambda _: may_body(Right(*OPERATE)), OPERATORS),
    "ask for all keys": Row(codes.MAY, lambda _: may_body(Right(READS, KEY_RANGE, b"\0", b"\0")), {"admin"}),
    "ask for a remembered result": Row(
        codes.REMEMBERED,
        lambda asker: protocol.remembered_body(asker.session, 1, b"\x91\x00"),
        EVERYBODY,
    ),
    "add": Row(codes.ADD, write(codes.ADD, b"/app/n", b"1"), BOTH),
    "put with a TTL": Row(codes.PUT_TTL, write(codes.PUT_TTL, b"/app/a", b"", 9, 0, b""), WRITERS),
    "take a turn": Row(codes.RATE, write(*RATE), BOTH),
    "ask whether a turn is refused": Row(
        codes.REFUSED_RATE, lambda asker: refused_rate_body(write(*RATE)(asker)), EVERYBODY
    ),
    "enqueue": Row(codes.ENQUEUE, write(codes.ENQUEUE, b"/app", 0, 0, b"", 0, b""), WRITERS),
    "take a job": Row(codes.TAKE, lambda asker: write(codes.TAKE, b"/app", asker.lease, 1)(asker), BOTH),
    "finish a job": Row(
        codes.FINISH,
        lambda asker: write(codes.FINISH, b"/app", asker.lease, 0, 0, 0, "", 0)(asker),
        BOTH,
    ),
    "work": Row(
        codes.WORK, lambda asker: write(codes.WORK, b"/app", asker.lease, 1, 1, b"\x90")(asker), BOTH
    ),
    "end a job with writes": Row(
        codes.DONE_WITH,
        lambda asker: write(codes.DONE_WITH, b"/app", asker.lease, b"", 1, 0, b"")(asker),
        BOTH,
    ),
    "wait for a slot": Row(codes.PLACE, lambda _: place_body(b"/app", 2, 1, 1, 0), READERS),
    "wait for a job elsewhere": Row(codes.PLACE, lambda _: place_body(b"/b", 0, 1, 1, 0), {"admin"}),
}
