"""Users, their rights and their keys: their encoding in commands and answers, and the user tag of a body.

Knows msgpack and the numbers of the protocol. Encoders trust their caller. The end of this file checks what
clients send, for `command_decoding.py`: errors depend on the bytes alone.
"""

from collections.abc import Callable
from operator import itemgetter
from typing import Any, Final, NamedTuple

import msgpack

from kvstore.base.codes import (
    ADD_KEY,
    ADD_USER,
    ADMINISTERS,
    BAD_REQUEST,
    CHANGE_USER,
    EXCLUDE,
    GRANT,
    INCLUDE,
    INTERNAL_BYTE,
    KEY_RANGE,
    MAX_BOUND_BYTES,
    MAX_PASSWORD_BYTES,
    MAX_USER_NAME_BYTES,
    MAY,
    NO_KEYS,
    OPERATES,
    PUBLIC_KEY_BYTES,
    READS,
    REHASH_PASSWORD,
    REMOVE_KEY,
    REMOVE_USER,
    REVOKE,
    SET_LIMIT,
    SET_LOGIN,
    SET_PASSWORD,
    TAG_BYTES,
    TOO_LARGE,
    TREE,
    USER_TAG,
    USERS,
    WRITES,
)
from kvstore.protocol.frames import is_integer, range_is_inverted
from kvstore.protocol.key_paths import normal_path
from kvstore.protocol.unpacking import MalformedFrame, error_result

# The types of each action's arguments, after the name of the user.
ARGUMENTS: Final[dict[int, tuple[type, ...]]] = {
    ADD_USER: (),
    REMOVE_USER: (),
    GRANT: (int, int, bytes, bytes),  # a Right
    REVOKE: (int, int, bytes, bytes),
    INCLUDE: (bytes,),  # the name of the other user
    EXCLUDE: (bytes,),
    ADD_KEY: (bytes, bytes),  # label and public key
    REMOVE_KEY: (bytes,),  # label
    SET_PASSWORD: (bytes,),  # its salted hash; empty: the user has none
    SET_LOGIN: (int,),  # 0 or 1; without a user, so the name is empty
    SET_LIMIT: (int, int),  # the place of a field in Limits, and its value
    REHASH_PASSWORD: (bytes, bytes),  # the hash that the user must still have, and the new one
}

ROOT: Final = "root"  # etcd's name for the user, and for the role, that may do everything
ROLE: Final = "role:"  # name prefix of the users that etcd clients see as roles
BCRYPT_HASH: Final = (
    rb"\$2[abxy]\$(0[4-9]|[12][0-9]|3[01])\$[./A-Za-z0-9]{53}"  # a password as etcd stores it
)

_pack: Callable[[Any], bytes] = msgpack.Packer().pack


class Right(NamedTuple):
    """`allows` has one or more bits: READS, WRITES, OPERATES, ADMINISTERS. The first two need keys."""

    allows: int
    scope: int  # NO_KEYS, TREE or KEY_RANGE
    key: bytes  # for a tree: its path, in normal form
    range_end: bytes  # as in a read; empty for a tree


class UserKey(NamedTuple):
    """`number` is the position in the log at which the key was added, so no other key ever has it."""

    number: int
    label: str
    public_key: bytes


class User(NamedTuple):
    """`number` is the position in the log at which the user was added."""

    name: str
    number: int
    rights: tuple[Right, ...]
    includes: tuple[str, ...]  # other users whose rights this user also has
    keys: tuple[UserKey, ...]
    password: bytes  # the salted hash; empty: none

    def __repr__(self) -> str:
        """Omits the hash: anyone who knows it can impersonate the user at an etcd proxy."""
        shown = {**self._asdict(), "password": b"..." if self.password else b""}
        return f"User({', '.join(f'{name}={value!r}' for name, value in shown.items())})"


class Limits(NamedTuple):
    """What an operator allows one user; 0 is no limit. Each node meters the rates and counts the watches."""

    requests_per_second: int = 0
    bytes_per_second: int = 0
    leases: int = 0
    watches: int = 0


def user_body(
    session_id: int,
    sequence: int,
    acknowledged_below: int,
    action: int,
    name: str,
    *arguments: int | bytes,
) -> bytes:
    """Encodes a CHANGE_USER. ARGUMENTS lists the arguments of each action."""
    header = (session_id, sequence, acknowledged_below, CHANGE_USER)
    return _pack((*header, action, name.encode(), *arguments))


def users_body(name: str = "") -> bytes:
    """Reads one user, or all users if `name` is empty."""
    return _pack((USERS, name.encode()))


def may_body(right: Right) -> bytes:
    """The gateway's own read, which still needs a user tag: may the user do what this right allows?"""
    return INTERNAL_BYTE + _pack((MAY, *right))


def user_tag_of(number: int) -> bytes:
    """Returns the prefix for a body that is to be checked against the rights of this user or key."""
    return USER_TAG + number.to_bytes(8, "big")


# For bodies that are known to have a tag. They are mapped over whole batches, so they call no Python code.
user_tag_of_body: Final = itemgetter(slice(TAG_BYTES))
without_user_tag: Final = itemgetter(slice(TAG_BYTES, None))


def user_tag_and_body(body: bytes) -> tuple[bytes, bytes]:
    """Returns the user tag of a body, which may be empty, and the body without it."""
    return (body[:TAG_BYTES], body[TAG_BYTES:]) if body.startswith(USER_TAG) else (b"", body)


def split_user_tag(body: bytes) -> tuple[int, bytes]:
    """Returns the number of a tagged body and the body itself; 0 if it has no tag."""
    if body[:2] != USER_TAG:
        return 0, body
    return int.from_bytes(body[2:TAG_BYTES], "big"), body[TAG_BYTES:]


def user_item(user: User) -> tuple[Any, ...]:
    """Returns a user as an item of an answer, to be packed with other items."""
    return (
        user.name.encode(),
        user.number,
        user.rights,
        [name.encode() for name in user.includes],
        [(number, label.encode(), public_key) for number, label, public_key in user.keys],
        user.password,
    )


def decode_user(item: Any) -> User:
    """Checks a user in an answer. Raises MalformedFrame."""
    if type(item) is not list or [*map(type, item)] != [bytes, int, list, list, list, bytes]:
        raise MalformedFrame("a user has name, number, rights, other users, keys and password")
    name, number, rights, includes, keys, password = item
    are_right = all(type(each) is list and _types(each) == ARGUMENTS[GRANT] for each in rights)
    are_keys = all(type(each) is list and _types(each) == (int, bytes, bytes) for each in keys)
    if not (are_right and are_keys and is_integer(number) and set(map(type, includes)) <= {bytes}):
        raise MalformedFrame("a user has a right, a key or the name of a user that is none")
    return User(
        _text(name),
        number,
        tuple(Right(*each) for each in rights),
        tuple(map(_text, includes)),
        tuple(UserKey(number, _text(label), public_key) for number, label, public_key in keys),
        password,
    )


def _types(items: list[Any]) -> tuple[type, ...]:
    return tuple(map(type, items))


def _text(name: bytes) -> str:
    return name.decode(errors="backslashreplace")


# ---------------------------------------------------------------- what clients send

BAD_CHANGE: Final = error_result(BAD_REQUEST, "no such change of a user: wrong action or arguments")
BAD_NAME: Final = error_result(
    BAD_REQUEST,
    f"a user and a key are named by 1 to {MAX_USER_NAME_BYTES} bytes of UTF-8 without control characters",
)
BAD_KEY: Final = error_result(BAD_REQUEST, f"a public key has {PUBLIC_KEY_BYTES} bytes")
BAD_PASSWORD: Final = error_result(
    TOO_LARGE, f"the hash of a password has at most {MAX_PASSWORD_BYTES} bytes"
)
BAD_RIGHT: Final = error_result(
    BAD_REQUEST, "a right reads or writes a tree or a range of keys, or operates or administers without keys"
)
BOUND_TOO_LARGE: Final = error_result(TOO_LARGE, f"a right has keys of at most {MAX_BOUND_BYTES} bytes")

# What a right of each scope may allow.
_ALLOWED: Final = {NO_KEYS: OPERATES | ADMINISTERS, TREE: READS | WRITES, KEY_RANGE: READS | WRITES}
_MIN_TEXT: Final = 0x20  # smaller bytes are control characters
_DELETE_BYTE: Final = 0x7F


def change_error(change: list[Any]) -> bytes | None:
    """Checks [action, name, argument, …] of a CHANGE_USER. Returns the error result, or None."""
    if len(change) < 2 or type(change[0]) is not int or type(change[1]) is not bytes:
        return BAD_CHANGE
    action, name, *arguments = change
    if ARGUMENTS.get(action) != _types(arguments):
        return BAD_CHANGE
    if action == SET_LOGIN:
        return BAD_CHANGE if name or arguments[0] not in (0, 1) else None
    names = [name, *arguments[:1]] if action in (INCLUDE, EXCLUDE, ADD_KEY, REMOVE_KEY) else [name]
    if not all(map(is_user_name, names)):
        return BAD_NAME
    if action in (GRANT, REVOKE):
        return right_error(Right(*arguments))
    if action == SET_LIMIT and not (0 <= arguments[0] < len(Limits._fields) and is_integer(arguments[1])):
        return BAD_CHANGE
    if action == ADD_KEY and len(arguments[1]) != PUBLIC_KEY_BYTES:
        return BAD_KEY
    if action in (SET_PASSWORD, REHASH_PASSWORD) and max(map(len, arguments)) > MAX_PASSWORD_BYTES:
        return BAD_PASSWORD
    return None


def is_user_name(name: bytes) -> bool:
    """Tells whether a user or a key may have this name. Names appear in messages and on terminals."""
    if not 0 < len(name) <= MAX_USER_NAME_BYTES or min(name) < _MIN_TEXT or _DELETE_BYTE in name:
        return False
    try:
        name.decode()
    except UnicodeDecodeError:
        return False
    return True


def right_error(right: Right) -> bytes | None:
    """Checks a right whose fields have the right types. Returns the error result, or None."""
    allows, scope, key, range_end = right
    if scope not in _ALLOWED or allows <= 0 or allows & ~_ALLOWED[scope]:
        return BAD_RIGHT
    if scope == NO_KEYS:
        return BAD_RIGHT if key or range_end else None
    if max(len(key), len(range_end)) > MAX_BOUND_BYTES:
        return BOUND_TOO_LARGE
    if scope == TREE:
        return BAD_RIGHT if range_end or key != normal_path(key) else None
    return BAD_RIGHT if not key or range_is_inverted(key, range_end) else None


def users_error(read: list[Any]) -> bytes | None:
    """Checks a USERS, [op, name]. Returns the error result, or None."""
    if len(read) != 2 or type(read[1]) is not bytes:
        return BAD_CHANGE
    return BAD_NAME if read[1] and not is_user_name(read[1]) else None


def is_question(read: Any) -> bool:
    """Tells whether this is a MAY, [op, allows, scope, key, range_end]."""
    if type(read) is not list or _types(read) != (int, *ARGUMENTS[GRANT]):
        return False
    return bool(read[0] == MAY) and right_error(Right(*read[1:])) is None


def removed_user(number: int) -> str:
    """Returns how nodes name the owner of a lease whose user was removed. Its name may be used again."""
    return f"removed user {number}"
