"""Takes from the users of a restored moment the rights and passwords that they have lost later.

Pure: knows users and their rights. Access is compared, and not grants, so a right that was widened, or moved
between a user and its role, stays. Of a replaced password neither version works: the old one may have leaked,
and an intruder may have set the new one.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import NamedTuple

from kvstore.base.codes import ADMINISTERS, EXCLUDE, GRANT, OPERATES, READS, REVOKE, SET_PASSWORD, WRITES
from kvstore.protocol.users import Right, User
from kvstore.state_machine.rights import Rights, with_included
from kvstore.state_machine.users import Unchanged, Users


class Later(NamedTuple):
    """The users at the end of a cluster."""

    users: Sequence[User]
    # What it began with, if it went back to before the moment. It cannot have taken away anything else.
    began_with: Sequence[User] | None = None


def take_back_access(users: Users, index: int, then: Sequence[User], ends: Iterable[Later]) -> list[str]:
    """`then` are the users of the moment, with those that were removed since. The oldest end comes first.

    Returns the users that are left without a password, although they had one then and later.
    """
    original = _by_name(then)
    wanted = {user.name: _rights(user, original) for user in then}
    is_replaced: dict[str, bool] = {}
    for end in ends:
        last, first = _by_name(end.users), original if end.began_with is None else _by_name(end.began_with)
        for user in users.frozen():
            began, ended = first.get(user.name), last.get(user.name)
            if not (began and ended and began.number == ended.number == user.number):
                continue
            if original[user.name].password and ended.password != began.password:
                users.change(index, SET_PASSWORD, user.name, [b""])
                is_replaced[user.name] = bool(ended.password)
            for name in (_names(began, first) - _names(ended, last)).intersection(user.includes):
                users.change(index, EXCLUDE, user.name, [name.encode()])
            wanted[user.name] = _left_of(wanted[user.name], _rights(began, first), _rights(ended, last))
    for user in users.frozen():
        for right in _parts(user.rights):
            if not wanted[user.name].may(right):
                users.change(index, REVOKE, user.name, list(right))
    narrowed = _by_name(users.frozen())
    for user in narrowed.values():
        has = _rights(user, narrowed)
        for right in wanted[user.name].granted:
            if not has.may(right):
                with suppress(Unchanged):  # too many rights: the user has less, and is named as changed
                    users.change(index, GRANT, user.name, list(right))
    return [name for name in is_replaced if is_replaced[name]]


def _left_of(rights: Rights, began: Rights, ended: Rights) -> Rights:
    """Of a right that was lost in part, those later rights are left that lie within it."""
    kept = [right for right in _parts(rights.granted) if ended.may(right) or not began.may(right)]
    whole = Rights("", 0, kept)
    within = [right for right in _parts(ended.granted) if rights.may(right) and not whole.may(right)]
    return Rights("", 0, kept + within)


def _parts(rights: Iterable[Right]) -> list[Right]:
    bits = READS, WRITES, OPERATES, ADMINISTERS
    return [right._replace(allows=bit) for right in rights for bit in bits if right.allows & bit]


def _by_name(users: Iterable[User]) -> dict[str, User]:
    return {user.name: user for user in users}


def _names(user: User, users: dict[str, User]) -> set[str]:
    return {each.name for each in with_included(user, users)}


def _rights(user: User, users: dict[str, User]) -> Rights:
    return Rights("", 0, (right for each in with_included(user, users) for right in each.rights))
