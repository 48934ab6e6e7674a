"""Turns the keys below a path into the input of a pydantic model. Pure; needs the extra `settings`.

Each segment of a key is a field, as `assent import` writes them. A value is text, which pydantic converts.
Only where pydantic refuses that is it read as JSON, and are the keys 0, 1, 2 read as a list. So the model's
own types decide, whatever they are.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from functools import lru_cache
from typing import Any, Final

from pydantic import AliasChoices, AliasPath, BaseModel, PydanticUserError, TypeAdapter, ValidationError

_ESCAPES: Final = {"~0": "~", "~1": "/", "~2": ""}
_ESCAPE: Final = re.compile("|".join(_ESCAPES))


def fields_of(model: type[BaseModel], values: Mapping[bytes, bytes]) -> dict[str, Any]:
    """Raises ValueError if a name has a value and names below it."""
    tree: dict[str, Any] = {}
    for name, value in sorted(values.items()):  # so a name comes before those below it
        *parents, last = (
            _ESCAPE.sub(lambda found: _ESCAPES[found[0]], each) for each in _text(name).split("/")
        )
        table = tree
        for parent in parents:
            if table.get(parent) in (None, "", "{}", "[]"):
                table[parent] = {}
            if not isinstance(table := table[parent], dict):
                raise ValueError(f"{_text(name)} lies below {parent}, which has a value of its own")
        if last:
            table[last] = _leaf(value)
    for field, adapter in _adapters(model).items():
        while field in tree and _convert_refused(adapter, tree, field):
            pass
    return tree


def _text(name: bytes) -> str:
    return name.decode(errors="backslashreplace")


def _leaf(value: bytes) -> str | bytes | None:
    try:
        return None if value == b"null" else value.decode()
    except UnicodeDecodeError:
        return value


def names_of(model: type[BaseModel]) -> dict[str, Any]:
    """Returns the type of each field, by each name that it can be given under."""
    names: dict[str, Any] = {}
    for name, field in model.model_fields.items():
        alias = field.validation_alias
        for each in (name, *(alias.choices if isinstance(alias, AliasChoices) else (alias,))):
            if isinstance(each, AliasPath):
                names[str(each.path[0])] = Any
            elif each is not None:
                names[each] = field.annotation
    return names


@lru_cache(maxsize=64)
def _adapters(model: type[BaseModel]) -> dict[str, TypeAdapter[Any]]:
    """Another source may give the other fields, so each is tried alone."""
    adapters: dict[str, TypeAdapter[Any]] = {}
    for name, annotation in names_of(model).items():
        with suppress(PydanticUserError):  # a type that only the model's own settings allow
            adapters[name] = TypeAdapter(annotation)
    return adapters


def _convert_refused(adapter: TypeAdapter[Any], tree: dict[str, Any], field: str) -> bool:
    """Converts what pydantic refuses in a field. Returns whether there was something to convert."""
    try:
        adapter.validate_python(tree[field])
        return False
    except ValidationError as refusal:
        errors = refusal.errors()
    is_changed = False
    for error in errors:
        holder: Any = tree
        place: str | int = field
        for step in error["loc"]:  # it also has the names of a union's members, which lead nowhere
            inner = holder[place]
            if step in (
                inner if isinstance(inner, dict) else range(len(inner)) if type(inner) is list else ()
            ):
                holder, place = inner, step
        if (
            holder[place] == error["input"]
            and (converted := _converted(holder[place], error["type"])) is not None
        ):
            holder[place], is_changed = converted, True
    return is_changed


def _converted(refused: Any, reason: str) -> Any:
    """Returns None if there is no other way to read it. Nothing is converted twice."""
    if isinstance(refused, dict) and reason.endswith("_type") and all(map(str.isdecimal, refused)):
        return [refused[name] for name in sorted(refused, key=int)]
    if isinstance(refused, str) and not reason.startswith("string_"):
        with suppress(ValueError, RecursionError):
            return None if isinstance(found := json.loads(refused), str) else found
    return None
