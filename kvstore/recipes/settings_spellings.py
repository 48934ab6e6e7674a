"""Finds the field `max_age` for the key `max-age` or `maxAge`. Pure; needs the extra `settings`."""

import re
from collections.abc import Mapping
from copy import deepcopy
from inspect import signature
from typing import Any, Final, get_origin

from kvstore.recipes.settings_errors import KeysConflict
from kvstore.recipes.settings_types import Node, Place, is_a, is_list, is_model, members_of, places_of

_INNER_SEPARATORS: Final = re.compile(r"(?<=[^-_])[-_]+(?=[^-_])")  # `_debug` is a key that was put aside


def respelt(
    keys: Mapping[str, Node], models: list[Any], table: dict[str, Any], prefix: str
) -> dict[str, Place]:
    """Returns the field of each of these keys that differs from exactly one only in case, `-` or `_`.

    `table` is the model's input so far. A field that it sets is left alone, and so is a key that a validator
    takes, perhaps in another unit. Raises KeysConflict if two keys disagree.
    """
    places = places_of(*models)
    alike: dict[str, dict[str, Place]] = {}
    for name, place in places.items():
        alike.setdefault(_bare(name), {}).setdefault(place.owner, place)
    found: dict[str, Place] = {}
    for name, node in keys.items():
        fields = alike.get(_bare(name)) or alike.get(_bare(name.lower().removeprefix(prefix)), {})
        if len(fields) == 1 and _fits(node, *fields.values()):
            [found[name]] = fields.values()
    for model in models if found else ():
        left = _after_validators(model, table)
        taken = {places[name].owner for name in (*table, *left) if name in places}
        found = {
            name: place
            for name, place in found.items()
            if place.owner not in taken and (name in left or name not in table)
        }
    first: dict[str, Node] = {}
    for name, place in found.items():
        if (other := first.setdefault(place.owner, keys[name])).value != keys[name].value:
            raise KeysConflict(f"{other.key} and {keys[name].key} both mean {place.name}: delete either")
    return found


def _bare(name: str) -> str:
    return _INNER_SEPARATORS.sub("", name.lower())


def _fits(node: Node, place: Place) -> bool:
    """A folder beside a plain field is another program's."""
    members = members_of(place.field.annotation)
    return not node.below or any(
        it is Any or is_model(it) or is_list(it) or is_a(it, Mapping) for it in members
    )


class _Reached(Exception):
    """Ends a wrapping validator where it hands its data on."""


def _reach(data: Any, *_: object) -> None:
    raise _Reached(data)


def _after_validators(model: Any, table: dict[str, Any]) -> Mapping[str, Any]:
    """Returns what the model's fields would be read from, or nothing if a trial cannot tell."""
    decorators = getattr(get_origin(model) or model, "__pydantic_decorators__", None)
    validators = (
        [*decorators.model_validators.values(), *decorators.root_validators.values()] if decorators else []
    )
    data: Any = table
    for validator in reversed(validators):
        if (mode := validator.info.mode) != "after":
            given: list[Any] = [_reach] * (mode == "wrap")
            try:
                given += [None] * (len(signature(validator.func).parameters) > len(given) + 1)  # for `info`
                data = validator.func(deepcopy(data), *given)
            except _Reached as reached:
                [data] = reached.args
            except Exception:  # it may need its `info`, or fields from a default or another source
                return {}
    return data if isinstance(data, Mapping) else {}
