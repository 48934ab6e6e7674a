"""Names the values of a file that an export will give back with another type. Pure.

A key holds only text, and an export judges the type by that text. The notes name keys and not their values,
which may be secrets.
"""

import datetime
from collections.abc import Iterable, Iterator
from typing import Any

from kvstore.cli.formats.tree import Typed, decode_value, encode_value

_KINDS: tuple[tuple[type | tuple[type, ...], str], ...] = (
    (str, "a text"),
    (bool, "a boolean"),
    ((int, float), "a number"),
    (datetime.date, "a date"),
    (datetime.time, "a time"),
    (dict, "an empty table"),
    (list, "an empty list"),
)


def notes_on_types(leaves: Iterable[tuple[str, Any]], *, has_types: bool, keep_types: bool) -> Iterator[str]:
    """Yields a line for each such value, and then the remedies.

    `has_types` is false for a format in which every value is a text. `keep_types` is the option of `import`.
    """
    has_changed_text = has_doubtful_boolean = False
    for path, leaf in leaves:
        text = str(encode_value(leaf, path))
        exported = decode_value(text)
        if isinstance(leaf, Typed) and leaf.kind == "boolean" and leaf.written.lower() != text:
            has_doubtful_boolean = True
            yield f"{path}: {leaf.written} is a boolean in YAML 1.1, and is stored as {text}"
        elif type(leaf) is not str:
            if _kind(leaf) != _kind(exported):
                yield f"{path}: {_kind(leaf)} in the file will be {_kind(exported)} in an export"
        elif exported != text and not keep_types and (has_types or isinstance(exported, str)):
            has_changed_text = True
            change = "lose its own quotes" if isinstance(exported, str) else f"be {_kind(exported)}"
            yield f"{path}: a text in the file will {change} in an export"
    if has_doubtful_boolean:
        yield "Where yes, no, on or off is meant as a text, put it in quotes."
    if has_changed_text:
        yield "With --keep-types such texts stay as they are, but programs then read them with quotes."


def _kind(value: Any) -> str:
    if isinstance(value, Typed):
        return f"a {value.kind}"
    return next((name for kind, name in _KINDS if isinstance(value, kind)), "null")
