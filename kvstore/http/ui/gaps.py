"""What an answer lacks. Each read lists that under `gaps`, and the web UI shows it above the part.

May know: nothing else. A field that no gap concerns is current and complete, so only then may the web UI say
that there is nothing.
"""

from typing import Final, Literal, TypedDict

OLD_SECONDS: Final = 10  # a result that is reused for longer says so


class Gap(TypedDict):
    """`text` is for people. It names the cause, and the remedy if there is one.

    `fields` are those of the answer that lack something. A stale gap names none, because it concerns all.
    """

    kind: Literal["stale", "cut", "rights"]
    text: str
    fields: list[str]


def stale(text: str) -> Gap:
    """The answer may be out of date."""
    return {"kind": "stale", "text": text, "fields": []}


def cut(text: str, field: str, *others: str) -> Gap:
    """These fields are cut short: by a bound of this server, or because a node is silent."""
    return {"kind": "cut", "text": text, "fields": [field, *others]}


def rights(text: str, field: str, *others: str) -> Gap:
    """These fields leave out what the user may not see."""
    return {"kind": "rights", "text": text, "fields": [field, *others]}


def aged(seconds: float) -> Gap | None:
    """Returns a stale gap if a result of this age is too old, or else None."""
    return stale(f"this was read {seconds:.0f} s ago") if seconds > OLD_SECONDS else None
