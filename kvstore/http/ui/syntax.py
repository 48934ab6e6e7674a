"""Warns of a value that should be JSON, YAML or TOML, and does not parse."""

import asyncio
import json
import re
import tomllib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final, NoReturn

lazy import yaml

from kvstore.base.toml_depth import check_names
from kvstore.http.ui.answers import Found, Given

MAX_YAML_CHARACTERS: Final = 128 << 10  # its parser takes seconds for more
MAX_TOML_DOTS: Final = 50_000  # its parser takes a kilobyte for each dot in a name
_ENDINGS: Final = {"json": "json", "yaml": "yaml", "yml": "yaml", "toml": "toml"}
_ENDINGS.update(dict.fromkeys(("ini", "env", "properties", "txt"), ""))  # these may look like TOML
_SECTION: Final = re.compile(r"\s*\[\[?[A-Za-z_][\w .-]*\]\]?[ \t]*[\r\n]")  # of TOML or INI
_thread: Final = ThreadPoolExecutor(1, "syntax")


async def check_syntax(given: Given) -> Found:
    key, text, before = given.get("key", str), given.get("value", str), given.get("before", str, "")
    named = given.get("format", str, "")
    if named and named not in _PARSERS:
        raise ValueError(f"format: expected one of {', '.join(_PARSERS)}")

    def check() -> Found:
        form = named or format_of(key, text, before)
        return {"format": form, "warning": warning(form, text) if form else ""}

    return await asyncio.get_running_loop().run_in_executor(_thread, check)


def format_of(key: str, text: str, before: str) -> str:
    """Guesses from the key's ending, then from the former value, then from the new one. Empty: plain text.

    Nearly any text is YAML, so only a key's ending tells that.
    """
    _, dot, ending = key.rpartition(".")
    if dot and ending.lower() in _ENDINGS:
        return _ENDINGS[ending.lower()]
    before, text = before.removeprefix("\ufeff"), text.removeprefix("\ufeff")
    for each in (before, text):
        if _is_bracketed(each) and not warning("json", each):
            return "json"
        if "=" in each and not warning("toml", each):
            return "toml"
    if _SECTION.match(text):
        return "" if _SECTION.match(before) else "toml"  # what had sections and was no TOML is INI
    is_template = text.lstrip().startswith(("{{", "{%"))
    return "json" if _is_bracketed(text) and not is_template else ""


def _is_bracketed(text: str) -> bool:
    return text.lstrip().startswith(("{", "["))


def warning(form: str, text: str) -> str:
    """Returns why the text does not parse, or an empty string."""
    try:
        _PARSERS[form](text.removeprefix("\ufeff"))
    except json.JSONDecodeError as error:
        return f"line {error.lineno}, column {error.colno}: {error.msg}"
    except ValueError as error:
        return str(error)
    except RecursionError:
        return "it is nested too deeply to be checked"
    return ""


def _no_constant(name: str) -> NoReturn:
    raise ValueError(f"JSON has no {name}")


def _parse_yaml(text: str) -> None:
    """Builds no objects, so tags of any program pass, and aliases are not expanded."""
    if len(text) > MAX_YAML_CHARACTERS:
        raise ValueError("it is too long to be checked")
    try:
        list(yaml.compose_all(text, yaml.SafeLoader))
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark
        place = f"line {mark.line + 1}, column {mark.column + 1}: " if mark else ""
        raise ValueError(f"{place}{error.problem}") from None
    except yaml.YAMLError as error:
        raise ValueError(str(error).partition("\n")[0]) from None


def _parse_toml(text: str) -> None:
    check_names(text)
    if text.count(".") > MAX_TOML_DOTS:
        raise ValueError("it is too long to be checked")
    tomllib.loads(text)


_PARSERS: Final[dict[str, Callable[[str], object]]] = {
    "json": lambda text: json.loads(text, parse_int=str, parse_constant=_no_constant),
    "yaml": _parse_yaml,
    "toml": _parse_toml,
}
