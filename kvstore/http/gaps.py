"""What an answer lacks. Each read of the store lists that under `gaps`, and the page shows it above the part.

May know: nothing else. An answer without `gaps` is current and complete, so only then may the page say that
there is nothing.
"""

from __future__ import annotations

from typing import Final, Literal, TypedDict

OLD_SECONDS: Final = 10  # a result that is reused for longer says so


class Gap(TypedDict):
    """`text` is for people. It names the cause, and the remedy if there is one."""

    kind: Literal["stale", "cut", "rights"]
    text: str


def stale(text: str) -> Gap:
    """The answer may be out of date."""
    return {"kind": "stale", "text": text}


def cut(text: str) -> Gap:
    """The answer is cut short: by a bound of this server, or because a node is silent."""
    return {"kind": "cut", "text": text}


def rights(text: str) -> Gap:
    """The answer leaves out what its user may not see."""
    return {"kind": "rights", "text": text}


def aged(seconds: float) -> Gap | None:
    """Returns the gap of a result that was read so long ago."""
    return stale(f"this was read {seconds:.0f} s ago") if seconds > OLD_SECONDS else None
