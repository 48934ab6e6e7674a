"""Changes of one key. Each names the revision that its author saw, and is written only on top of that one."""

import asyncio
import json
import re
import tomllib
from base64 import b64decode
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final, NoReturn

lazy import yaml

from kvstore.base.toml_depth import check_names
from kvstore.client import AsyncClient, Compare, KeyValue, Operation
from kvstore.client.locks.contenders import lock_of
from kvstore.http.ui.answers import Action, Found, Given, Refusal, text_of
from kvstore.http.ui.lease_listing import Reading
from kvstore.http.ui.past_reader import PastReader
from kvstore.http.ui.store_as_json import shown_record

BY_HAND: Final = "by hand, in the web UI"
_READING: Final[Reading] = {"consistency": "linearizable", "timeout_seconds": 2.0}


def editing_actions(client: AsyncClient) -> dict[str, Action]:
    async def put(given: Given) -> Found:
        is_encoded = given.has("base64")
        value = b64decode(given.data("base64"), validate=True) if is_encoded else given.data("value")
        return await _write(client, value, given)

    return {"keys/check": check_syntax, "keys/put": put, "keys/delete": partial(_write, client, None)}


async def _write(client: AsyncClient, value: bytes | None, given: Given) -> Found:
    """Puts a value, or deletes the key for None."""
    key, revision, message = given.data("key"), given.get("revision", int), given.get("message", str, "")
    now = await client.get(key)
    if revision != (now.mod_revision if now else 0):
        raise await _conflict(client, now, value, revision)
    if now is None and value is None:
        raise Refusal(404, "gone", "the key does not exist")
    if now is not None and now.lease:
        _check_leased(now, is_forced=given.get("force", bool, False))
        message = message or BY_HAND  # nothing else tells this change from the routine of a program
    keeps_lease = now is not None and not given.get("ends_ttl", bool, False)
    write = Operation.delete(key) if value is None else Operation.put(key, value, ignore_lease=keeps_lease)
    unchanged = Compare.is_unchanged(now) if now else Compare.is_absent(key)
    result = await client.txn().when(unchanged).then(write).commit(message=message)
    if not result:
        raise await _conflict(client, await client.get(key), value, revision)
    return {"revision": result.revision}


def _check_leased(record: KeyValue, *, is_forced: bool) -> None:
    if lock := text_of(lock_of(record.key, record.lease)):
        text = f"this key holds or awaits the lock {lock}, and cannot be edited: free the lock"
        raise Refusal(409, "lock", text, lock=lock)
    if not is_forced:
        text = "this key belongs to a lease: a running program has put it there, and may rely on it"
        raise Refusal(409, "leased", text, lease=str(record.lease))


async def _conflict(client: AsyncClient, theirs: KeyValue | None, value: bytes | None, seen: int) -> Refusal:
    done = "deleted" if theirs is None else "changed" if seen else "created"
    return Refusal(
        409,
        "conflict",
        f"somebody else has {done} this key, so nothing was written",
        theirs=theirs and await shown_record(PastReader(client, _READING), theirs, is_whole=True),
        yours=None if value is None else text_of(value),
    )


# -- the syntax of values --------------------------------------------------------------------------------
#
# Warns of a value that should be JSON, YAML or TOML, and does not parse.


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
