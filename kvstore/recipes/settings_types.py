"""What the types of a pydantic model say about the keys that it takes. Pure; needs the extra `settings`."""

from annotationlib import Format
from collections.abc import Iterable, Iterator, Mapping
from copy import copy
from dataclasses import MISSING, dataclass, fields, is_dataclass
from dataclasses import field as dataclass_field
from functools import lru_cache
from types import UnionType
from typing import Annotated, Any, ClassVar, NamedTuple, TypeVar, Union, get_args, get_origin, get_type_hints

from pydantic import AliasChoices, AliasPath, BaseModel, RootModel
from pydantic.dataclasses import is_pydantic_dataclass, rebuild_dataclass
from pydantic.fields import FieldInfo


@dataclass
class Node:
    """A key, with those below it."""

    key: str
    value: bytes | None = None
    below: dict[str, Node] = dataclass_field(default_factory=dict)  # by segment, with its escapes


class Place(NamedTuple):
    """A name under which a model takes a value."""

    name: str
    field: FieldInfo
    equals: tuple[str, ...]  # all names that take the same value, the preferred one first
    owner: str  # the name of the field


def field_of(annotations: Iterable[Any]) -> FieldInfo:
    """Returns a field that takes any of these types. Without any, it takes a text."""
    return FieldInfo.from_annotation(Union[tuple(annotations) or (str, None)])  # type: ignore[arg-type]  # noqa: UP007


def members_of(annotation: Any) -> list[Any]:
    """Returns the types of a union, or the one type, without what is wrapped around them."""
    origin = get_origin(annotation)
    if origin in (Union, UnionType):
        return [member for each in get_args(annotation) for member in members_of(each)]
    if origin is Annotated:
        return members_of(get_args(annotation)[0])
    if is_a(annotation, RootModel):
        return members_of(_fields_of(annotation)["root"].annotation)
    if hasattr(origin, "__value__"):
        return members_of(_substituted(origin.__value__, annotation))
    for wrapped in ("__value__", "__supertype__"):  # of a type alias, and of a NewType
        if not isinstance(annotation, type) and hasattr(annotation, wrapped):
            return members_of(getattr(annotation, wrapped))
    return [Any if annotation is object or isinstance(annotation, TypeVar) else annotation]


def _substituted(value: Any, generic: Any) -> Any:
    """Puts the arguments of `generic`, such as those of `Maybe[int]`, into a type of its definition."""
    names, arguments = get_origin(generic).__parameters__, get_args(generic)
    given = {
        name: name.__default__ if isinstance(name, TypeVar) and name.has_default() else Any for name in names
    }
    given.update(zip(names, arguments))
    if isinstance(value, TypeVar):
        return given.get(value, Any)
    inner = () if isinstance(value, type) else getattr(value, "__parameters__", ())
    return value[tuple(given.get(name, Any) for name in inner)] if inner else value


def is_a(member: Any, kind: Any) -> bool:
    origin = get_origin(member) or member
    return isinstance(origin, type) and issubclass(origin, kind)


def is_model(member: Any) -> bool:
    """Dataclasses and typed dictionaries count, too."""
    member = get_origin(member) or member
    return is_a(member, BaseModel) or is_dataclass(member) or hasattr(member, "__required_keys__")


def is_list(member: Any) -> bool:
    return is_a(member, Iterable) and not (is_a(member, (str, bytes, Mapping)) or is_model(member))


def item_types(members: list[Any], index: int | None) -> Iterator[Any]:
    """Yields the types of a list's item, or without an index those of a dictionary's values."""
    for member in members:
        arguments = get_args(member)
        if member is Any:
            yield Any
        elif index is None:
            if is_a(member, Mapping) and not is_model(member):
                yield arguments[1] if len(arguments) > 1 else Any
        elif is_a(member, tuple) and ... not in arguments and member is not tuple:
            yield from arguments[index : index + 1]
        elif is_list(member):
            yield arguments[0] if arguments else Any


def config_of(model: Any) -> Mapping[str, Any]:
    model = get_origin(model) or model
    return getattr(model, "model_config", None) or getattr(model, "__pydantic_config__", None) or {}


@lru_cache(maxsize=256)
def places_of(*models: Any) -> dict[str, Place]:
    """A name of several fields, as in a union of models, takes the types of them all."""
    places: dict[str, Place] = {}
    for model in models:
        for name, field in _fields_of(model).items():
            for place in _places(name, field, config_of(model)):
                if former := places.get(place.name):
                    both = field_of([former.field.annotation, place.field.annotation])
                    places[place.name] = former._replace(field=both, equals=(place.name,))
                else:
                    places[place.name] = place
    return places


def complete(model: Any) -> None:
    """Resolves the names of classes that were defined after the model. pydantic waits for its first use."""
    if is_a(model, BaseModel):
        model.model_rebuild(raise_errors=False)
    elif is_pydantic_dataclass(model):
        rebuild_dataclass(model, raise_errors=False)


def _fields_of(model: Any) -> Mapping[str, FieldInfo]:
    if origin := get_origin(model):
        known = {name: copy(each) for name, each in _fields_of(origin).items()}
        for field in known.values():
            field.annotation = _substituted(field.annotation, model)
        return known
    complete(model)
    if is_a(model, BaseModel) or is_pydantic_dataclass(model):
        return model.__pydantic_fields__  # type: ignore[no-any-return]
    hints = get_type_hints(model, format=Format.FORWARDREF)  # some names only a type checker knows
    found = {name: field_of([hint]) for name, hint in hints.items() if get_origin(hint) is not ClassVar}
    for each in fields(model) if is_dataclass(model) else ():
        if each.name in found and each.default is not MISSING:
            found[each.name].default = each.default
        elif each.name in found and each.default_factory is not MISSING:
            found[each.name].default_factory = each.default_factory
    return found


def _places(name: str, field: FieldInfo, config: Mapping[str, Any]) -> Iterator[Place]:
    alias = field.validation_alias if config.get("validate_by_alias", True) else None
    choices = [] if alias is None else [*alias.choices] if isinstance(alias, AliasChoices) else [alias]
    if not choices or config.get("populate_by_name") or config.get("validate_by_name"):
        choices.append(name)
    paths = [each.path if isinstance(each, AliasPath) else [each] for each in choices]
    equals = tuple(dict.fromkeys(str(head) for head, *rest in paths if not rest))
    yield from (Place(each, field, equals, name) for each in equals)
    for head, *rest in paths:
        inner: Any = field.annotation
        for step in reversed(rest):
            inner = list[inner] if isinstance(step, int) else dict[str, inner]
        if rest:
            yield Place(str(head), field_of([inner]), (str(head),), name)
