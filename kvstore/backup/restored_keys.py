"""The keys of a store that is being restored, for the command that looks at them and amends some.

May know: the inside of a state machine that no node runs yet. What is put here passes no log. It becomes a
part of the snapshot, and so of the new cluster's id: members that were amended differently do not mix.
"""

from collections.abc import Iterator, Mapping

from kvstore.state_machine.state_machine import StoreMachine

_ALL_KEYS = b"\0", b"\0"


class RestoredKeys:
    """Is used before the snapshot of the machine is taken."""

    def __init__(self, machine: StoreMachine) -> None:
        self._machine = machine
        self._store = machine.store
        self.revision = machine.revision  # before any change

    def ending_with(self, suffix: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yields the keys with this end, and their values, in order."""
        keys = [key for key in self._store.keys(*_ALL_KEYS, len(self._store)) if key.endswith(suffix)]
        return ((key, value) for key, value, *_ in self._store.records_of(keys))

    def replace(self, values: Mapping[bytes, bytes]) -> None:
        """Gives existing keys other values, in one revision."""
        records = self._store.records_of(sorted(values))
        self._store.change_together([(each[0], values[each[0]], *each[2:]) for each in records], [])
        self._machine._tell_watchers()  # paths that keep their history have to see each change
