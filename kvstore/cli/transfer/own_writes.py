"""Tells what imports have written to this cluster from what others have, so that an import undoes none of it.

Knows both sides and their comparison. An import leaves a mark: a role without rights, whose name has etcd's
cluster id, the revisions that the run has made here, and the revision of etcd that it has copied. So no
client sees an additional key.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

from kvstore.backup.misfits import lease_name
from kvstore.cli import output
from kvstore.cli.exit_codes import NotOurs
from kvstore.cli.transfer.etcd_users import IMPORT_MARK
from kvstore.cli.transfer.mirror import is_parking, shown
from kvstore.errors import PermissionDenied, UserExists, UserNotFound
from kvstore.protocol.users import ROLE
from kvstore.protocol_codes import MAX_INTEGER
from kvstore.state_machine.leases import MIN_TTL_SECONDS

if TYPE_CHECKING:
    from kvstore.cli.transfer.assent_side import AssentSide
    from kvstore.cli.transfer.comparison import Comparison
    from kvstore.cli.transfer.etcd_side import EtcdSide

_SHOWN: Final = 3  # keys or leases in a message
_MAX_MARKS: Final = 16  # the writes of older runs then pass for those of others
_OPEN: Final = MAX_INTEGER  # in place of the last revision, until the run has ended
_GIVE_UP: Final = "--replace gives that up, and also deletes all keys that etcd does not have"


class _Mark(NamedTuple):
    """The puts after revision `after` and up to `last` are an import's."""

    after: int
    last: int
    copied: int = 0  # all keys that etcd had at this revision were here; 0 if the run did not get so far


class OwnWrites:
    """Owned by one run, which made its first comparison after the revision `present` of this cluster."""

    def __init__(self, found: Comparison, etcd: EtcdSide, ours: AssentSide, present: int) -> None:
        self._found, self._etcd, self._ours, self._present = found, etcd, ours, present
        self._prefix = f"{ROLE}{IMPORT_MARK}{etcd.gateway.cluster_id:x}:"
        self._is_spared = False  # whether this run has left keys of others as they are
        self._marks: list[_Mark] = []  # those in the cluster, the oldest first
        with suppress(PermissionDenied):  # for a user who is no administrator, all writes are those of others
            names = (user.name for user in ours.client.users.list().users)
            marks = (re.fullmatch(rf"{self._prefix}([0-9]+):([0-9]+):([0-9]+)", name) for name in names)
            self._marks = sorted(_Mark(*map(int, each.groups())) for each in marks if each)

    def _endangered(self) -> Iterator[bytes]:
        """Yields the keys that others have put or deleted here, and that a copy would write."""
        for key, revision in self._found.differing_keys():
            if not any(after < revision <= last for after, last, _ in self._marks):
                yield key
        if all(mark.last != _OPEN for mark in self._marks):  # a run deletes keys to create them anew
            copied = max((mark.copied for mark in self._marks), default=0)
            yield from self._found.lost_keys(copied, self._ours.leases())

    def _changes(self) -> str:
        if not (keys := some_keys(self._endangered())):
            return ""
        if self._marks:
            return f"what was written or deleted here outside of an import, in {keys}"
        return f"this cluster's own data in {keys}"

    def _other_leases(self) -> str:
        """A lease cannot change its TTL, so a copy would revoke one that has the id of a lease of etcd."""
        here = self._ours.lease_ttls(self._ours.leases() & self._etcd.leases())
        there = self._etcd.lease_ttls(here)
        leases = sorted(each for each in there if max(there[each], MIN_TTL_SECONDS) != here[each])
        return ", ".join(map(lease_name, leases[:_SHOWN]))

    def losses(self) -> list[str]:
        """Names what a run with --replace destroys."""
        changes = self._changes()
        extra = some_keys(key for key, lease in self._found.own_keys() if not is_parking(lease))
        return [
            *([f"--replace overwrites {changes}"] if changes else []),
            *([f"--replace deletes what etcd does not have: {extra}"] if extra else []),
        ]

    def check(self) -> None:
        """Raises NotOurs if the last run would undo what others have done."""
        if changes := self._changes():
            raise NotOurs(
                f"the import would overwrite {changes}. Nothing was changed. If the move is not over yet, "
                f"make these keys equal in both stores, or delete them in etcd. {_GIVE_UP}"
            )
        if leases := self._other_leases():
            raise NotOurs(
                f"the import would revoke {leases} of this cluster, since etcd has the same id with another "
                f"TTL. Nothing was changed. Revoke the lease in one of the stores. {_GIVE_UP}"
            )

    def spare(self) -> list[str]:
        """Keeps a preparation off the keys of others, and names them. The last run decides about them."""
        warnings = []
        if changes := self._changes():
            self._is_spared = True
            self._found.leave_out(self._endangered())
            warnings.append(f"did not overwrite {changes}. The last run does so only with --replace")
        if leases := self._other_leases():
            warnings.append(f"{leases} has another TTL in etcd, so the last run needs --replace")
        return warnings

    def check_again(self) -> None:
        """Raises NotOurs if a later round would overwrite what others have put during this run."""
        ours = self._ours.written
        late = {key: at for key, at in self._found.differing_keys() if at > self._present and at not in ours}
        if late:
            self._set([_Mark(0, min(late.values()) - 1)])
            raise NotOurs(
                f"others have written here during the import, in {some_keys(late)}. The import has stopped, "
                f"and is not complete. {_GIVE_UP}"
            )

    def begin(self) -> None:
        """After an interruption, all later writes pass for those of the import."""
        self._set([*self._marks, _Mark(self._present, _OPEN)])

    def end(self, etcd_revision: int) -> None:
        last = max(self._ours.written, default=self._present)
        if self._is_spared:
            self._set([mark._replace(last=min(mark.last, last)) for mark in self._marks])
        else:
            self._set([_Mark(0, last, etcd_revision)])

    def _set(self, marks: list[_Mark]) -> None:
        """The new marks come before the old ones go, so that an interruption leaves one."""
        marks = sorted({mark for mark in marks if mark.after < mark.last})[-_MAX_MARKS:]
        users = self._ours.client.users
        for mark in {*marks} - {*self._marks}:
            with suppress(UserExists, PermissionDenied):
                users.add(self._prefix + ":".join(map(str, mark)))
        for mark in {*self._marks} - {*marks}:
            with suppress(UserNotFound, PermissionDenied):
                users.remove(self._prefix + ":".join(map(str, mark)))
        self._marks = marks


def some_keys(keys: Iterable[bytes]) -> str:
    """Names the first keys and counts the others. Returns nothing if there is none."""
    rest = iter(keys)
    names = ", ".join(map(shown, islice(rest, _SHOWN)))
    more = sum(1 for _ in rest)
    return f"{names} and {output.counted(more, 'more key')}" if more else names
