"""Bounds the dotted names of a TOML text. tomllib needs memory by the square of a name's parts. Pure."""

import re
from typing import Final

MAX_NAME_PARTS: Final = 100

# A closing quote is optional, and nothing is given back, so that no text is scanned twice.
_PART: Final = r"""(?:[\w-]++|"(?:\\.|[^"\\\n])*+"?+|'[^'\n]*+'?+)"""
# A comment, a string of several lines, or the parts that a name may have with the dot of one more.
_TOKEN: Final = re.compile(
    r"""#.*+|"{3}(?:\\[\s\S]|[^"\\]|"(?!""))*+"{0,5}|'{3}(?:[^']|'(?!''))*+'{0,5}|"""
    rf"{_PART}(?:[ \t]*+\.[ \t]*+{_PART}){{0,{MAX_NAME_PARTS - 1}}}+(?P<more>[ \t]*+\.)?"
)


def check_names(text: str) -> None:
    """Raises ValueError for a name of too many parts. Strings and comments may have any dots."""
    for token in _TOKEN.finditer(text):
        if token["more"] and token[0].count(".") >= MAX_NAME_PARTS:
            line = text.count("\n", 0, token.start()) + 1
            raise ValueError(f"line {line}: a name has more than {MAX_NAME_PARTS} dotted parts")
