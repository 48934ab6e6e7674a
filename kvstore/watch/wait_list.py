"""Tells which waiting requests a change concerns. Knows keys and changes, but passes on no events.

A woken request reads them from the history. It is woken once, so a busy key costs no more than a quiet one.
"""

from collections.abc import Callable
from typing import Protocol

from kvstore.protocol.fields import KEY
from kvstore.store.versions import Change, change_revision, change_versions
from kvstore.watch.streams_by_key import PrefixTable


class Waiter(Protocol):
    key: bytes
    is_prefix: bool
    quiet_until: int  # once it is woken: no change concerned it from when it was added up to this revision


class WaitList:
    """Owned by the watch hub. The gateway adds the waiters, and empties `woken`."""

    def __init__(self, revision: Callable[[], int], on_breadth: Callable[[], None]) -> None:
        self.revision = revision  # up to which all changes were fed
        self._on_breadth = on_breadth
        self._groups: dict[tuple[bytes, bool], dict[Waiter, None]] = {}  # by key and is_prefix; none is empty
        self._prefixes: PrefixTable[dict[Waiter, None]] = PrefixTable()  # the groups that wait for a prefix
        self.woken: list[Waiter] = []  # no longer in a group
        self.breadth = 0  # the most groups that one key can concern; 0: nobody waits
        self.may_miss_changes = False  # the node lagged or had no leader at the last heartbeats

    def add(self, waiter: Waiter) -> None:
        group = self._groups.setdefault((waiter.key, waiter.is_prefix), {})
        if waiter.is_prefix and not group:
            self._prefixes.add(waiter.key, group)
        group[waiter] = None
        self._measure_breadth()

    def remove(self, waiter: Waiter) -> bool:
        """Returns False if the waiter was woken or removed before."""
        group = self._groups.get((waiter.key, waiter.is_prefix), {})
        if waiter not in group:
            return False
        del group[waiter]
        if not group:
            del self._groups[waiter.key, waiter.is_prefix]
            if waiter.is_prefix:
                self._prefixes.discard(waiter.key)
            self._measure_breadth()
        return True

    def feed(self, changes: list[Change]) -> None:
        for change in changes:
            keys = [version[KEY] for version in change_versions(change)]
            groups = [group for key in keys if (group := self._groups.get((key, False)))]
            for position in self._prefixes.concerned(keys):
                groups += self._prefixes.of(keys[position])
            self._wake(groups, change_revision(change) - 1)

    def wake_all(self, quiet_until: int) -> None:
        self._wake(list(self._groups.values()), quiet_until)

    def _wake(self, groups: list[dict[Waiter, None]], quiet_until: int) -> None:
        for group in groups:
            for waiter in list(group):
                self.remove(waiter)
                waiter.quiet_until = quiet_until
                self.woken.append(waiter)

    def _measure_breadth(self) -> None:
        if (breadth := self._prefixes.breadth() + bool(self._groups)) != self.breadth:
            self.breadth = breadth
            self._on_breadth()
