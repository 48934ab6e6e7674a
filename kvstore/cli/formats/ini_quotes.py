"""Decides which values of an INI export get quotes. Pure.

PHP and MySQL cut or compute some values unless they have quotes. To configparser, quotes are part of the
value. So only the user knows how such a value must be written.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from kvstore.errors import TreeError

_CUT_OR_COMPUTED: Final = re.compile(r"""[;#"'&|^]|\$\{|^[\s~!]|^\(.*\)$|\s\\?$""")
_COLOR: Final = re.compile(r"#(?:[0-9a-fA-F]{3,4}){1,2}")
# PHP's level of errors is meant to be computed.
_ERROR_LEVEL: Final = re.compile(r"[\s~(]*+E_[A-Z_]++[\s)]*+(?:[&|^][\s~(]*+E_[A-Z_]++[\s)]*+)*+")
_ONE_WORD: Final = re.compile(r"(?!(?i:none)$)[\w./:@%,+-]*")  # PHP reads a bare None as empty
_CHANGED_IN_DOUBLE_QUOTES: Final = re.compile(r'"|\$\{|\$$|\\(?:[\\$]|$)')
_MAX_NAMED: Final = 10


def refuse_doubtful(values: Mapping[str, str]) -> None:
    """Takes the values by their paths. Raises TreeError if readers differ about some."""
    doubtful = [path for path, value in values.items() if _is_doubtful(value)]
    if doubtful:
        more = f" and {len(doubtful) - _MAX_NAMED} more" if doubtful[_MAX_NAMED:] else ""
        raise TreeError(
            ", ".join(doubtful[:_MAX_NAMED]) + more,
            "some programs would cut or compute such a value. --quotes add encloses values in quotes, as for "
            "PHP and MySQL, and --quotes keep writes them as they are stored, as for configparser",
        )


def _is_doubtful(value: str) -> bool:
    """Only programs like configparser read several lines at all."""
    is_meant = "\n" in value or _COLOR.fullmatch(value) or _ERROR_LEVEL.fullmatch(value)
    return not is_meant and bool(_CUT_OR_COMPUTED.search(value))


def with_quotes(content: Any) -> Any:
    """Takes a value, or a table of such contents. Numbers and booleans stay bare, and keep their meaning."""
    if isinstance(content, dict):
        return {name: with_quotes(each) for name, each in content.items()}
    if _ONE_WORD.fullmatch(content) or _ERROR_LEVEL.fullmatch(content):
        return content
    return f"'{content}'" if _CHANGED_IN_DOUBLE_QUOTES.search(content) else f'"{content}"'
