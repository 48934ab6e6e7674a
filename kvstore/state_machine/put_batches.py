"""Runs of plain puts, applied together. A plain put is within a session, and has neither lease nor flag.

May know: the shape of a command, the store, users and sessions. The effect is the same as if the state
machine applied one put after another. A long run takes less time, because its puts are checked by column. No
body makes this raise, however broken.
"""

from bisect import bisect_right
from collections.abc import Callable, Sequence
from itertools import accumulate, chain, groupby, repeat
from operator import add, itemgetter, le
from typing import Any, Final, NamedTuple, cast

from msgpack import Packer, unpackb

from kvstore.base.codes import TAG_BYTES
from kvstore.protocol import MAX_INTEGER, MAX_KEY_BYTES, OK, PUT, UNPACK_ERRORS
from kvstore.protocol.command_checksum import command_checksum
from kvstore.protocol.fields import LEASE, VALUE
from kvstore.protocol.users import user_tag_of_body
from kvstore.state_machine.sessions import Sessions
from kvstore.state_machine.users import Users
from kvstore.store.store import Store

FEW_PUTS: Final = 10  # fewer are applied faster one by one
MAX_RUN_BYTES: Final = 65_536  # this many bytes unpack in 20 ms, whatever extensions or arrays they hold
_EIGHT_ITEMS: Final = b"\x98"  # the first byte of a put, and of no other command
_NO_LEASE_NO_FLAG: Final = b"\x00\x00"  # the end of a plain put

_pack: Callable[[Any], bytes] = Packer().pack
# The first byte of a command, by the length of the tag before it.
_first_bytes: Final[dict[int, Callable[[bytes], int]]] = {
    length: itemgetter(length) for length in (0, TAG_BYTES)
}


class Puts(NamedTuple):
    """A run of puts by column. All columns have the same length."""

    session_ids: tuple[int, ...]
    sequences: tuple[int, ...]
    acknowledged_below: tuple[int, ...]
    keys: tuple[bytes, ...]
    values: tuple[bytes, ...]
    checksums: tuple[int, ...]


def leading_puts(bodies: Sequence[bytes | None], tag_bytes: int = 0) -> list[bytes]:
    """Returns the first bodies that look like puts, up to MAX_RUN_BYTES; none if they are few.

    This takes hardly any time if the first body is not a plain put. Each put follows a tag of `tag_bytes`.
    """
    first = bodies[0]
    if len(bodies) < FEW_PUTS or first is None:
        return []
    if not (first.startswith(_EIGHT_ITEMS, tag_bytes) and first.endswith(_NO_LEASE_NO_FLAG)):
        return []
    commands = cast(list[bytes], bodies)
    try:
        beginnings = bytes(map(_first_bytes[tag_bytes], commands))
    except TypeError, IndexError:
        return []  # an entry has no command, or one that is too short
    run = commands[: len(beginnings) - len(beginnings.lstrip(_EIGHT_ITEMS))]
    if sum(map(len, run)) > MAX_RUN_BYTES:
        run = run[: bisect_right(list(accumulate(map(len, run))), MAX_RUN_BYTES)]
    return run if len(run) >= FEW_PUTS else []


def decode_puts(bodies: Sequence[bytes]) -> Puts | None:
    """Returns the puts of a run; None unless decode_write() would accept each as a plain put in a session."""
    try:
        commands = [unpackb(body, max_array_len=8) for body in bodies]  # refuses longer arrays unread
    except UNPACK_ERRORS:
        return None
    if set(map(type, commands)) != {list} or set(map(len, commands)) != {8}:
        return None
    session_ids, sequences, acknowledged_below, operations, keys, values, leases, flags = zip(*commands)
    integers = chain(session_ids, sequences, acknowledged_below, operations, leases, flags)
    if (
        set(map(type, integers)) == {int}
        and set(map(type, chain(keys, values))) == {bytes}
        and set(operations) == {PUT}
        and not any(leases)
        and not any(flags)
        and 0 < min(session_ids) <= max(session_ids) <= MAX_INTEGER
        and 0 < min(sequences) <= max(sequences) <= MAX_INTEGER
        and min(acknowledged_below) >= 0
        and all(map(le, acknowledged_below, sequences))
        and 0 < min(map(len, keys)) <= max(map(len, keys)) <= MAX_KEY_BYTES
    ):
        return Puts(
            session_ids, sequences, acknowledged_below, keys, values, (*map(command_checksum, bodies),)
        )
    return None


def are_allowed(users: Users, sessions: Sessions, bodies: Sequence[bytes], puts: Puts) -> bool:
    """Tells whether each put of a tagged run is in a session of its user, who may write the key."""
    begin = 0
    for tag, run in groupby(map(user_tag_of_body, bodies)):
        end = begin + len([*run])
        rights = users.rights_of_tag(tag)
        if rights is None:
            return False
        keys, writes = puts.keys[begin:end], rights.writes
        if not writes.covers(min(keys), max(keys) + b"\x00") and not all(map(writes.has, keys)):
            return False
        if not all(map(rights.may_use, {*map(sessions.owner_of, {*puts.session_ids[begin:end]})})):
            return False
        begin = end
    return True


def apply_puts(
    store: Store, sessions: Sessions, bodies: Sequence[bytes], puts: Puts, most_bytes: int, put_bytes: int
) -> tuple[list[bytes], int]:
    """Applies the first puts that are new. Returns their results, and how many bytes they touched.

    The put that exceeds `most_bytes` is the last. Each counts as `put_bytes`, and the length of its body, its
    result and the overwritten value.
    """
    keys, values, after = puts.keys, puts.values, store.revision + 1
    # The result of a plain put is known before the put.
    results = list(map(_pack, zip(repeat(OK), range(after, after + len(keys)), repeat(None))))
    records = [*map(store.get, keys)]
    overwritten = [0 if record is None else len(record[VALUE]) for record in records]
    sizes = map(add, map(len, bodies), map(len, results))
    touched = list(accumulate(map(add, map(add, sizes, overwritten), repeat(put_bytes))))
    count = bisect_right(touched, most_bytes) + 1
    if store.has_leased_keys:  # whether a lease ends with its key depends on its keys right after that put
        count = next((n for n, record in enumerate(records[:count], 1) if record and record[LEASE]), count)
    count = sessions.remember_all_new(
        puts.session_ids[:count],
        puts.sequences[:count],
        puts.acknowledged_below[:count],
        results[:count],
        puts.checksums[:count],
    )
    store.put_all(zip(keys[:count], values, repeat(0)))
    return results[:count], touched[count - 1] if count else 0
