"""From keys to fields: a key means what a variable of the environment means, and an import comes back."""

from __future__ import annotations  # noqa: TID251 - many programs still write it

import json
import os
from collections.abc import Sequence
from enum import Enum
from typing import Annotated, Any, Literal
from unittest.mock import patch
from urllib.parse import urlsplit

import pytest
from hypothesis import HealthCheck, given
from hypothesis import settings as hypothesis_settings
from hypothesis import strategies as st
from pydantic import (
    AfterValidator,
    AliasChoices,
    AliasPath,
    BaseModel,
    BeforeValidator,
    Field,
    Json,
    RootModel,
    SecretStr,
    StrictInt,
    ValidationError,
    create_model,
)
from pydantic_settings import BaseSettings, NoDecode

from kvstore.cli.formats.tree import flatten
from kvstore.recipes.settings import CacheSource, _maker
from kvstore.recipes.settings_errors import KeysConflict, describe
from kvstore.recipes.settings_fields import ModelInput


def model_of(model, values):
    keys = ModelInput(model, {name.encode(): value.encode() for name, value in values.items()})
    make = _maker(model)
    return keys.fitted(lambda: make(keys))


def imported(tree):
    return {key.decode().removeprefix("/p/"): value.decode() for key, value in flatten(tree, "/p")}


def one(annotation, base=BaseModel):
    return create_model("One", __base__=base, x=(annotation, ...))


# ---------------------------------------------------------------- the environment is the judge


class Colour(Enum):
    RED = "r"


class Pair(BaseModel):
    Left: int = 0
    names: list[str] = []


class Cat(BaseModel):
    kind: Literal["cat"]
    chip: str


class Dog(BaseModel):
    kind: Literal["dog"]
    chip: int


SPLIT = BeforeValidator(lambda value: value.split(",") if isinstance(value, str) else value)
# Each type with texts that are meant for it.
TYPES = [
    (str, ["null", "1", '"a"', "[1]"]),
    (SecretStr, ["null", "123"]),
    (int, ["3", "true"]),
    (float, ["1.10", "false"]),
    (bool, ["false", "on", "0"]),
    (int | None, ["3", "nil"]),
    (int | str, ["3", "true"]),
    (StrictInt | None, ["3"]),
    (Any, ["false", "[1]"]),
    (Colour, ["r", "RED"]),
    (Literal["1", "a"], ["1"]),
    (list[int], ["[1, 2]", "[]"]),
    (list[str] | str, ['["a"]', "a,b"]),
    (Sequence[str], ['["1"]']),
    (tuple[int, str], ['[1, "2"]']),
    (dict[str, Any], ['{"A": false, "b": [1]}']),
    (dict[str, int], ['{"0": 1}']),
    (Json[list[int]], ["[1]"]),
    (Annotated[list[int], NoDecode, SPLIT], ["443", "80,443"]),
    (Annotated[list[str], NoDecode, SPLIT], ["123456"]),
    (Annotated[list[int], NoDecode, BeforeValidator(lambda text: json.loads(text))], ["[1]"]),
    (Pair, ['{"left": 1}', '{"Left": 2, "names": ["1"]}']),
    (Pair | None, ['{"LEFT": 1}', "nil"]),
    (Annotated[Cat | Dog, Field(discriminator="kind")], ['{"kind": "cat", "chip": "12"}']),
]
OPTIONS = st.fixed_dictionaries(
    {"env_nested_delimiter": st.just("__")},
    optional={
        "case_sensitive": st.booleans(),
        "env_prefix": st.just("APP_"),
        "env_ignore_empty": st.just(True),
        "env_parse_none_str": st.just("nil"),
        "env_parse_enums": st.just(True),
        "enable_decoding": st.just(False),
        "nested_model_default_partial_update": st.just(True),
        "populate_by_name": st.just(True),
        "strict": st.just(True),
        "extra": st.sampled_from(["allow", "ignore"]),
    },
)


@st.composite
def fields_and_texts(draw, depth=0):
    """Returns the fields of a model, and texts by their paths. A path's first item says if it is an alias."""
    fields, texts = {}, {}
    for name in draw(st.lists(st.sampled_from(["aa", "b_b", "Cc"]), min_size=1, max_size=2, unique=True)):
        choices = AliasChoices(f"{name}1", f"{name}2")
        alias, written = draw(
            st.sampled_from([(None, name)] * 3 + [(f"{name}1", f"{name}1"), (choices, f"{name}2")])
        )
        written = draw(st.sampled_from([written, written, written.upper()]))
        if depth < 2 and draw(st.integers(0, 3)) == 0:
            inner, below = draw(fields_and_texts(depth + 1))
            annotation = create_model("Inner", **inner)
            texts |= {(bool(alias), written, *path[1:]): text for path, text in below.items()}
        else:
            annotation, meant = draw(st.sampled_from(TYPES))
            texts[bool(alias), written] = draw(st.sampled_from([*meant, *meant, *meant, ""]))
        fields[name] = annotation, Field(None, validation_alias=alias, validate_default=False)
    return fields, texts


@hypothesis_settings(
    derandomize=True, max_examples=200, deadline=None, suppress_health_check=list(HealthCheck)
)
@given(fields_and_texts(), OPTIONS)
def test_keys_give_what_the_environment_gives(drawn, options):
    fields, texts = drawn
    model = create_model("Drawn", __base__=type("Base", (BaseSettings,), {"model_config": options}), **fields)
    prefix = options.get("env_prefix", "")
    variables = {("" if path[0] else prefix) + "__".join(path[1:]): text for path, text in texts.items()}
    with patch.dict(os.environ, variables, clear=True):
        try:
            wanted = model()
        except ValueError, TypeError:
            return  # keys may say more than variables
    paths = {"/".join(path[1:]): text for path, text in texts.items()}
    with patch.dict(os.environ, clear=True):
        for values in (paths, variables):  # the latter are those of an imported .env file
            assert plain(model_of(model, values)) == plain(wanted), values


def test_a_validator_of_a_strict_model_gets_the_text_that_it_needs():
    inner = one(one(Annotated[list[int], NoDecode, BeforeValidator(json.loads)]))
    model = one(inner, type("Base", (BaseSettings,), {"model_config": {"strict": True}}))
    assert model_of(model, {"x/x/x": "[1]"}).x.x.x == [1]


class Strict(BaseSettings, strict=True):
    hosts: Annotated[list[str] | str, AfterValidator(lambda hosts: hosts[0] and hosts)]
    ports: Annotated[list[int], NoDecode, BeforeValidator(lambda text: json.loads(text))] = "[]"


def test_a_failed_validator_of_a_strict_model_turns_no_other_value_into_text():
    assert model_of(Strict, {"hosts": '["a"]', "ports": "[1]"}).hosts == ["a"]
    with pytest.raises(IndexError):
        model_of(Strict, {"hosts": "[]"})


def plain(value):
    """Tells 1 from True. A nested model without any known field counts as none."""
    if isinstance(value, BaseModel):
        found = {name: plain(getattr(value, name)) for name in type(value).model_fields}
        return {name: each for name, each in found.items() if each not in ("None", {})}
    return repr(value.get_secret_value() if isinstance(value, SecretStr) else value)


@pytest.mark.parametrize("key", ["port", "first", "second"])
@pytest.mark.parametrize("variable", ["FIRST", "SECOND"])
def test_the_environment_wins_under_each_name_of_a_field(monkeypatch, key, variable):
    class Shop(BaseSettings, populate_by_name=True):
        port: int = Field(validation_alias=AliasChoices("first", "second"))

    assert model_of(Shop, {key: "1"}).port == 1
    monkeypatch.setenv(variable, "2")
    assert model_of(Shop, {key: "1"}).port == 2


class Service(BaseSettings):
    level: Literal[1, 2] | None = None
    host: str = Field("", validation_alias=AliasPath("hosts", 1))


def test_the_model_is_an_object_of_the_given_class():
    made = model_of(Service, {"hosts/0": "a", "hosts/1": "2"})
    assert type(made) is Service and made == Service(hosts=["a", "2"])


def test_a_source_of_the_class_itself_reads_keys_in_the_same_way():
    class Once(Service):
        @classmethod
        def settings_customise_sources(cls, settings_cls, **_):
            return (CacheSource(settings_cls, {b"LEVEL": b"2", b"hosts": b'["a", "b"]', b"other": b""}),)

    assert (Once().level, Once().host) == (2, "b")


# ---------------------------------------------------------------- what only keys can say


class Inner(BaseModel):
    text: str
    number: int | None
    kind: Literal[1, 2]
    names: list[str]


class Outer(BaseModel):
    flag: bool = Field(alias="is-on")
    inners: list[Inner]
    by_name: dict[str, list[float]]


TEXTS = st.sampled_from(["", "1", "true", "null", "[1]", "{}", '"a"', "a/b", "~1", "ü", "A"])
INNERS = st.builds(
    Inner, text=TEXTS, names=st.lists(TEXTS, max_size=12), number=st.none() | st.integers(0, 9)
)
FLOATS = st.lists(st.floats(allow_nan=False, allow_infinity=False), max_size=2)


@hypothesis_settings(derandomize=True, max_examples=60, deadline=None)
@given(
    st.booleans(), st.lists(INNERS, max_size=3), st.dictionaries(TEXTS.filter(bool) | st.just("0"), FLOATS)
)
def test_a_model_comes_back_from_its_imported_file_and_from_keys_of_json(flag, inners, by_name):
    model = Outer(inners=inners, by_name=by_name, **{"is-on": flag})
    tree = model.model_dump(by_alias=True)
    for values in (imported(tree), {name: json.dumps(value) for name, value in tree.items()}):
        assert model_of(Outer, values) == model


@pytest.mark.parametrize("base", [BaseModel, BaseSettings])
@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (dict[str, Any], {"Debug": False, "l": ["a", {"b": None}], "n": 3, "t": {"0": 1}, "v": "1.10"}),
        (dict, {"a": [], "b": [1.5]}),
        (Any, [True, "a"]),
        (list[str] | str, ["1", "b"]),
        (Sequence[str], ["1", "2"]),
        (Annotated[list[str], NoDecode, SPLIT], []),
        (tuple[str, StrictInt], ["1", 2]),
        (RootModel[list[StrictInt]], [1]),
        (str | None, None),
        (dict[int, str], {"0": "a", "2": "b"}),
        (Annotated[Cat | Dog, Field(discriminator="kind")], {"kind": "cat", "chip": "12"}),
    ],
)
def test_an_imported_value_keeps_its_types(base, annotation, value):
    model = one(annotation, base)
    assert repr(model_of(model, imported({"x": value}))) == repr(model(x=value))


@pytest.mark.parametrize("values", [{"x": '{"0": "a"}'}, {"x/~20": "a"}, {"x/7": "a"}, {"x": '["a"]'}])
def test_a_list_is_read_in_each_form_that_release_0_4_took(values):
    assert model_of(one(Annotated[list[str], NoDecode, SPLIT], BaseSettings), values).x == ["a"]


@pytest.mark.parametrize("annotation", [int, float, int | None, Literal[0, 1]])
def test_a_boolean_is_no_number(annotation):
    with pytest.raises(ValidationError):
        model_of(one(annotation), {"x": "true"})


def test_keys_below_a_key_add_to_its_json_and_contradict_any_other_value():
    assert model_of(one(Pair), {"x": '{"Left": 2}', "x/names/0": "a"}).x == Pair(Left=2, names=["a"])
    with pytest.raises(KeysConflict, match="x has keys below it"):
        model_of(one(Pair), {"x": "2", "x/Left": "3"})


@pytest.mark.parametrize("base", [BaseModel, BaseSettings])
def test_keys_without_a_field_may_have_any_form(base):
    values = {"w": "all", "w/a": "up", "x/w": "all", "x/w/a": "up", "x/Left": "1", "x/": "", "": ""}
    assert model_of(one(Pair, base), values).x == Pair(Left=1)


def refuse(_):
    raise ValueError("give another")


@pytest.mark.parametrize(
    ("annotation", "said"),
    [
        (Annotated[str, AfterValidator(lambda url: urlsplit(url).port)], "x: ValueError in "),
        (Annotated[str, AfterValidator(lambda url: {}[url])], "KeyError in "),
        (Annotated[str, AfterValidator(refuse)], "x: ValueError: give another"),
        (Annotated[str, Field(max_length=3)], "at most 3 characters"),
        (Annotated[Cat | Dog, Field(discriminator="kind")], "union_tag_invalid"),
    ],
)
def test_an_error_has_no_part_of_a_value(annotation, said):
    with pytest.raises((ValidationError, KeyError)) as raised:
        model_of(one(annotation), {"x/kind" if "union" in said else "x": "db://me:hunter2/a@host"})
    assert said in describe(raised.value) and "hunter2" not in describe(raised.value)
