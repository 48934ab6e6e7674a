"""Reads the whole state for a snapshot or a fingerprint, in this process or in a forked child."""

import logging
from collections.abc import Callable, Iterator
from itertools import chain
from typing import Final

from raft.core.errors import Unstorable
from raft.guard.child import ChildFailed, Forks
from raft.guard.machine import Guarded

log = logging.getLogger("assent.guard")

FORK_STEPS: Final = 32  # a state of fewer scan steps is read about as quickly as a process is forked
LONG_PAUSE_SECONDS: Final = 0.5
_FINGERPRINT_BYTES: Final = 8


class Reading:
    """Reads a large state in a child if `may_fork` is set, and any other state in this process.

    Owned by one applier. After a child has failed, the next read happens in this process.
    """

    def __init__(self, machine: Guarded, now: Callable[[], float], *, may_fork: bool) -> None:
        self._machine = machine
        self._may_fork = may_fork
        self._has_failed = False
        self.forks = Forks(now)

    def snapshot(self) -> tuple[Iterator[bytes], bool]:
        """Returns the snapshot's slices, and whether a forked child produces them from a copy of the state.

        Iterating over the slices can raise Unstorable or ChildFailed.
        """
        slices = self._machine.snapshot()
        head = next(slices)  # computed here, since the caller needs the first slice at once
        rest, is_copy = self._run(slices)
        return chain([head], rest), is_copy

    def scan(self, places: frozenset[str]) -> tuple[Iterator[int | None], bool]:
        """Returns the steps that compute a fingerprint, and whether a forked child runs them."""
        steps = self._machine.scan(places)
        pieces, is_copy = self._run(b"" if it is None else it.to_bytes(_FINGERPRINT_BYTES) for it in steps)
        return (int.from_bytes(piece) if piece else None for piece in pieces), is_copy

    def _run(self, pieces: Iterator[bytes]) -> tuple[Iterator[bytes], bool]:
        has_failed, self._has_failed = self._has_failed, False
        if self._may_fork and not has_failed and self._is_large():
            try:
                return self._watched(self.forks.run(pieces)), True
            except ChildFailed as error:
                self._complain(error)
        return self._watched(pieces), False

    def _is_large(self) -> bool:
        """Whether the state is large enough for a fork.

        A state that was small may have grown since the last read, so its first steps are counted again.
        """
        if self._machine.steps < FORK_STEPS:
            try:
                for _ in zip(range(FORK_STEPS + 1), self._machine.scan()):
                    pass
            except Unstorable, MemoryError:
                return False
        return self._machine.steps >= FORK_STEPS

    def _watched(self, pieces: Iterator[bytes]) -> Iterator[bytes]:
        try:
            yield from pieces
        except MemoryError:
            raise Unstorable("the memory does not suffice to read the state") from None
        except ChildFailed as error:
            self._has_failed = True
            self._complain(error)
            raise

    def _complain(self, error: ChildFailed) -> None:
        remedy = "nothing is lost. Calls wait while the state is read once without a child"
        log.warning("event=child_failed reason=%r remedy=%r", str(error), remedy)

    def note_pause(self, seconds: float) -> None:
        """Suggests forks in a warning if reading the state blocked calls for a long time (`seconds`)."""
        if seconds >= LONG_PAUSE_SECONDS and not self._may_fork:
            remedy = "pass settings=ReplicaSettings(forks=True), and a child process reads the state"
            log.warning("event=long_pause seconds=%.1f remedy=%r", seconds, remedy)
