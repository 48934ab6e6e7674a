"""Users that come, change and go, and what they ask: kinds of the table in model_operations.py."""

from random import Random
from typing import Final

from kvstore import protocol
from kvstore.base import codes
from tests.unit.kvstore.state_machine.model_operations import KINDS, Pair, kind

USER_NAMES: Final = ("web", "role", "operators")
# What a user asks for. The others only look at the state, or are a leader's.
ASKED: Final = (
    *("put", "put_with_previous", "put_with_lease", "delete", "delete_range", "transaction", "compact"),
    *("transaction_that_is_read", "get", "range_of_records", "count", "open_session", "close_session"),
    *("lease_grant", "lease_revoke", "lease_keepalive", "lease_time_to_live", "lease_list", "change_user"),
    "retry",
)


@kind
def change_user(pair: Pair, chance: Random) -> None:
    """Mostly something that can be done. Few may do everything, because the others are more telling."""
    name = chance.choice(USER_NAMES).encode()
    draw = chance.random()
    if draw < 0.25:
        pair.write(chance, codes.CHANGE_USER, codes.ADD_USER, name)
    elif draw < 0.3:
        pair.write(chance, codes.CHANGE_USER, codes.REMOVE_USER, name)
    elif draw < 0.75:
        _grant_or_revoke(pair, chance, name)
    elif draw < 0.9:
        action = chance.choice([codes.INCLUDE, codes.INCLUDE, codes.EXCLUDE])
        pair.write(chance, codes.CHANGE_USER, action, name, chance.choice(USER_NAMES).encode())
    elif draw < 0.97:
        label, public_key = chance.choice([b"1", b"2"]), chance.choice(b"abc").to_bytes(1, "big") * 32
        pair.write(chance, codes.CHANGE_USER, codes.ADD_KEY, name, label, public_key)
    else:
        pair.write(chance, codes.CHANGE_USER, codes.REMOVE_KEY, name, chance.choice([b"1", b"2"]))


def _grant_or_revoke(pair: Pair, chance: Random, name: bytes) -> None:
    action = chance.choice([codes.GRANT, codes.GRANT, codes.GRANT, codes.REVOKE])
    key, range_end = pair.some_range(chance)
    if chance.random() < 0.1:
        right = [
            chance.choice([codes.OPERATES, codes.ADMINISTERS]),
            codes.NO_KEYS,
            b"",
            b"",
        ]
    elif chance.random() < 0.5 or protocol.range_is_inverted(key, range_end):
        right = [chance.randint(1, 3), codes.TREE, chance.choice([b"", b"/a", b"/b", b"/a/b"]), b""]
    else:
        right = [chance.randint(1, 3), codes.KEY_RANGE, key, range_end]
    pair.write(chance, codes.CHANGE_USER, action, name, *right)


@kind
def as_a_user(pair: Pair, chance: Random) -> None:
    """Something of the table, by the rights of a user: of one that there is, or now and then of nobody."""
    pair.number = chance.choice([*pair.model.users.numbers() * 3, 1 << 40])
    try:
        KINDS[chance.choice(ASKED)](pair, chance)
    finally:
        pair.number = 0
