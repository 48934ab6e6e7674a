"""Makes a store of what a file of etcd holds, or names all that has no place here.

May know: the parts of the state and their limits. The same content gives the same state, on each member.
Users and roles become what the etcd proxy would have made of them. The history stays behind, so the store is
compacted at its revision.
"""

import re
from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import filterfalse
from operator import itemgetter
from pathlib import Path
from typing import Final

import msgpack

from kvstore.backup.etcd_file import KNOWN_VERSIONS, EtcdContent, Permission
from kvstore.backup.misfits import (
    key_misfits,
    lease_count_misfits,
    lease_misfits,
    lease_name,
    quoted,
    too_many,
)
from kvstore.base.codes import (
    ADMINISTERS,
    KEY_RANGE,
    MAX_BOUND_BYTES,
    MAX_INTEGER,
    MAX_USER_BYTES,
    MAX_USER_ITEMS,
    MAX_USER_NAME_BYTES,
    MAX_USERS,
    NO_KEYS,
    READS,
    WRITES,
)
from kvstore.protocol.users import (
    BCRYPT_HASH,
    ROLE,
    ROOT,
    Right,
    User,
    is_user_name,
    user_item,
)
from kvstore.state_machine.history.history import History
from kvstore.state_machine.leases import MILLISECONDS, MIN_TTL_SECONDS, Leases
from kvstore.state_machine.sessions import Sessions
from kvstore.state_machine.state import State
from kvstore.state_machine.state_machine import StoreMachine
from kvstore.state_machine.users import MAX_RIGHTS, Users, size_of
from kvstore.store.build_from_snapshot import StoreBuilder
from kvstore.store.store import Store
from raft.storage import CorruptSnapshot

_BATCH_RECORDS: Final = 1024
_ALLOWS: Final = {0: READS, 1: WRITES, 2: READS | WRITES}  # by the type of a permission
_EVERYTHING: Final = Right(ADMINISTERS, NO_KEYS, b"", b"")


class DoesNotFit(CorruptSnapshot):
    """The file is intact. `reason` names each thing in it that is beyond Assent's limits."""

    def __str__(self) -> str:
        return (
            f"{self.file} has what Assent cannot hold: {self.reason}. "
            "Nothing was written. Change this in etcd, and take another snapshot."
        )


def machine_of(content: EtcdContent, file: Path, quota_bytes: int = 0) -> StoreMachine:
    """`quota_bytes` bounds keys and values, unless it is 0. Raises DoesNotFit."""
    accounts = _accounts(content)
    sizes = ((key, len(key) + len(value)) for key, value, _, _, version, _ in content.records if version)
    misfits = [
        *sorted(key_misfits(sizes, quota_bytes)),
        *_lease_misfits(content),
        *_user_misfits(content, accounts),
    ]
    if misfits:
        raise DoesNotFit(file, "; ".join(misfits))
    index = len(accounts) + 1  # the number of a user is a position in the log
    users, sessions = Users(), Sessions()
    users.load(msgpack.unpackb(msgpack.packb([*map(user_item, accounts)])))  # as a snapshot has them
    if accounts or content.must_log_in:
        users.revision, users.must_log_in = index, content.must_log_in
    state = State(_store(content), users, sessions, _leases(content, index), History(users, sessions), index)
    machine = StoreMachine.offline()
    machine._take_over(state)
    return machine


def warnings_of(content: EtcdContent) -> Iterator[str]:
    if not content.has_hash:
        yield (
            "this file of etcd has no hash, as the `db` of a member. Its last writes may be missing, and "
            "damaged values cannot be noticed. Prefer the file of `etcdctl snapshot save`"
        )
    if content.is_corrupt:
        yield "etcd had the alarm CORRUPT, so its members may differ: check that this is the right one's file"
    if content.storage_version not in KNOWN_VERSIONS:
        yield (
            f"the file has the storage version {content.storage_version!r} of etcd. "
            f"Whatever is new since {KNOWN_VERSIONS[-1]} is left out"
        )
    for name, permissions in sorted(content.roles.items()):
        for each in filterfalse(_gives_something, permissions):
            yield (
                f"the role {quoted(name)} loses its permission from {quoted(each.key)} to "
                f"{quoted(each.range_end)}, which gives nothing in etcd either"
            )
    if negative := [lease.id for lease in content.leases if not 0 <= lease.id <= MAX_INTEGER]:
        yield (
            f"a negative id, as {lease_name(negative[0])} has, loses its highest bit in a restore. "
            "An import refuses such a lease"
        )
    known = {0, *(lease.id for lease in content.leases)}
    for record in content.records:
        if record[5] not in known:
            yield f"the key {quoted(record[0])} stays without a lease, because etcd has lost {record[5]:x}"


# ---------------------------------------------------------------- keys and leases


def _store(content: EtcdContent) -> Store:
    # A negative id is stored without its sign, as the etcd proxy does it. A lease that etcd has lost is none.
    ids = {lease.id: lease.id & MAX_INTEGER for lease in content.leases}
    records = [
        (*each[:5], ids.get(each[5], 0)) if each[5] != ids.get(each[5], 0) else each
        for each in content.records
    ]
    records.sort(key=itemgetter(0))  # last, since each pass in this order jumps about in memory
    builder = StoreBuilder(content.revision, content.revision)
    for start in range(0, len(records), _BATCH_RECORDS):
        builder.add(records[start : start + _BATCH_RECORDS])
    return builder.finish()


def _leases(content: EtcdContent, index: int) -> Leases:
    """Each lease begins anew, or at its last checkpoint, as after a restart of etcd."""
    leases = Leases()
    for number, ttl_seconds, remaining_seconds in content.leases:
        ttl_seconds = max(ttl_seconds, MIN_TTL_SECONDS)
        end_ms = min(remaining_seconds, ttl_seconds) * MILLISECONDS
        leases.load([(number & MAX_INTEGER, ttl_seconds, end_ms, 0 if end_ms else index, 0)])
    return leases


def _lease_misfits(content: EtcdContent) -> Iterator[str]:
    yield from lease_count_misfits(len(content.leases))
    keys = Counter(map(itemgetter(5), content.records))
    taken = {0}
    for lease in sorted(content.leases):
        if lease.id & MAX_INTEGER in taken:
            name = lease_name(lease.id)
            yield f"{name} needs another id: without its highest bit, this one is 0 or that of another lease"
        taken.add(lease.id & MAX_INTEGER)
        yield from lease_misfits(lease.id, keys[lease.id], lease.ttl_seconds)


# ---------------------------------------------------------------- users and roles


def _accounts(content: EtcdContent) -> list[User]:
    """Returns the roles and then the users. The role root is the right to administer, and need not exist."""
    accounts: list[User] = []
    root = ROOT.encode()
    for name, permissions in sorted(content.roles.items()):
        rights = (_EVERYTHING,) if name == root else _rights(permissions)
        accounts.append(User(ROLE + _text(name), len(accounts) + 1, rights, (), (), b""))
    for name, (password, roles) in sorted(content.users.items()):
        rights = (_EVERYTHING,) if root in roles else ()
        includes = sorted({ROLE + _text(role) for role in roles if role != root and role in content.roles})
        # With anything but a hash, nobody could log in to etcd either.
        password = password if re.fullmatch(BCRYPT_HASH, password) else b""
        accounts.append(User(_text(name), len(accounts) + 1, rights, tuple(includes), (), password))
    return accounts


def _rights(permissions: Iterable[Permission]) -> tuple[Right, ...]:
    granted: dict[tuple[bytes, bytes], int] = {}
    for kind, key, range_end in filter(_gives_something, permissions):
        granted[key, range_end] = granted.get((key, range_end), 0) | _ALLOWS[kind]
    return tuple(Right(allows, KEY_RANGE, *place) for place, allows in sorted(granted.items()))


def _gives_something(permission: Permission) -> bool:
    """Older versions of etcd accept ranges that cover no key. Their empty key sorts behind all others."""
    kind, key, range_end = permission
    return kind in _ALLOWS and bool(key) and (range_end in (b"", b"\0") or key < range_end)


def _user_misfits(content: EtcdContent, accounts: list[User]) -> Iterator[str]:
    names = [("role", ROLE, name) for name in sorted(content.roles)]
    names += [("user", "", name) for name in sorted(content.users)]
    counts = {account.name: len(account.rights) for account in accounts}
    for (kind, prefix, name), account in zip(names, accounts, strict=True):
        who = f"the {kind} {quoted(name)}"
        if not is_user_name(prefix.encode() + name):
            most_bytes = MAX_USER_NAME_BYTES - len(prefix)
            yield f"{who} needs a name of 1 to {most_bytes} bytes of UTF-8, without control characters"
        if kind == "user" and account.name.startswith(ROLE):
            yield f"{who} needs a name that does not begin with {ROLE!r}"
        if len(account.rights) > MAX_USER_ITEMS:
            yield too_many(who, len(account.rights), "permissions", MAX_USER_ITEMS)
        if len(account.includes) > MAX_USER_ITEMS:
            yield too_many(who, len(account.includes), "roles", MAX_USER_ITEMS)
        if (inherited := sum(counts[role] for role in account.includes)) > MAX_RIGHTS:
            yield too_many(who, inherited, "permissions in its roles", MAX_RIGHTS)
        for right in account.rights:
            if (size_bytes := max(len(right.key), len(right.range_end))) > MAX_BOUND_BYTES:
                what = f"the permission of {who} for {quoted(right.key)}"
                yield too_many(what, size_bytes, "bytes in a key", MAX_BOUND_BYTES)
    if len(accounts) > MAX_USERS:
        yield too_many("the store", len(accounts), "users and roles", MAX_USERS)
    if (size_bytes := sum(map(size_of, accounts))) > MAX_USER_BYTES:
        yield too_many("the store", size_bytes, "bytes of users and roles", MAX_USER_BYTES)


def _text(name: bytes) -> str:
    return name.decode(errors="replace")
