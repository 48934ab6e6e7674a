"""Keeps the fields of a nested model's default that no key names. Pure; needs the extra `settings`."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import fields, is_dataclass
from types import NoneType
from typing import Any, ForwardRef, NamedTuple, get_origin

from pydantic.fields import FieldInfo

from kvstore.recipes.settings_errors import KeysConflict
from kvstore.recipes.settings_types import is_model, members_of, places_of


def _is_table(value: Any) -> bool:
    return isinstance(value, Mapping) and not is_model(type(value))


class Default(NamedTuple):
    """The `value` that a field of the type `model` has without keys."""

    model: Any
    value: Any

    def inner(self, name: str) -> Any:
        return self.value.get(name) if _is_table(self.value) else getattr(self.value, name, None)

    def rest(self, given: set[str], key: str) -> dict[str, Any]:
        """Returns the arguments that made the default, but for the `given` names. Raises KeysConflict.

        A model does not keep its arguments, and a validator may change a value each time that it sees it.
        So a field counts only if the class does not find its value by itself.
        """
        places, value = places_of(self.model).values(), self.value
        replaced = {each.owner for each in places if each.name in given}
        if _is_table(value):
            spellings = {each.name for each in places if each.owner in replaced}
            return {name: each for name, each in value.items() if name not in spellings}
        names = {each.owner: each.equals[0] for each in reversed(places) if hasattr(value, each.owner)}
        was_set = getattr(value, "model_fields_set", names) if type(value) is self.model else names
        no_arguments = {each.name for each in fields(value) if not each.init} if is_dataclass(value) else ()
        owners = [each for each in names if each in was_set and each not in no_arguments]

        def make(arguments: list[str]) -> Any:
            return self.model(**{names[each]: getattr(value, each) for each in arguments})

        def differing(arguments: list[str], other: Any = value) -> list[str]:
            with suppress(Exception):  # a validator may raise anything at its own result
                made = make(arguments)
                return [each for each in owners if getattr(made, each) != getattr(other, each)]
            return owners

        needed = [] if replaced.issuperset(owners) else differing([])
        for owner in [each for each in needed if each not in replaced]:
            if owner not in differing(others := [each for each in needed if each != owner]):
                needed = others  # a validator derives it
        with suppress(Exception):
            made_anew = differing(needed, make(needed)) if needed else []  # such as a TLS context
            needed = [each for each in needed if each not in made_anew]
        rest = [each for each in needed if each not in replaced]
        if rest and (changed := [each for each in differing(needed) if each in rest]):
            raise KeysConflict(
                f"{key}/{names[changed[0]]} is missing: a validator would change its default a second time"
            )
        return {names[each]: getattr(value, each) for each in rest}


def default_of(field: FieldInfo, inherited: Any, key: str) -> Default | None:
    """`inherited` is the field's value in the default of the model around it, if there is one.

    Of a union, the keys may choose another member. So it has no default that they change.
    Raises KeysConflict.
    """
    models, value = [each for each in members_of(field.annotation) if each is not NoneType], inherited
    if len(models) != 1 or not (is_model(models[0]) or isinstance(models[0], ForwardRef)):
        return None
    if value is None:
        with suppress(Exception):  # a factory may need the other fields, or what the keys make needless
            value = field.get_default(call_default_factory=True)
    if not isinstance(model := models[0], ForwardRef):
        return (
            Default(model, value)
            if _is_table(value) or (get_origin(model) or model) in type(value).__mro__
            else None
        )
    if _is_table(value) and value:  # keys would replace it in a dictionary, and amend it in a TypedDict
        remedy = "define it at the top of its module, or call model_rebuild() before the start"
        raise KeysConflict(f"{key} may lose its default, since its type is unknown: {remedy}")
    return Default(type(value), value) if is_model(type(value)) else None
