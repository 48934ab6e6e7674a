"""The users of a cluster: their rights, keys and passwords, as the log has made them.

May know: users and their rights, and positions in the log; nothing of the store, of sessions or of time. The
table is replicated state. Any part of a node may ask it what a user may do.
"""

import hashlib
from collections.abc import Callable, Iterable, Iterator, Set
from itertools import islice
from typing import Any, Final

import msgpack

from kvstore.base.codes import (
    ADD_KEY,
    ADD_USER,
    EXCLUDE,
    GRANT,
    INCLUDE,
    MAX_USER_BYTES,
    MAX_USER_ITEMS,
    MAX_USERS,
    REHASH_PASSWORD,
    REMOVE_KEY,
    REMOVE_USER,
    REVOKE,
    SET_LIMIT,
    SET_LOGIN,
    SET_PASSWORD,
    TOO_MANY_USERS,
    USER_EXISTS,
    USER_NOT_FOUND,
)
from kvstore.protocol.limits import NO_USER
from kvstore.protocol.unpacking import error_result
from kvstore.protocol.users import (
    Limits,
    Right,
    User,
    UserKey,
    decode_user,
    removed_user,
    split_user_tag,
    user_item,
    user_tag_of,
)
from kvstore.state_machine.rights import KeySet, Rights, span_of

NOT_FOUND: Final = error_result(USER_NOT_FOUND, "there is no such user")
EXISTS: Final = error_result(USER_EXISTS, "there is a user with this name")
LABEL_EXISTS: Final = error_result(USER_EXISTS, "the user has another key with this label")
KEY_EXISTS: Final = error_result(USER_EXISTS, "a user has this public key")
TOO_MANY: Final = error_result(TOO_MANY_USERS, f"there are {MAX_USERS} users, and cannot be more")
TOO_MANY_ITEMS: Final = error_result(
    TOO_MANY_USERS, f"a user has at most {MAX_USER_ITEMS} rights, keys, and users whose rights it has"
)
TOO_MANY_BYTES: Final = error_result(
    TOO_MANY_USERS, f"all users together have at most {MAX_USER_BYTES >> 20} MiB of names, rights and keys"
)

ITEM_BYTES: Final = 32  # overhead counted for each user, right or key
MAX_KNOWN: Final = 1 << 17  # the most users and rights that are cached
MAX_RIGHTS: Final = 8192  # of one user, inherited ones included: merging them takes a few milliseconds
_MASK_64: Final = (1 << 64) - 1
_NO_KEYS: Final = KeySet([])

_pack: Callable[[Any], bytes] = msgpack.Packer().pack


class Unchanged(Exception):
    """The change is refused, and changes nothing. `result` says why."""

    def __init__(self, result: bytes) -> None:
        super().__init__(result)
        self.result = result


class Users:
    """Owned by one state machine."""

    def __init__(self) -> None:
        self.revision = 0  # position in the log of the last change; 0: there never were users
        self.must_log_in = False  # whether etcd clients must log in
        self.limits: dict[int, Limits] = {}  # by the number of the user: exactly those that have a limit
        self._users: dict[str, User] = {}  # by name, in the order in which they were added
        self._names: dict[int, str] = {}  # by number, of users and of their keys
        self._public_keys: dict[bytes, int] = {}  # exactly the keys of _users, with their numbers
        self._size_bytes = 0  # sum of size_of over _users
        self._checksum = 0  # sum of _sum_of over _users
        # Cached answers of rights_of_tag(), by tag. A caller may look here first, to skip the call.
        self.known: dict[bytes, Rights] = {}
        self._known_count = 0  # of `known`, with all their rights

    def __len__(self) -> int:
        return len(self._users)

    def __contains__(self, number: int) -> bool:
        """Tells whether a user or a key has this number."""
        return number in self._names

    # -- questions -------------------------------------------------------------------------------------

    def rights_of(self, number: int) -> Rights | None:
        """Returns what a user may do. `number` names the user or one of its keys; None: no such user."""
        return self.rights_of_tag(user_tag_of(number))

    def rights_of_tag(self, tag: bytes) -> Rights | None:
        """Does rights_of() for the number in the tag of a body.

        Gateways tag bodies with the number of a key. So only root can have sent the number of a user.
        """
        rights = self.known.get(tag)
        if rights is None:
            number = split_user_tag(tag)[0]
            if number in self._names:
                if self._known_count >= MAX_KNOWN:
                    self.known.clear()
                    self._known_count = 0
                user = self._users[self._names[number]]
                rights = self.known[tag] = Rights(
                    user.name,
                    user.number,
                    islice(self._all_rights(user), MAX_RIGHTS),
                    is_by_root=number == user.number,
                )
                self._known_count += 1 + len(rights.granted)
        return rights

    def may(self, number: int, right: Right) -> bool:
        """Tells whether a user may do all that this right allows. Number 0 may do everything."""
        rights = self.rights_of(number)
        return number == 0 or (rights is not None and rights.may(right))

    def may_read(self, number: int, key: bytes, range_end: bytes = b"") -> bool:
        """Tells whether a user may read a range of keys. Number 0 may do everything."""
        rights = self.rights_of(number)
        return number == 0 or (rights is not None and rights.reads.covers(*span_of(key, range_end)))

    def readable_by(self, number: int) -> KeySet:
        """Returns the keys that a user may read; none if there is no such user."""
        rights = self.rights_of(number)
        return _NO_KEYS if rights is None else rights.reads

    def name_of(self, owner: int) -> str:
        """Returns the name to show for the owner of a lease or session."""
        return self._names.get(owner, removed_user(owner)) if owner else NO_USER

    def names_of(self, number: int) -> tuple[str, str]:
        """Returns the name of a user that exists, and the label if `number` is that of one of its keys."""
        user = self._users[self._names[number]]
        return user.name, next((key.label for key in user.keys if key.number == number), "")

    def public_keys(self) -> dict[bytes, int]:
        """Returns the public keys of all users, with their numbers. It is a copy."""
        return dict(self._public_keys)

    def named(self, name: str) -> list[User]:
        """Returns the user with this name, if there is one; with an empty `name`, all users by name."""
        if name:
            return [self._users[name]] if name in self._users else []
        return [self._users[each] for each in sorted(self._users)]

    def _all_rights(self, user: User) -> Iterator[Right]:
        """Yields the rights of a user, and those that it inherits from others, directly or indirectly.

        A user with more than MAX_RIGHTS has only the first ones.
        """
        met = {user.name}
        waiting = [user.name]
        while waiting:
            some = self._users[waiting.pop()]
            yield from some.rights
            new = [name for name in some.includes if name not in met]
            met.update(new)
            waiting += reversed(new)

    # -- what commands do ------------------------------------------------------------------------------

    def change(self, index: int, action: int, name: str, arguments: list[Any]) -> tuple[int, bool]:
        """Carries out a CHANGE_USER at this position in the log. Its arguments were checked.

        Returns the number of the user, or of the key that was added or removed, and whether there was
        anything to change. Raises Unchanged.
        """
        if action == SET_LOGIN:
            is_new = self.must_log_in != bool(arguments[0])
            self.must_log_in = bool(arguments[0])
            return 0, self._note(index, is_new)
        if action == ADD_USER:
            if name in self._users:
                raise Unchanged(EXISTS)
            self._replace(None, User(name, index, (), (), (), b""))
            return index, self._note(index, True)
        user = self._users.get(name)
        if user is None:
            raise Unchanged(NOT_FOUND)
        if action == SET_LIMIT:
            return user.number, self._note(index, self._limit(user.number, *arguments))
        successors = self._successors(name)
        if action == REMOVE_USER:
            self._remove(user)
            return user.number, self._note(index, True, successors)
        if action == ADD_KEY:
            arguments = [*arguments, index]
        changed = _ACTIONS[action](self, user, *arguments)
        if changed != user:
            self._replace(user, changed)
        number = user.number
        if action in (ADD_KEY, REMOVE_KEY):
            label = arguments[0].decode()
            number = next((key.number for key in (*user.keys, *changed.keys) if key.label == label), 0)
        return number, self._note(index, changed != user, successors)

    def _note(self, index: int, is_new: bool, names: Set[str] = frozenset()) -> bool:
        """Notes a change, which may have changed what the users with these names may do."""
        if is_new:
            self.revision = index
            for tag in [tag for tag, rights in self.known.items() if rights.name in names]:
                self._known_count -= 1 + len(self.known.pop(tag).granted)
        return is_new

    def _successors(self, name: str) -> set[str]:
        """Returns the names of a user and of all users that inherit its rights, directly or indirectly."""
        successors, new = {name}, {name}
        while new:
            new = {
                user.name for user in self._users.values() if not new.isdisjoint(user.includes)
            } - successors
            successors |= new
        return successors

    def _grant(self, user: User, allows: int, *scope: Any) -> User:
        granted = _granted_to(user)
        granted[scope] = granted.get(scope, 0) | allows
        return _with_rights(user, granted)

    def _revoke(self, user: User, allows: int, *scope: Any) -> User:
        granted = _granted_to(user)
        granted[scope] = granted.get(scope, 0) & ~allows
        return _with_rights(user, granted)

    def _include(self, user: User, other: bytes) -> User:
        if other.decode() not in self._users:
            raise Unchanged(NOT_FOUND)
        return user._replace(includes=tuple(sorted({*user.includes, other.decode()})))

    def _exclude(self, user: User, other: bytes) -> User:
        return user._replace(includes=tuple(name for name in user.includes if name != other.decode()))

    def _add_key(self, user: User, label: bytes, public_key: bytes, index: int) -> User:
        known = next((key for key in user.keys if key.label == label.decode()), None)
        if known is not None:
            if known.public_key != public_key:
                raise Unchanged(LABEL_EXISTS)
            return user
        if public_key in self._public_keys:
            raise Unchanged(KEY_EXISTS)
        return user._replace(keys=(*user.keys, UserKey(index, label.decode(), public_key)))

    def _remove_key(self, user: User, label: bytes) -> User:
        return user._replace(keys=tuple(key for key in user.keys if key.label != label.decode()))

    def _set_password(self, user: User, password: bytes) -> User:
        return user._replace(password=password)

    def _rehash_password(self, user: User, old: bytes, new: bytes) -> User:
        """A password that was changed or removed meanwhile must not come back."""
        return user._replace(password=new) if user.password == old else user

    def _limit(self, number: int, position: int, value: int) -> bool:
        """Sets one limit of a user. Returns whether that is a change."""
        before = self.limits.pop(number, Limits())
        after = before._replace(**{Limits._fields[position]: value})
        if any(after):
            self.limits[number] = after
        return after != before

    def _remove(self, user: User) -> None:
        self.limits.pop(user.number, None)
        self._replace(user, None)
        for other in [other for other in self._users.values() if user.name in other.includes]:
            self._replace(other, self._exclude(other, user.name.encode()))

    def _replace(self, old: User | None, new: User | None) -> None:
        """Puts `new` in the place of `old`; None: there is none. Raises Unchanged if there is no room."""
        size_bytes = self._size_bytes - size_of(old) + size_of(new)
        if new is not None and size_bytes > self._size_bytes:
            if old is None and len(self._users) >= MAX_USERS:
                raise Unchanged(TOO_MANY)
            if max(len(new.rights), len(new.includes), len(new.keys)) > MAX_USER_ITEMS:
                raise Unchanged(TOO_MANY_ITEMS)
            if size_bytes > MAX_USER_BYTES:
                raise Unchanged(TOO_MANY_BYTES)
        self._size_bytes = size_bytes
        self._checksum += _sum_of(new) - _sum_of(old)
        if old is not None:
            for number in _numbers_of(old):
                del self._names[number]
            for key in old.keys:
                del self._public_keys[key.public_key]
        if new is not None:
            self._users[new.name] = new
            self._names.update(dict.fromkeys(_numbers_of(new), new.name))
            self._public_keys.update((key.public_key, key.number) for key in new.keys)
        elif old is not None:
            del self._users[old.name]

    # -- as a whole ------------------------------------------------------------------------------------

    def frozen(self) -> list[User]:
        """Returns all users as of this call, in the order in which they were added."""
        return list(self._users.values())

    def load(self, items: Iterable[tuple[Any, ...]]) -> None:
        """Adds users of a snapshot, each in the form of user_item(). Raises ValueError for an invalid one."""
        for item in items:
            user = decode_user(_with_lists(item))
            if user.name in self._users or not self._names.keys().isdisjoint(_numbers_of(user)):
                raise ValueError(f"user {user.name!r} is there twice")
            if not self._public_keys.keys().isdisjoint(key.public_key for key in user.keys):
                raise ValueError(f"user {user.name!r} has the key of another one")
            try:
                self._replace(None, user)
            except Unchanged as unchanged:
                raise ValueError(f"user {user.name!r} is one too many") from unchanged

    def check(self) -> None:
        """Raises ValueError if a user has the rights of one that does not exist."""
        for user in self._users.values():
            if not self._users.keys() >= set(user.includes):
                raise ValueError(f"user {user.name!r} has the rights of a user that does not exist")

    @property
    def fingerprint(self) -> int:
        """64 bits that depend on all users, and on when they were changed last."""
        state = _pack((self.revision, self.must_log_in, len(self._users), self._checksum & _MASK_64))
        return int.from_bytes(hashlib.blake2b(state, digest_size=8).digest(), "big")

    def digest(self) -> bytes:
        """Returns a hash of everything that replicas must agree on."""
        state = (self.revision, self.must_log_in, [user_item(user) for user in self.frozen()])
        return hashlib.sha256(_pack(state)).digest()


# Not an attribute of Users: bound methods would form a cycle, and a replaced table would stay in memory.
_ACTIONS: Final[dict[int, Callable[..., User]]] = {
    GRANT: Users._grant,
    REVOKE: Users._revoke,
    INCLUDE: Users._include,
    EXCLUDE: Users._exclude,
    ADD_KEY: Users._add_key,
    REMOVE_KEY: Users._remove_key,
    SET_PASSWORD: Users._set_password,
    REHASH_PASSWORD: Users._rehash_password,
}


def _with_lists(item: Any) -> Any:
    """Snapshots are unpacked with tuples, and answers with lists."""
    return [*map(_with_lists, item)] if type(item) is tuple else item


def _granted_to(user: User) -> dict[tuple[Any, ...], int]:
    return {(right.scope, right.key, right.range_end): right.allows for right in user.rights}


def _with_rights(user: User, granted: dict[tuple[Any, ...], int]) -> User:
    """Returns the user with these rights: by scope, key and range_end, what is allowed there."""
    rights = tuple(Right(allows, *scope) for scope, allows in sorted(granted.items()) if allows)
    return user._replace(rights=rights)


def _numbers_of(user: User) -> list[int]:
    return [user.number, *(key.number for key in user.keys)]


def size_of(user: User | None) -> int:
    if user is None:
        return 0
    texts = [user.name.encode(), user.password, *(name.encode() for name in user.includes)]
    texts += [part for right in user.rights for part in (right.key, right.range_end)]
    texts += [part for key in user.keys for part in (key.label.encode(), key.public_key)]
    return ITEM_BYTES * (1 + len(user.includes) + len(user.rights) + len(user.keys)) + sum(map(len, texts))


def _sum_of(user: User | None) -> int:
    """What a user adds to the checksum."""
    if user is None:
        return 0
    return int.from_bytes(hashlib.blake2b(_pack(user_item(user)), digest_size=8).digest(), "big")
