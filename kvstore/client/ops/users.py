"""`client.users`: who may use the cluster, with which keys, and what each user may do.

May know: calls, and users as the protocol has them. Most methods take several calls, one after the other, so
each is a generator that both clients drive.
"""

import re
from collections.abc import Iterable, Sequence
from functools import partial
from typing import Any, Final, NamedTuple, TypedDict, Unpack

from kvstore.base import codes
from kvstore.client import both
from kvstore.client.arguments import Seconds, wrong
from kvstore.client.both import AnyClient, Commands
from kvstore.client.ops.call import Call, read_call
from kvstore.client.ops.kv import Consistency, key_prefix, read_kind, to_bytes
from kvstore.client.ops.paths import bare_name, check
from kvstore.client.ops.quotas import check_bound
from kvstore.client.ops.tree import tree_path
from kvstore.client.ops.upgrades import once_upgraded
from kvstore.client.steps import Steps
from kvstore.errors import BadRequest, UserNotFound
from kvstore.protocol import MalformedFrame, is_integer
from kvstore.protocol.users import Limits as Limits
from kvstore.protocol.users import Right, User, decode_user, user_body, users_body
from kvstore.protocol.users import UserKey as UserKey

Keys = str | bytes | Iterable[str | bytes]
"""One path or prefix, or several."""


EVERYTHING: Final = Right(codes.ADMINISTERS, codes.NO_KEYS, b"", b"")
OPERATION: Final = Right(codes.OPERATES, codes.NO_KEYS, b"", b"")
_READS_AND_WRITES: Final = codes.READS | codes.WRITES
_OVERHEAD_BYTES: Final = 64
_HASH: Final = re.compile(rb"scrypt(:[0-9]+){3}(:[A-Za-z0-9+/=]+){2,}")  # cost, salt and hash


class UserChange(NamedTuple):
    """`number` is that of the user, or of the key that was added or removed. `changed` is false if the
    command changed nothing."""

    revision: int
    number: int
    changed: bool


class UserList(NamedTuple):
    """`users_revision` grows with each change of a user. `must_log_in` is for clients of etcd."""

    revision: int
    users_revision: int
    must_log_in: bool
    users: list[User]


class Rights(TypedDict, total=False):
    """What a user may do.

    A path stands for its own key and all keys below it. `write` includes reading. `operate` is for members,
    leadership, compaction and the leases of others, and `admin` for everything. `rights` has any others.
    """

    read: Keys
    write: Keys
    read_prefix: Keys
    write_prefix: Keys
    operate: bool
    admin: bool
    rights: Iterable[Right]


def rights_of(given: Rights) -> list[Right]:
    """Returns the rights as the protocol has them, each once. Raises TypeError, BadRequest and TooLarge."""
    if unknown := given.keys() - Rights.__annotations__.keys():
        raise TypeError(f"{min(unknown)!r} is no right: expected {', '.join(Rights.__annotations__)}")
    for flag, value in given.items():
        is_text = flag in ("operate", "admin") and isinstance(value, str | bytes)
        if is_text and str(value).lower() not in ("", "1", "on", "true", "y", "yes"):  # "false" would be true
            raise TypeError(wrong(flag, value, "True or False"))
    found: list[Right] = []
    for allows, paths, prefixes in (
        (codes.READS, given.get("read", ()), given.get("read_prefix", ())),
        (_READS_AND_WRITES, given.get("write", ()), given.get("write_prefix", ())),
    ):
        found += [Right(allows, codes.TREE, _tree_of(path), b"") for path in _several(paths)]
        found += [Right(allows, codes.KEY_RANGE, *key_prefix(prefix)) for prefix in _several(prefixes)]
    found += [OPERATION] if given.get("operate") else []
    found += [EVERYTHING] if given.get("admin") else []
    return list(dict.fromkeys([*found, *given.get("rights", ())]))


def _tree_of(path: str | bytes) -> bytes:
    """Refuses an empty path, which mostly comes from a variable that is not set."""
    if not to_bytes(path, "path"):
        raise BadRequest("the path of a right is empty, and nothing was changed. Write / for all paths")
    return tree_path(path)


def _bare_paths(given: Rights) -> list[bytes]:
    """Returns the paths that lack their first slash. Replaces iterators in `given`, which it uses up."""
    given["read"] = read = list(_several(given.get("read", ())))
    given["write"] = write = list(_several(given.get("write", ())))
    return [bare_name(path) for path in (*read, *write)]


def _several(keys: Keys) -> Iterable[str | bytes]:
    return (keys,) if isinstance(keys, str | bytes) else keys


class Users(Commands[AnyClient]):
    """The commands for users. All need `admin`, except a user's `show` of itself."""

    @both.coroutine
    def list(self, *, timeout_seconds: Seconds | None = None) -> UserList:
        """Returns all users, with their rights and public keys."""
        return self._carry_out(_list_steps(), timeout_seconds)

    @both.coroutine
    def show(self, name: str, *, timeout_seconds: Seconds | None = None) -> User:
        """Returns one user. Raises UserNotFound."""
        return self._carry_out(_show_steps(_name(name)), timeout_seconds)

    @both.coroutine
    def add(
        self, name: str, *, timeout_seconds: Seconds | None = None, **rights: Unpack[Rights]
    ) -> UserChange:
        """Adds a user with these rights. Raises UserExists, and changes nothing, if there is one already.

        After another error the user may have only some of the rights, and grant() gives it the others.
        """
        name = _name(name)
        bare = _bare_paths(rights)
        grants = [(codes.GRANT, name, *right) for right in rights_of(rights)]
        return self._change([(codes.ADD_USER, name), *grants], timeout_seconds, bare)

    @both.coroutine
    def remove(self, name: str, *, timeout_seconds: Seconds | None = None) -> UserChange:
        """Removes a user, and with it all its keys. Its leases and locks run out, unless they are revoked."""
        return self._change([(codes.REMOVE_USER, _name(name))], timeout_seconds)

    @both.coroutine
    def grant(
        self, name: str, *, timeout_seconds: Seconds | None = None, **rights: Unpack[Rights]
    ) -> UserChange:
        """Gives a user more rights."""
        return self._change_rights(codes.GRANT, name, rights, timeout_seconds)

    @both.coroutine
    def revoke(
        self, name: str, *, timeout_seconds: Seconds | None = None, **rights: Unpack[Rights]
    ) -> UserChange:
        """Takes rights away from a user. They are named as they were granted."""
        return self._change_rights(codes.REVOKE, name, rights, timeout_seconds)

    @both.coroutine
    def include(self, name: str, other: str, *, timeout_seconds: Seconds | None = None) -> UserChange:
        """Lets a user do what another one may do, now and later."""
        return self._change([(codes.INCLUDE, _name(name), _name(other).encode())], timeout_seconds)

    @both.coroutine
    def exclude(self, name: str, other: str, *, timeout_seconds: Seconds | None = None) -> UserChange:
        """Undoes include()."""
        return self._change([(codes.EXCLUDE, _name(name), _name(other).encode())], timeout_seconds)

    @both.coroutine
    def add_key(
        self, name: str, label: str, public_key: bytes, *, timeout_seconds: Seconds | None = None
    ) -> UserChange:
        """Lets the owner of a key connect as this user. The label tells the user's keys apart.

        The leader knows the key when this returns, and the other nodes a moment later.
        """
        if type(public_key) is not bytes or len(public_key) != codes.PUBLIC_KEY_BYTES:
            raise TypeError(wrong("public_key", public_key, f"{codes.PUBLIC_KEY_BYTES} bytes"))
        change = (codes.ADD_KEY, _name(name), _name(label, "label").encode(), public_key)
        return self._change([change], timeout_seconds)

    @both.coroutine
    def remove_key(self, name: str, label: str, *, timeout_seconds: Seconds | None = None) -> UserChange:
        """Removes the user's key with this label. Whoever is connected with it is disconnected."""
        return self._change(
            [(codes.REMOVE_KEY, _name(name), _name(label, "label").encode())], timeout_seconds
        )

    @both.coroutine
    def set_password(
        self, name: str, password_hash: str | bytes, *, timeout_seconds: Seconds | None = None
    ) -> UserChange:
        """Stores the salted hash of a password, for clients of etcd. An empty hash removes the password.

        `kvstore.etcd.passwords.hashed(password)` makes the hash. Anything else raises BadRequest.
        """
        encoded = to_bytes(password_hash, "password_hash")
        if encoded and not _HASH.fullmatch(encoded):  # it may be the password, so the error does not show it
            raise BadRequest(
                "password_hash: this is no hash, and was not stored. "
                "Pass what kvstore.etcd.passwords.hashed(password) returns"
            )
        return self._change([(codes.SET_PASSWORD, _name(name), encoded)], timeout_seconds)

    @both.coroutine
    def limit(
        self,
        name: str,
        *,
        requests_per_second: int | None = None,
        bytes_per_second: int | None = None,
        leases: int | None = None,
        watches: int | None = None,
        timeout_seconds: Seconds | None = None,
    ) -> UserChange:
        """Sets limits of a user. None keeps a limit as it is, and 0 removes it. Raises UpgradeNeeded."""
        values = enumerate((requests_per_second, bytes_per_second, leases, watches))
        given = {place: value for place, value in values if value is not None}
        if not given:
            raise TypeError(f"no limit is named: expected {', '.join(Limits._fields)}")
        for place, value in given.items():
            check_bound(Limits._fields[place], value)
        return self._carry_out(_limit_steps(_name(name), given), timeout_seconds)

    @both.coroutine
    def limits(self, name: str = "", *, timeout_seconds: Seconds | None = None) -> dict[str, Limits]:
        """Returns a dict from names to Limits: of this user or of all, as far as they have any limit."""
        return self._carry_out(_limits_steps(name and _name(name)), timeout_seconds)

    @both.coroutine
    def require_login(self, *, required: bool = True, timeout_seconds: Seconds | None = None) -> UserChange:
        """Sets whether clients of etcd must log in."""
        return self._change([(codes.SET_LOGIN, "", int(required))], timeout_seconds)

    def _change_rights(
        self, action: int, name: str, given: Rights, timeout_seconds: Seconds | None
    ) -> UserChange:
        bare = _bare_paths(given) if action == codes.GRANT else []
        name, rights = _name(name), rights_of(given)
        if not rights:
            raise TypeError(f"no right is named: expected {', '.join(Rights.__annotations__)}")
        return self._change([(action, name, *right) for right in rights], timeout_seconds, bare)

    def _change(
        self,
        changes: Iterable[tuple[Any, ...]],
        timeout_seconds: Seconds | None,
        bare_paths: Sequence[bytes] = (),
    ) -> UserChange:
        return self._carry_out(_change_steps(changes, bare_paths), timeout_seconds)


def _name(name: str, argument: str = "name") -> str:
    if not isinstance(name, str):
        raise TypeError(wrong(argument, name, "a str"))
    if not 0 < len(name.encode(errors="replace")) <= codes.MAX_USER_NAME_BYTES:
        raise BadRequest(f"{argument}: expected 1 to {codes.MAX_USER_NAME_BYTES} bytes, got {name!r}")
    return name


# ---------------------------------------------------------------- the calls


def _list_steps() -> Steps[UserList]:
    listed: UserList = yield users_call("")
    return listed


def _show_steps(name: str) -> Steps[User]:
    listed: UserList = yield users_call(name)
    for user in listed.users:
        if user.name == name:
            return user
    raise _not_found(name)


def _change_steps(changes: Iterable[tuple[Any, ...]], bare_paths: Sequence[bytes]) -> Steps[UserChange]:
    """Makes the changes one by one. The number in the result is that of the first one."""
    for bare in bare_paths:
        yield from check(bare)
    done: list[UserChange] = []
    for change in changes:
        try:
            done.append((yield _change_call(*change)))
        except UserNotFound:
            action, name, *arguments = change
            others = [arguments[0].decode()] if action == codes.INCLUDE else []
            raise _not_found(name, *others) from None
    return UserChange(done[-1].revision, done[0].number, any(each.changed for each in done))


def _limit_steps(name: str, values: dict[int, int]) -> Steps[UserChange]:
    yield from _show_steps(name)  # a mistyped name must not switch the new rules on
    done: list[UserChange] = []
    for limit in values.items():
        done.append((yield from once_upgraded(partial(_change_call, codes.SET_LIMIT, name, *limit))))
    return done[-1]._replace(changed=any(each.changed for each in done))


def _limits_steps(name: str) -> Steps[dict[str, Limits]]:
    call = users_call(name)
    call.decode = decode_limits
    found: dict[str, Limits] = yield call
    return found


def decode_limits(result: list[Any]) -> dict[str, Limits]:
    rows = result[5] if len(result) > 5 else []
    types = [str, *(int for _ in Limits._fields)]
    if type(rows) is not list or not all(
        type(row) is list and [*map(type, row[:5])] == types for row in rows
    ):
        raise MalformedFrame("the limits of a user are its name and four numbers")
    return {row[0]: Limits(*row[1:5]) for row in rows}


def _not_found(*names: str) -> UserNotFound:
    about_root = ". Whoever has root.key may do everything, and needs no user" if "root" in names else ""
    return UserNotFound(f"there is no user {' or '.join(map(repr, names))}{about_root}")


def _change_call(action: int, name: str, *arguments: int | bytes) -> Call:
    def encode(session_id: int, sequence: int, below: int, *_: bytes, flags: int) -> bytes:
        return user_body(session_id, sequence, below, action, name, *arguments)

    call = Call(
        codes.WRITE,
        _decode_change,
        _OVERHEAD_BYTES + len(user_body(0, 0, 0, action, name, *arguments)),
    )
    call.encode = encode
    return call


def rehash_call(user: User, password_hash: bytes) -> Call:
    """Replaces the hash that `user` shows. Changes nothing if the user has another one by now."""
    return _change_call(codes.REHASH_PASSWORD, user.name, user.password, password_hash)


def users_call(name: str, consistency: Consistency = "linearizable") -> Call:
    """Reads one user, or all if `name` is empty. If no user has the name, there is none in the result."""
    body = users_body(name)
    return read_call(body, _decode_users, read_kind(consistency))


def _decode_change(result: list[Any]) -> UserChange:
    if len(result) < 4 or not (is_integer(result[1]) and is_integer(result[2])):
        raise MalformedFrame("a change of a user has a revision and a number")
    return UserChange(result[1], result[2], bool(result[3]))


def _decode_users(result: list[Any]) -> UserList:
    if (
        len(result) < 5
        or not (is_integer(result[1]) and is_integer(result[2]))
        or type(result[4]) is not list
    ):
        raise MalformedFrame("users come with two revisions")
    return UserList(result[1], result[2], bool(result[3]), [decode_user(item) for item in result[4]])
