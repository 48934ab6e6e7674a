"""What the guard needs of a state machine. Data only."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Iterator
from typing import Final

from raft.state_machine import Scanned

# A mark is the checksum of one entry's decision: a bool, an int, or the type of an exception. It is stored.
MARK_BYTES: Final = 4
NOTHING: Final = bytes(MARK_BYTES)  # the entry has no command, or the command returned another type
SHORTAGE: Final = b"\xff" * MARK_BYTES  # memory or stack ran out, which may not happen at another replica


def mark_of(checksum: int) -> bytes:
    """Returns the mark of a decision."""
    return (checksum % 0xFFFF_FFFE + 1).to_bytes(MARK_BYTES)


class Guarded(Scanned):
    """A state machine that marks each outcome, and whose releases can be compared."""

    places: frozenset[str]  # the names of the attributes and fields that this release knows
    all_current: bool  # set by the guard: no member has a release of Assent before 0.7
    marks: list[bytes]  # of the last apply_some(), which ends after a SHORTAGE

    @abstractmethod
    def scan(self, places: frozenset[str] | None = None) -> Iterator[int | None]:
        """Of its own places, only those in `places` count."""

    @abstractmethod
    def describe(self, body: bytes) -> str:
        """Returns the name of a command, for people."""

    @abstractmethod
    def reset(self) -> None:
        """Go back to the state before the first command."""
