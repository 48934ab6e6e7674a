"""Holds all that a restored snapshot replaces, and computes its fingerprint."""

import hashlib
from dataclasses import dataclass
from typing import Any

import msgpack

from kvstore.base.codes import FIRST_CLUSTER_VERSION
from kvstore.state_machine.cluster_version import Rules
from kvstore.state_machine.history.additions import additions, compared_additions
from kvstore.state_machine.history.history import History
from kvstore.state_machine.leases import Leases
from kvstore.state_machine.numbering import NEVER_RESTORED, Numbering
from kvstore.state_machine.sessions import Sessions
from kvstore.state_machine.users import Users
from kvstore.store.store import Store


@dataclass(slots=True, eq=False)
class State:
    """The replicated state. A machine and its helpers share one, and keep no part of it for themselves."""

    store: Store
    users: Users
    sessions: Sessions
    leases: Leases
    history: History
    applied_index: int = 0  # every entry up to here was applied, once
    numbering: Numbering = NEVER_RESTORED
    cluster_version: int = FIRST_CLUSTER_VERSION

    def take_over(self, other: State) -> None:
        """Replaces every part in place, so that nobody goes on serving the old one."""
        self.store, self.users, self.sessions = other.store, other.users, other.sessions
        self.leases, self.history = other.leases, other.history
        self.applied_index, self.numbering = other.applied_index, other.numbering
        self.follow_version(other.cluster_version)

    def follow_version(self, version: int) -> None:
        self.cluster_version = version
        self.sessions.has_reserve = version >= 3
        self.store.quotas.exempts_keys = version >= 4
        self.store.quotas.has_ceilings = version >= 7
        self.sessions.keeps_checksums = version >= 5

    def rules(self) -> Rules:
        return Rules.of(self.cluster_version, self.users.limits, self.store.quotas)

    def fingerprint(self) -> int:
        """Returns 64 bits that are equal on replicas that have applied the same entries.

        They depend on the present state only: neither on older versions, nor on each remembered result.
        Leases, users and a restore count only if there ever were any. Programs that do not know them had the
        same fingerprints. Cluster version 5 adds nothing to them, nor to the end of a snapshot.
        """
        common = self.common_fingerprint()
        if self.cluster_version < 4:
            return common
        return _hash([common, 4, compared_additions(self.history)])

    def ending(self) -> tuple[Any, ...]:
        """Returns what the last item of a snapshot holds."""
        is_old = self.cluster_version < 4
        return () if is_old else (4, self.fingerprint(), additions(self.history))

    def common_fingerprint(self) -> int:
        """Returns the fingerprint of the parts that release 0.3 knows."""
        parts: list[object] = []
        if self.numbering != NEVER_RESTORED:
            parts += self.numbering
        if self.cluster_version >= 3:
            parts.append(self.rules())
        parts += self.history.checksums()
        store = self.store.fingerprint
        return fingerprint_of(self.applied_index, store, self.sessions, self.leases, self.users, *parts)


def fingerprint_of(
    index: int, store: int, sessions: Sessions, leases: Leases, users: Users, *newer: object
) -> int:
    """`store` is the store's own fingerprint, and `newer` are the parts that release 0.2 does not know."""
    parts: list[object] = [index, store, sessions.fingerprint]
    if leases.were_used or users.revision:
        parts.append(leases.fingerprint)
    if users.revision:
        parts.append(users.fingerprint)
    return _hash([*parts, *newer])


def _hash(parts: list[object]) -> int:
    return int.from_bytes(hashlib.blake2b(msgpack.packb(parts), digest_size=8).digest(), "big")
