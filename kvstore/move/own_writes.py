"""Keeps an import from undoing what others have done in this cluster.

Knows both sides and their comparison. An import signs its puts with a message, and without --replace it
changes no record that lacks it. What others have deleted or revoked leaves no record, so the import also
leaves a mark that tells what was here: a role without rights, so that no client sees an additional key.
"""

import re
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain, islice
from typing import Final

from kvstore.base.plural import counted
from kvstore.errors import PermissionDenied, UserExists, UserNotFound
from kvstore.move import stages
from kvstore.move.errors import NotOurs
from kvstore.move.etcd_users import IMPORT_MARK
from kvstore.move.mirror import Mirror, is_parking, requests_of, shown
from kvstore.protocol.users import ROLE
from kvstore.state_machine.leases import MIN_TTL_SECONDS
lazy from kvstore.move.assent_side import AssentSide
lazy from kvstore.move.etcd_side import EtcdSide

_SHOWN: Final = 3  # keys in a message
_GIVE_UP: Final = "--replace gives that up, and also deletes all keys that etcd does not have"


class OwnWrites:
    """Owned by one run. Each method judges the newest comparison."""

    def __init__(self, mirror: Mirror, etcd: EtcdSide, ours: AssentSide) -> None:
        self._mirror, self._found, self._etcd, self._ours = mirror, mirror.found, etcd, ours
        self._outcome = "Nothing was changed"
        self._held_from = 0  # the revision of etcd from whose keys on a preparation copies none
        self._left_out_keys = ""  # some names
        self._stays_finished = False  # whether this run spares leases, which an open move would not
        marks: list[re.Match[str]] = []
        with suppress(PermissionDenied):  # only an administrator reads and leaves marks
            pattern = re.compile(
                rf"{ROLE}{IMPORT_MARK}{etcd.gateway.cluster_id:x}(?:-(\d+))?:(\d+):(\d+):(\w+)"
            )
            marks = [
                mark for user in ours.client.users.list().users if (mark := pattern.fullmatch(user.name))
            ]
        self._names = [mark[0] for mark in marks]
        # Each key that etcd has had since the revision `_copied` was here, and no import has deleted it.
        number, self._serial, self._copied, self._stage = max(
            ((int(mark[1] or 1), int(mark[2]), int(mark[3]), mark[4]) for mark in marks),
            default=(1, 0, 0, stages.PREPARED),
        )
        self._name_source(number)
        if self._is_other_etcd():
            self._serial, self._copied, self._stage = 0, 0, stages.PREPARED
            self._name_source(number + 1)

    def _name_source(self, number: int) -> None:
        """Each etcd with default settings has the same id, so they are numbered."""
        source = f"{self._etcd.gateway.cluster_id:x}" + (f"-{number}" if number > 1 else "")
        self._ours.signature = self._mirror.owner = f"import from etcd {source}"
        self._prefix = f"{ROLE}{IMPORT_MARK}{source}:"

    def _is_other_etcd(self) -> bool:
        """The etcd of the mark cannot have gone back, nor have changed a value without a new revision."""
        return self._mirror.done.source_revision < self._copied or any(
            self._ours.select(self._found.differing_since(self._copied), is_signed=True)
        )

    def kept_keys(self) -> Iterator[bytes]:
        """Yields the keys that only this cluster has, except those that an import of this etcd has parked."""
        return (key for key, lease in self._found.own_keys() if not self._mirror.is_own_parking(lease))

    def _endangered(self) -> Iterator[bytes]:
        """Yields the keys that others have put or deleted here, and that a copy would change."""
        self._found.plan()
        leased = self._found.own_leased_keys()
        parked = ((key, at) for key, lease, at in leased if self._mirror.is_own_parking(lease))
        yield from self._ours.select(chain(self._found.changing_keys(), parked), is_signed=False)
        if stages.is_finished(self._stage):  # what this etcd lacked at the time came from one with its id
            copies = self._ours.select(self._found.created_anew(self._copied), is_signed=True)
            yield from (key for key in copies if self._etcd.lacked(key, self._copied))
        side = self._ours if self._stage == stages.COPYING else self._etcd
        yield from self._found.lost_keys(self._copied, side.leases())

    def _released(self) -> Iterator[bytes]:
        """Yields the copies that an earlier last run has given a lease, and that etcd no longer has."""
        leased = ((key, at) for key, lease, at in self._found.own_leased_keys() if not is_parking(lease))
        return self._ours.select(leased, is_signed=True)

    def _changes(self) -> str:
        if not (keys := some_keys(self._endangered())):
            return ""
        if self._serial:
            return f"what was written or deleted here outside of an import from this etcd, in {keys}"
        return f"this cluster's own data, or the copy of an import before 0.7 or from another etcd, in {keys}"

    def _other_leases(self) -> str:
        """A lease cannot change its TTL, so a copy would revoke one that has the id of a lease of etcd."""
        here = self._ours.lease_ttls(self._ours.leases() & self._etcd.leases())
        there = self._etcd.lease_ttls(here)
        return stages.some_leases(each for each in there if max(there[each], MIN_TTL_SECONDS) != here[each])

    def losses(self) -> list[str]:
        """Names what a run with --replace destroys."""
        changes = self._changes()
        extra = some_keys(self.kept_keys())
        return [
            *([f"--replace overwrites {changes}"] if changes else []),
            *([f"--replace deletes what etcd does not have: {extra}"] if extra else []),
        ]

    def _leave_out_ended(self) -> None:
        """The mark lists no leases. So a lease counts as new in etcd if it has keys, and none went here."""
        ended = set(self._mirror.left_out)
        missing = stages.ended_since(self._stage, self._etcd, self._ours)
        rows = self._found.leased_keys(missing | ended)
        copies = set(self._ours.select(((key, at) for key, _, _, at in rows if at), is_signed=True))
        counts = Counter(lease for _, lease, _, _ in rows)
        ended |= missing - counts.keys()
        ended |= {lease for key, lease, created, _ in rows if created <= self._copied and key not in copies}
        keys = sorted(key for key, lease, _, _ in rows if lease in ended)
        self._found.leave_out(keys)
        self._mirror.left_out = {lease: counts[lease] for lease in ended}
        self._left_out_keys = some_keys(keys)
        self._stays_finished = bool(ended) or any(self._released())

    def left_out(self) -> list[str]:
        """Names the leases and keys that check() has taken out of the copy."""
        if not (leases := self._mirror.left_out):
            return []
        keys = f", with {self._left_out_keys}" if self._left_out_keys else ""
        return [
            f"left out {counted(len(leases), 'lease')} that may have ended here since the move was "
            f"finished: {stages.some_leases(leases)}{keys}"
        ]

    def check(self) -> None:
        """Raises NotOurs if the next round of a last run would undo what others have done.

        After a finished move, the round leaves out the leases that have ended in one of the stores.
        """
        if stages.is_finished(self._stage):
            self._leave_out_ended()
        if changes := self._changes():
            raise NotOurs(
                f"the import would overwrite {changes}. {self._outcome}. If the move is not over yet, delete "
                f"these keys in etcd, and put the values that you want here. {_GIVE_UP}"
            )
        if self._stage == stages.PREPARED and (keys := some_keys(self._released())):
            raise NotOurs(
                f"an earlier import has brought {keys} with a lease, which a client may hold here, though "
                f"etcd no longer has such a key. {self._outcome}. If nobody does, delete it here. {_GIVE_UP}"
            )
        if leases := self._other_leases():
            raise NotOurs(
                f"the import would revoke {leases} of this cluster, since etcd has the same id with another "
                f"TTL. {self._outcome}. Revoke the lease in one of the stores. {_GIVE_UP}"
            )

    def spare(self) -> list[str]:
        """Keeps a preparation off the keys of others, and names them. The last run decides about them."""
        warnings = []
        if changes := self._changes():
            # The mark must not claim a key that never came, and younger keys can only be created behind it.
            self._held_from = self._found.hold_back(self._endangered(), self._copied)
            warnings.append(f"did not overwrite {changes}. The last run does so only with --replace")
        if self._held_from:
            warnings.append(
                "keys are created in their order, so the younger ones wait, too. To keep the last run short, "
                "delete what collides in one of the stores, and prepare again"
            )
        if leases := self._other_leases():
            warnings.append(f"{leases} has another TTL in etcd, so the last run needs --replace")
        return warnings

    def begin(self, *, prepare: bool) -> None:
        """Precedes each round, so that the mark is true wherever that is interrupted."""
        self._outcome = "The import has stopped, and is not complete"
        stays = prepare or self._stays_finished
        stage = self._stage if stays else stages.of_last_run(self._stage, self._etcd, self._ours)
        self._set(self._found.staying(self._copied), stage)

    def delete_released(self) -> list[bytes]:
        """Follows check() and begin(). A lock that has ended in etcd must not block anybody here."""
        keys = [] if self._stays_finished else list(self._released())
        for batch in requests_of(keys, len):
            self._ours.delete(batch)
        self._found.leave_out(keys)
        return keys

    def end(self, etcd_revision: int, *, is_finished: bool) -> None:
        copied = min(etcd_revision, self._held_from - 1) if self._held_from else etcd_revision
        stage = stages.finished(self._ours) if is_finished else self._stage
        self._set(copied, stages.LEASES_ENDED if self._mirror.left_out else stage)

    def _set(self, copied: int, stage: str) -> None:
        """The new mark comes before the old ones go, so that an interruption leaves one."""
        if self._serial and (copied, stage) == (self._copied, self._stage):
            return
        self._serial, self._copied, self._stage = self._serial + 1, copied, stage
        users, new = self._ours.client.users, f"{self._prefix}{self._serial}:{copied}:{stage}"
        with suppress(UserExists, PermissionDenied):
            users.add(new)
        for name in self._names:
            with suppress(UserNotFound, PermissionDenied):
                users.remove(name)
        self._names = [new]


def some_keys(keys: Iterable[bytes]) -> str:
    """Names the first keys and counts the others. Returns nothing if there is none."""
    rest = iter(keys)
    names = ", ".join(map(shown, islice(rest, _SHOWN)))
    more = sum(1 for _ in rest)
    return f"{names} and {counted(more, 'more key')}" if more else names
