"""One of each command that a log may have, as this version writes them; used when golden files are made.

What was made once stays as it is: a test that read the bodies from here would follow a change, and not find
it.
"""

from collections.abc import Callable

from kvstore import protocol
from kvstore.base import codes
from kvstore.protocol import archives, history, leases, limits, recipes
from kvstore.protocol.transaction_encoding import encode_list, transaction_body
from kvstore.protocol.users import user_body, user_tag_of
from tests.harness.bodies import (
    confirm_users_body,
    forget_body,
    keep_body,
    keep_later_body,
    note_body,
    pin_body,
    purge_body,
    raise_revision_body,
    set_quota_body,
    set_time_body,
)
from tests.harness.old_commands import begin_body, version_bodies
from tests.unit.kvstore.state_machine.machine_log import TO_VERSION_3, Log
from tests.unit.kvstore.state_machine.recipes.recipe_log import (
    add,
    body_of,
    done_with,
    enqueue,
    finish,
    put_ttl,
    rate,
    take,
    work,
)

DATE_MS = 1_800_000_000_000
# The reads whose answers the descriptions have. Stamps are in no result of a write, and in no fingerprint.
HISTORY_READS = (history.log_body(b"\0", b"\0"), history.kept_paths_body())

_PUT, _DELETE, _RANGE = codes.PUT, codes.DELETE, codes.RANGE


def fill(log: Log, apply: Callable[[bytes | None], object], half: Callable[[], None]) -> None:
    """Each body is handed to `apply`, which has `log` apply it; `half` is called between two of them."""
    put, delete = protocol.put_body, protocol.delete_body
    session = 2  # a session is called after the index of the entry that opens it
    for body in (
        protocol.open_session_body(b"nonce of session"),
        protocol.open_session_body(b"nonce of another"),
        put(0, 0, 0, b"a", b"1"),
        history.time_body(DATE_MS - 1),  # too early
        begin_body(DATE_MS),
        history.name_body(session, "", "billing", "web1"),
        put(session, 1, 0, b"a", b"2", flags=codes.PREV_KV),
        put(session, 1, 0, b"a", b"2", flags=codes.PREV_KV),  # sent again
        put(0, 0, 0, b"binary\0\xff", bytes(range(256))),
        put(0, 0, 0, b"b", b"gone"),
        delete(session, 2, 1, b"b", flags=codes.PREV_KV),
        leases.grant_body(session, 3, 2, 60, 77),
        leases.grant_body(0, 0, 0, 10),
        put(0, 0, 0, b"leased", b"v", lease=77),
        put(0, 0, 0, b"leased", b"w", flags=codes.IGNORE_LEASE),
        put(0, 0, 0, b"leased", b"", lease=77, flags=codes.IGNORE_VALUE),
        None,
    ):
        apply(body)
    _users(log, apply)
    for body in (keep_body(0, 0, 0, b"/early", 60, 0), *new_rules(), *kept_paths(), *version_4()):
        apply(body)
    for body in version_5(session + 1):
        apply(body)
    half()
    for body in (*_leases(log), *_transactions(session), *_later_history(), *version_6()):
        apply(body)
    version_7(log, apply)
    for body in _endings(session):
        apply(body)


def kept_paths() -> list[bytes]:
    """Nested kept paths, one of them beyond its bound, with messages, ages and a purged value."""
    put = protocol.put_body
    return [
        history.time_body(DATE_MS + 10),
        put(0, 0, 0, b"/kept/old", b"from before"),
        keep_body(0, 0, 0, b"/kept", 10, 0),
        keep_body(0, 0, 0, b"/kept/small", 3600, 1200),
        history.with_message(put(0, 0, 0, b"/kept/old", b"changed"), "why"),
        history.age_body(0, 1000),
        history.time_body(DATE_MS + 2000),
        *(put(0, 0, 0, b"/kept/small/a", value) for value in (b"1", b"secret", b"3")),
        history.time_body(DATE_MS - 5000),  # of a leader whose clock is behind
        history.with_message(protocol.delete_body(0, 0, 0, b"/kept/", b"/kept0"), "aufräumen"),
        purge_body(0, 0, 0, b"/kept/small/a"),
        history.age_body(1000, 5000),
    ]


def version_4() -> list[bytes]:
    """A command that comes too early, the raise, a clock that is ahead for a while, and all that is new."""
    put, day_ms = protocol.put_body, 86_400_000
    rehash = user_body(0, 0, 0, codes.REHASH_PASSWORD, "limited", b"hash of etcd", b"own hash")
    return [
        user_body(0, 0, 0, codes.SET_PASSWORD, "limited", b"hash of etcd"),
        rehash,
        set_time_body(0, 0, 0),
        *version_bodies(4, DATE_MS + 3000),
        history.step_body(DATE_MS + 3500, DATE_MS + day_ms, DATE_MS + 3500),
        history.time_body(DATE_MS + day_ms),
        put(0, 0, 0, b"/kept/ahead", b"1"),
        history.time_body(DATE_MS + 4000),
        set_time_body(0, 0, 0),
        put(0, 0, 0, b"/kept/ahead", b"2"),
        keep_later_body(0, 0, 0, b"/kept", 5, 0, 600),
        pin_body(0, 0, 0, b"/kept/a", b"/kept/z", 12, 3600),
        note_body(0, 0, 0, "/archive", archives.BASE, 1000, 3_600_000),
        note_body(0, 0, 0, "/archive", archives.VERIFIED, 0, 0),
        note_body(0, 0, 0, "s3://ended", archives.BASE, 0, 3_600_000),
        forget_body(0, 0, 0, "s3://ended"),
        rehash,
        rehash,  # changes nothing, since the user has another hash by now
        confirm_users_body(0, 0, 0),
        leases.grant_body(0, 0, 0, 60, 81),
        put(0, 0, 0, b"/full/claim", b"", lease=81),
        put(0, 0, 0, b"/full/one too many", b"", lease=81),
    ]


def version_5(session: int) -> list[bytes]:
    """A write, its retry, and another write under the same sequence."""
    writes = [protocol.delete_body(session, 9, 0, key) for key in (b"none", b"none", b"a")]
    return [*version_bodies(5, DATE_MS + 3000), *writes]


def version_6() -> list[bytes]:
    """A command that comes too early, the raise, and each way of each recipe."""
    absent = encode_list([(codes.COMPARE_VERSION, codes.EQUAL, b"/t", b"", 0)])
    now_ms, large = DATE_MS + 10_000, bytes(300)
    turns = [rate(b"/r", 2, 1000, 500)] * 3 + [rate(b"/r", 2, 1000, 1000), rate(b"/runs", 5000, 60_000)] * 2
    counters = [add(by=-5), add(by=7), add(b"c"), put_ttl(), put_ttl(ttl=99)]
    jobs = [enqueue(b"a", large, b"c", b"d", once=b"mark", once_ms=5000)] * 2 + [enqueue(b"e", delay_ms=50)]
    ends = [
        (recipes.BACK, 0),
        (recipes.UNSEEN, 0),
        (recipes.LATER, 20),
        (recipes.UNSEEN, 30),
        (recipes.DEAD, 2),
    ]
    steps = [each for how, amount in ends for each in (take(90), finish(90, 0, how, amount, "why"))]
    later = [take(90), take(90), take(90), finish(90, 1), take(91, b"/q/dead"), take(92, b"/none", 1)]
    return [
        body_of(add()),
        *version_bodies(6, now_ms),
        *(leases.grant_body(0, 0, 0, 60, lease) for lease in (90, 91, 92)),
        *map(body_of, (*turns, rate(b"/r", 2, 1000, 0, now_ms + 1000, 0), *counters, *jobs, *steps)),
        protocol.write_body(codes.PUT_TTL, 0, 0, 0, b"/t", b"", 5, 0, absent),
        history.with_message(body_of(put_ttl(b"/t2")), "why"),
        protocol.delete_body(0, 0, 0, b"/t2"),
        protocol.put_body(0, 0, 0, b"/runs", b"", flags=codes.IGNORE_LEASE),
        history.time_body(now_ms + 100),
        *map(body_of, (*later, finish(90, ends_lease=1))),
        history.time_body(now_ms - 4000),
        body_of(rate(b"/r", 2, 1000, 0)),
    ]


def version_7(log: Log, apply: Callable[[bytes], object]) -> None:
    """A command that comes too early, the raise, each way of a worker under a full quota, and receipts."""
    now_ms, store = DATE_MS + 20_000, log.machine.store

    def do(*commands: tuple[object, ...]) -> None:
        for command in commands:
            apply(body_of(command))

    def claims() -> list[tuple[bytes, int]]:
        records = store.records_of(sorted(store.leased_keys(93)))
        return [(key.split(b"/")[-2], token) for key, _, token, *_ in records if key.endswith(recipes.CLAIM)]

    do(work(93, 1, name=b"/w"))
    for body in *version_bodies(7, now_ms), *(leases.grant_body(0, 0, 0, 60, lease) for lease in (93, 94)):
        apply(body)
    do(*[rate(b"/wide", 200, 60_000)] * 150, rate(b"/runs", 5000, 60_000), rate(b"/n", 2, 1000))
    do(add())  # its stamp says what it is
    do(enqueue(*[b"small"] * 8, bytes(300), name=b"/w"), enqueue(b"due", name=b"/w", delay_ms=5, priority=1))
    do(enqueue(b"marked", name=b"/w", once=b"mark", once_ms=5000))
    apply(set_quota_body(0, 0, 0, b"/w", 0, 1))
    do(put_ttl(b"/w/empty", b""), work(93, 7, name=b"/w"))
    first, second, *others = claims()
    do(finish(93, first[1], name=b"/w"))  # its token is shared
    results = [
        (codes.PUT_TTL, key, b"result", 60, 0) for key in (b"/results/a", b"/results/b", b"/full/result")
    ]
    do(done_with(93, *first, *results, name=b"/w"))
    do(
        *[
            done_with(
                93, *second, *results[:2], (_PUT, b"/p", b"", 0, 0), (_DELETE, b"/t", b"", 0), name=b"/w"
            )
        ]
        * 2
    )
    apply(history.time_body(now_ms + 10))
    apply(protocol.open_session_body(b"nonce of workers"))
    session = log.machine.applied_index + log.machine.numbering.id_offset
    ends = [(*claim, how, 2 * (how > recipes.BACK), "why") for how, claim in enumerate(others)]
    batch, single = work(93, 3, *ends, name=b"/w"), take(94, b"/w")
    for sequence, command in (1, batch), (2, single), (1, batch), (2, single):
        apply(body_of(command, (session, sequence, 1)))
    do(finish(94, name=b"/w"), work(94, 1, joins=1, name=b"/none"), work(94, 0, name=b"/none"))
    apply(body_of(single, (session, 2, 1)))  # its claim has ended


def _later_history() -> list[bytes]:
    then = encode_list([(_PUT, b"/kept/a", b"1", 0, 0), (_PUT, b"elsewhere", b"1", 0, 0)])
    return [
        history.time_body(DATE_MS + 9000),
        history.with_message(transaction_body(0, 0, 0, b"", then, b""), "both"),
        history.age_body(1000, 99_000),  # late
        history.age_body(5000, 11_000),
        keep_body(0, 0, 0, b"/kept/small", 0, 0),
    ]


def new_rules() -> list[bytes]:
    """A quota that comes too early, cluster version 3, quotas and a limit, and commands that exceed them."""
    quota = set_quota_body(0, 0, 0, b"/full", 20, 2)
    return [
        protocol.put_body(0, 0, 0, b"/full/a", b"1"),
        quota,
        TO_VERSION_3,
        quota,
        set_quota_body(0, 0, 0, b"", 0, 1000),
        limits.count_quotas_body(1),
        protocol.put_body(0, 0, 0, b"/full/b", b"too many bytes"),
        protocol.put_body(0, 0, 0, b"/full", b""),
        protocol.put_body(0, 0, 0, b"/full/", b""),
        user_body(0, 0, 0, codes.ADD_USER, "limited"),
        user_body(0, 0, 0, codes.SET_LIMIT, "limited", 2, 1),
    ]


def _users(log: Log, apply: Callable[[bytes | None], object]) -> None:
    """Every change of a user, and commands of users: some are refused, and one is sent again later."""
    web, own = (codes.TREE, b"/app/web", b""), (codes.NO_KEYS, b"", b"")
    for action, name, *arguments in (
        (codes.ADD_USER, "operators"),
        (codes.GRANT, "operators", codes.OPERATES, *own),
        (codes.ADD_USER, "web"),
        (codes.GRANT, "web", codes.READS | codes.WRITES, *web),
        (codes.GRANT, "web", codes.READS, codes.KEY_RANGE, b"a", b"c"),
        (codes.INCLUDE, "web", b"operators"),
        (codes.INCLUDE, "operators", b"web"),
        (codes.EXCLUDE, "web", b"operators"),
        (codes.SET_PASSWORD, "web", b"salt and hash"),
        (codes.SET_LOGIN, "", 1),
        (codes.ADD_KEY, "web", b"old host", b"o" * 32),
        (codes.REMOVE_KEY, "web", b"old host"),
        (codes.GRANT, "web", codes.WRITES, codes.KEY_RANGE, b"a", b"c"),
        (codes.REVOKE, "web", codes.WRITES, codes.KEY_RANGE, b"a", b"c"),
        (codes.GRANT, "nobody", codes.WRITES, codes.KEY_RANGE, b"a", b"c"),
        (codes.ADD_USER, "gone"),
        (codes.REMOVE_USER, "gone"),
        (codes.ADD_KEY, "web", b"host", b"k" * 32),
    ):
        apply(user_body(0, 0, 0, action, name, *arguments))
    mark = user_tag_of(log.machine.applied_index)
    apply(mark + protocol.open_session_body(b"nonce of a user."))
    session = log.machine.applied_index
    for body in (
        protocol.put_body(session, 1, 1, b"/app/web/a", b"of a user"),
        protocol.put_body(session, 2, 1, b"/app/web-a", b"refused"),
        protocol.delete_body(session, 3, 1, b"a", b"c"),
        leases.grant_body(session, 4, 1, 600, 80),
        protocol.put_body(session, 5, 1, b"/app/web/b", b"v", lease=80),
        protocol.put_body(session, 6, 1, b"/app/web/c", b"v", lease=77),
        protocol.put_body(2, 9, 2, b"/app/web/c", b"in the session of another user"),
        transaction_body(session, 7, 1, b"", encode_list([(_RANGE, b"leased", b"", 0, 0, 0)]), b""),
    ):
        apply(mark + body)
    apply(user_tag_of(5) + protocol.put_body(0, 0, 0, b"/app/web/a", b"of a key that never was"))


def _leases(log: Log) -> list[bytes]:
    return [
        leases.tick_body(1234, log.machine.applied_index - 2),
        leases.grant_body(0, 0, 0, 5, 78),
        protocol.put_body(0, 0, 0, b"soon gone", b"v", lease=78),
        leases.keepalive_body([77, 78, 79]),
        leases.tick_body(60_000, log.machine.applied_index + 4),
        leases.tick_body(66_000, log.machine.applied_index + 5),
        leases.expire_body(66_000, [78]),
    ]


def _transactions(session: int) -> list[bytes]:
    compares = encode_list(
        [
            (codes.COMPARE_VALUE, codes.EQUAL, b"a", b"", b"2"),
            (codes.COMPARE_VERSION, codes.GREATER, b"a", b"", 1),
            (codes.COMPARE_CREATE, codes.LESS, b"a", b"b", 1000),
            (codes.COMPARE_MOD, codes.NOT_EQUAL, b"a", b"", 1000),
            (codes.COMPARE_LEASE, codes.EQUAL, b"leased", b"", 77),
        ]
    )
    nested = (codes.TXN, b"", encode_list([(_PUT, b"nested", b"n", 0, 0)]), b"")
    then = [
        (_PUT, b"c", b"of a transaction", 0, codes.PREV_KV),
        (_DELETE, b"b", b"c", 0),
        (_RANGE, b"a", b"d", 10, 0, 0),
        (
            _RANGE,
            b"a",
            b"d",
            0,
            0,
            codes.KEYS_ONLY,
            codes.SORT_MOD,
            codes.SORT_DESCENDING,
            0,
            0,
            0,
            0,
        ),
        nested,
    ]
    other = encode_list([(_PUT, b"else", b"e", 0, 0)])
    fails = encode_list([(codes.COMPARE_VERSION, codes.EQUAL, b"a", b"", 0)])
    return [
        transaction_body(session, 4, 3, compares, encode_list(then), other),
        transaction_body(0, 0, 0, fails, encode_list(then[:1]), other),
        transaction_body(
            0, 0, 0, b"", encode_list([(_PUT, b"d", b"1", 0, 0), (_PUT, b"d", b"2", 0, 0)]), b""
        ),
    ]


def _endings(session: int) -> list[bytes]:
    return [
        leases.revoke_body(session, 5, 4, 77),
        protocol.compact_body(session, 6, 5, 23),
        protocol.compact_body(0, 0, 0, 23),  # refused: it is done
        protocol.delete_body(0, 0, 0, b"a", b"c"),
        raise_revision_body(session, 7, 6, 1000),
        protocol.close_session_body(3, 1, 0),
        protocol.put_body(3, 2, 0, b"late", b"of a session that is closed"),
        b"\x90",  # what no client of this project sends
    ]
