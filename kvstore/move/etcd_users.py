"""Makes the users and roles of an etcd equal to those of this cluster, except for passwords.

Knows users as the protocol has them, and etcd's gateway. In etcd only roles have rights, and they include no
others. So a role gets all the rights that it inherits, and a user's own rights become the role `user:NAME`.
"""

import secrets
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final, NamedTuple

from kvstore.base.codes import ADMINISTERS, KEY_RANGE, READS, TREE, WRITES
from kvstore.move.etcd_gateway import EtcdFailed, Gateway, bytes_of
from kvstore.protocol.users import Right, User

ROOT: Final = "root"  # in etcd, the role that may do everything, and the user that must have it
MARK: Final = "assent-export:"  # begins the name of the role by which an export knows its own etcd
IMPORT_MARK: Final = "assent-import:"  # begins the roles by which an import knows its own writes
_ROLE: Final = "role:"  # begins the name of a user that is a role
_OWN: Final = "user:"
_TYPES: Final = {READS: "READ", WRITES: "WRITE", READS | WRITES: "READWRITE"}

Permissions = dict[tuple[bytes, bytes], str]
"""What a role may do with each range of keys."""


class Accounts(NamedTuple):
    """Users with their roles, and roles with their permissions. The role root has no entry in `roles`."""

    users: dict[str, set[str]]
    roles: dict[str, Permissions]


def accounts_of(users: Sequence[User]) -> Accounts:
    """Returns this cluster's users as etcd has to have them."""
    by_name = {user.name: user for user in users}
    accounts = Accounts({}, {})
    for user in users:
        if user.name.startswith(_ROLE):
            if _is_plain(name := user.name.removeprefix(_ROLE)):
                accounts.roles[name] = _permissions(_rights([user.name], by_name))
            continue
        # Here, a role named root has only the rights that it was given. They become the user's own.
        held = {name for name in user.includes if name.startswith(_ROLE) and _is_plain(name[len(_ROLE) :])}
        roles = {name.removeprefix(_ROLE) for name in held}
        if own := _permissions([*user.rights, *_rights(set(user.includes) - held, by_name)]):
            name = _OWN + user.name
            while _ROLE + name in by_name:  # as in a cluster that has been to etcd and back
                name += "+"
            accounts.roles[name] = own
            roles.add(name)
        if any(right.allows & ADMINISTERS for right in _rights([user.name], by_name)):
            roles.add(ROOT)
        accounts.users[user.name] = roles
    return accounts


def _is_plain(role: str) -> bool:
    return role != ROOT and not role.startswith((MARK, IMPORT_MARK))


def _rights(names: Sequence[str] | set[str], by_name: dict[str, User]) -> list[Right]:
    """Returns the rights of these users, and all that they inherit."""
    met, waiting = set(names), list(names)
    while waiting:
        new = set(by_name[waiting.pop()].includes) - met
        met |= new
        waiting += new
    return [right for name in met for right in by_name[name].rights]


def _permissions(rights: list[Right]) -> Permissions:
    allowed: dict[tuple[bytes, bytes], int] = {}
    for right in rights:
        for span in _spans(right):
            allowed[span] = allowed.get(span, 0) | right.allows & (READS | WRITES)
    return {span: _TYPES[allows] for span, allows in allowed.items() if allows}


def _spans(right: Right) -> Iterator[tuple[bytes, bytes]]:
    if right.scope == KEY_RANGE:
        yield right.key, right.range_end
    elif right.scope == TREE:
        if right.key:
            yield right.key, b""
        yield right.key + b"/", right.key + b"0"  # which is the character after the slash


def read_accounts(etcd: Gateway) -> Accounts:
    accounts = Accounts({}, {})
    for name in etcd.ask("auth/user/list").get("users", ()):
        accounts.users[name] = set(etcd.ask("auth/user/get", name=name).get("roles", ()))
    for name in etcd.ask("auth/role/list").get("roles", ()):
        if _is_plain(name):
            has = accounts.roles[name] = {}
            for found in etcd.ask("auth/role/get", role=name).get("perm", ()):
                span, kind = (
                    (bytes_of(found, "key"), bytes_of(found, "range_end")),
                    found.get("permType", "READ"),
                )
                # etcd may list a range several times, and then allows what any of them allows.
                has[span] = kind if has.get(span, kind) == kind else "READWRITE"
    return accounts


def with_administrators(wanted: Accounts, present: Accounts, login: str) -> Accounts:
    """Returns `wanted` with etcd's own root and the user of this export, so that nobody is locked out."""
    kept = {name for name in (ROOT, login) if ROOT in present.users.get(name, ())}
    return Accounts(
        wanted.users | {name: wanted.users.get(name, set()) | {ROOT} for name in kept}, wanted.roles
    )


def endangered(wanted: Accounts, present: Accounts) -> list[str]:
    """Names the users and roles of etcd that a copy would change or delete."""
    users = [f"the user {name}" for name, roles in present.users.items() if wanted.users.get(name) != roles]
    return users + [
        f"the role {name}" for name, has in present.roles.items() if wanted.roles.get(name) != has
    ]


@contextmanager
def _naming(what: str) -> Iterator[None]:
    try:
        yield
    except EtcdFailed as error:
        raise EtcdFailed(f"cannot copy {what}: {error}") from None


def copy_accounts(etcd: Gateway, wanted: Accounts, present: Accounts) -> None:
    for name, permissions in wanted.roles.items():
        with _naming(f"the role {name!r}"):
            if name not in present.roles:
                etcd.ask("auth/role/add", name=name)
            has = present.roles.get(name, {})
            # A grant may add a second permission for a range, and leave the old one in force.
            for (key, end), _ in has.items() - permissions.items():
                etcd.ask("auth/role/revoke", role=name, key=key, range_end=end)
            for (key, end), kind in permissions.items() - has.items():
                etcd.ask("auth/role/grant", name=name, perm={"permType": kind, "key": key, "range_end": end})
    for name, roles in wanted.users.items():
        with _naming(f"the user {name!r}"):
            if name not in present.users:
                # Nobody learns this password. A user that etcd has added without one can never get one.
                etcd.ask("auth/user/add", name=name, password=secrets.token_urlsafe(32))
            for role in roles - present.users.get(name, set()):
                etcd.ask("auth/user/grant", user=name, role=role)
            for role in present.users.get(name, set()) - roles:
                etcd.ask("auth/user/revoke", name=name, role=role)
    for name in present.users.keys() - wanted.users.keys():
        etcd.ask("auth/user/delete", name=name)
    for name in present.roles.keys() - wanted.roles.keys():
        etcd.ask("auth/role/delete", role=name)
