"""Decides which values of an INI export get quotes. Pure.

PHP and MySQL cut or compute some values unless they have quotes. To configparser, quotes are part of the
value. So only the user knows how such a value must be written.
"""

import re
from collections.abc import Mapping
from typing import Any, Final

from kvstore.errors import TreeError

_CUT_OR_COMPUTED: Final = re.compile(r"""[;#"'&|^]|\$\{|^[\s~!]|^\(.*\)$|\s\\?$""")
# PHP stops reading the file at these. It never gets one with the versions or references of Python's tools.
_ENDS_PHP: Final = re.compile(r"[=!~()]|\$$|(?i:(?<!\S)(?:yes|no|on|off|true|false|none|null)(?!\S))")
_OF_PYTHON: Final = re.compile(r"\n|%\(\w+\)s|^[<>=~]= ?[0-9]")
_COLOR: Final = re.compile(r"#(?:[0-9a-fA-F]{3,4}){1,2}")
# PHP's level of errors is meant to be computed.
_ERROR_LEVEL: Final = re.compile(r"[\s~(]*+E_[A-Z_]++[\s)]*+(?:[&|^][\s~(]*+E_[A-Z_]++[\s)]*+)*+")
_ONE_WORD: Final = re.compile(r"(?!(?i:none|null)$)[\w./:@%,+-]*")  # PHP reads these two as empty
_CHANGED_IN_DOUBLE_QUOTES: Final = re.compile(r'"|\$\{|\$$|\\(?:[\\$]|$)')
_MAX_NAMED: Final = 10


def refuse_doubtful(values: Mapping[str, str]) -> None:
    """Takes the values by their paths. Raises TreeError if readers differ about some."""
    may_be_php = not any(map(_OF_PYTHON.search, values.values()))
    doubtful = [path for path, value in values.items() if _is_doubtful(value, may_be_php)]
    if doubtful:
        more = f" and {len(doubtful) - _MAX_NAMED} more" if doubtful[_MAX_NAMED:] else ""
        raise TreeError(
            ", ".join(doubtful[:_MAX_NAMED]) + more,
            "some programs would cut or compute such a value. --quotes add encloses values in quotes, as for "
            "PHP and MySQL, and --quotes keep writes them as they are stored, as for configparser",
        )


def _is_doubtful(value: str, may_be_php: bool) -> bool:
    """Only programs like configparser read several lines at all."""
    is_meant = "\n" in value or _COLOR.fullmatch(value) or _ERROR_LEVEL.fullmatch(value)
    ends_php = may_be_php and not value.isalpha() and _ENDS_PHP.search(value)
    return not is_meant and bool(ends_php or _CUT_OR_COMPUTED.search(value))


def with_quotes(content: Any) -> Any:
    """Takes a value, or a table of such contents. Numbers and booleans stay bare, and keep their meaning."""
    if isinstance(content, dict):
        return {name: with_quotes(each) for name, each in content.items()}
    if _ONE_WORD.fullmatch(content) or _ERROR_LEVEL.fullmatch(content):
        return content
    return f"'{content}'" if _CHANGED_IN_DOUBLE_QUOTES.search(content) else f'"{content}"'
