"""Replaces `${NAME}` in a value of a .env file by the value of an earlier line. Pure.

The environment of the command is never asked: a file must not be able to copy its secrets into the store.
"""

import re
from collections.abc import Mapping

from kvstore.errors import TreeError
from kvstore.protocol import MAX_PUT_BYTES

# $NAME, ${NAME}, ${NAME:-default} and ${NAME-default}. After a backslash, readers differ.
REFERENCE = re.compile(
    r"(?<!\\)\$(?:(?P<bare>[A-Za-z_]\w*)|\{(?P<name>[A-Za-z_]\w*)(?:(?P<sign>:?-)(?P<default>[^${}`]*))?\})",
    re.ASCII,
)


def expanded(value: str, earlier: Mapping[str, str], line: str) -> str:
    """Expands as a shell does, but raises TreeError for a name that has neither a value nor a default."""
    size = len(value)

    def replacement(reference: re.Match[str]) -> str:
        nonlocal size
        name = reference["bare"] or reference["name"]
        found = earlier.get(name)
        if found is None or (not found and reference["sign"] == ":-"):
            found = reference["default"]
        if found is None:
            raise TreeError(
                line,
                "no line above it sets the name after $, and --expand does not read the environment: add "
                "such a line. If $ is part of the value, put the value in single quotes",
            )
        size += len(found) - len(reference[0])
        if size > MAX_PUT_BYTES:  # each line could double it
            raise TreeError(line, f"with its references the value has more than {MAX_PUT_BYTES} bytes")
        return found

    return REFERENCE.sub(replacement, value)
