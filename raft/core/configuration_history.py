"""The configurations in a log: which one is in force, and which one was committed last.

Knows indexes and configurations; nothing of terms, roles or messages. A configuration is in force as soon as
its entry is appended, committed or not. If the entry is truncated, the one before it is in force again (Raft
§6)."""

from collections.abc import Iterable
from itertools import compress

from raft.core.entries import LIMIT, Entry, EntryBatch, EntryKind, Index
from raft.core.membership import Configuration, CorruptConfiguration
lazy from raft.core.entries import Recovered

_CONFIGURATION = int(EntryKind.CONFIGURATION)
NEVER: Index = LIMIT  # no log index gets there

Logged = tuple[Index, Configuration]


def configurations_in(first_index: Index, entries: list[Entry]) -> list[Logged]:
    """The configurations among consecutive entries, with their indexes. Raises CorruptConfiguration."""
    are_those = [kind == _CONFIGURATION for _, kind, _ in entries]
    found = compress(enumerate(entries, first_index), are_those)
    return [(index, Configuration.decode(body)) for index, (_, _, body) in found]


def configurations_of(batch: EntryBatch) -> list[Logged] | None:
    """The configurations in a batch of a peer; None if one of them cannot be decoded."""
    try:
        return configurations_in(batch.first_index, batch.entries)
    except CorruptConfiguration:
        return None


def recovered_history(initial: Configuration, recovered: Recovered) -> ConfigurationHistory:
    """The history at a start: from the snapshot, if there is one, and from the log after it."""
    logged = configurations_in(recovered.first_index, recovered.entries)
    snapshot = recovered.snapshot
    if snapshot is None:
        return ConfigurationHistory(0, initial, logged, is_logged=False)
    logged = [each for each in logged if each[0] > snapshot.index]
    base = Configuration.decode(snapshot.configuration)
    return ConfigurationHistory(snapshot.index, base, logged, is_logged=True)


class ConfigurationHistory:
    """Owned by one core, which keeps it in step with its log."""

    __slots__ = ("_logged", "is_initial_only", "uncommitted_index")

    def __init__(
        self, index: Index, base: Configuration, logged: Iterable[Logged], *, is_logged: bool
    ) -> None:
        """`base` is the configuration before `logged`. It comes from the snapshot at `index` (is_logged), or
        from the start of the node."""
        self._logged: list[Logged] = [(index, base), *logged]  # by index, and never empty
        # Neither log nor snapshot has a configuration, and the next leader appends one (see Leader.begin).
        self.is_initial_only = not is_logged and len(self._logged) == 1
        # Index of the configuration in force; NEVER once it is known to be committed.
        self.uncommitted_index: Index = self.last_index if self.last_index > index else NEVER

    def note_committed(self) -> None:
        """The configuration in force is committed."""
        self.uncommitted_index = NEVER

    @property
    def last_index(self) -> Index:
        """Index of the entry with the configuration in force; 0 if it is not from the log."""
        return self._logged[-1][0]

    @property
    def base_index(self) -> Index:
        """Index of the newest snapshot, whose configuration comes first here; 0 without a snapshot."""
        return self._logged[0][0]

    @property
    def in_force(self) -> Configuration:
        return self._logged[-1][1]

    def at(self, index: Index) -> Configuration:
        """The configuration in force for a log that ends at `index`, which is not before the snapshot."""
        return self.logged_at(index)[1]

    def logged_at(self, index: Index) -> Logged:
        """The same as at(), with the index of its entry."""
        return next(logged for logged in reversed(self._logged) if logged[0] <= index)

    def after(self, index: Index) -> list[Logged]:
        return [logged for logged in self._logged if logged[0] > index]

    def append(self, index: Index, configuration: Configuration) -> None:
        assert index > self.last_index, f"configuration of {index} after that of {self.last_index}"
        self._logged.append((index, configuration))
        self.is_initial_only = False
        self.uncommitted_index = self.last_index

    def truncate_from(self, index: Index) -> bool:
        """The log now ends before `index`. Returns whether another configuration is in force."""
        if index > self.last_index:
            return False
        base = self._logged[0]
        self._logged = [base, *(logged for logged in self._logged[1:] if logged[0] < index)]
        self.is_initial_only = len(self._logged) == 1 and base[0] == 0
        self.uncommitted_index = self.last_index
        return True

    def compact(self, index: Index) -> None:
        """A snapshot now stands for the entries up to `index`, and has the configuration from there."""
        base = (index, self.at(index))
        self._logged = [base, *self.after(index)]
        self.is_initial_only = False

    def restore(self, index: Index, configuration: Configuration) -> None:
        """A snapshot up to `index` replaces the log."""
        self._logged = [(index, configuration)]
        self.is_initial_only = False
        self.uncommitted_index = self.last_index
