"""The rules of version 0.3: limits of users, quotas of paths, and reserves of leases and sessions.

Nodes of 0.2 would apply the same log in another way. So these rules hold only from an entry on that switches
them on, which `kvstore/gateway/rules_switch.py` proposes. Until then, results, fingerprints and snapshots
are those of 0.2. May know: decoded commands, and the parts of the state that the rules add.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import astuple
from typing import Any, Final, NamedTuple

from kvstore.protocol.unpacking import error_result
from kvstore.protocol.users import Limits
from kvstore.protocol_codes import CHANGE_USER, OLD_RULES, SET_LIMIT, SET_QUOTA, UPGRADE_NEEDED
from kvstore.store.quotas import Quota, Quotas

NOT_SWITCHED: Final = error_result(
    UPGRADE_NEEDED,
    "limits and quotas need version 0.3 on all members, and the leader has yet to confirm that",
)
HISTORY_NOT_SWITCHED: Final = error_result(
    UPGRADE_NEEDED,
    "kept paths, purges and messages need version 0.3 on all members, and the leader has yet to confirm that",
)
_QUOTA_TYPES: Final = [bytes, int, int, int, int, bytes]


class Rules(NamedTuple):
    """What the rules add to a snapshot and a fingerprint, as of one moment."""

    version: int = OLD_RULES
    limits: tuple[tuple[int, ...], ...] = ()  # the number of a user and its Limits, in ascending order
    quotas: tuple[tuple[Any, ...], ...] = ()  # the fields of a Quota, in the order of paths

    @classmethod
    def of(cls, version: int, limits: Mapping[int, Limits], quotas: Quotas) -> Rules:
        rows = tuple((number, *limits[number]) for number in sorted(limits))
        return cls(version, rows, tuple(map(astuple, quotas.in_order())))

    def loaded(self) -> tuple[dict[int, Limits], Quotas]:
        """Returns the limits and quotas of a snapshot. Raises ValueError and TypeError."""
        if not (_have_types(self.limits, [int] * 5) and _have_types(self.quotas, _QUOTA_TYPES)):
            raise ValueError("a limit or a quota has other fields")
        return {row[0]: Limits(*row[1:]) for row in self.limits}, Quotas(Quota(*row) for row in self.quotas)


def _have_types(rows: Iterable[Iterable[Any]], types: list[type]) -> bool:
    return all([*map(type, row)] == types for row in rows)


def new_bounds(command: list[Any]) -> list[int] | None:
    """Returns the bounds that a command sets, if it is one that needs the new rules. A bound of 0 is none."""
    if command[3] == SET_QUOTA:
        return command[5:]
    return command[7:] if command[3] == CHANGE_USER and command[4] == SET_LIMIT else None
