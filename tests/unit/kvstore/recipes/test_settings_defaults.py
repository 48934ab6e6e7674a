"""A key changes only the field that it names, and a blank value becomes no word."""

from __future__ import annotations  # noqa: TID251 - many programs still write it

from dataclasses import dataclass, field
from typing import Literal, TypedDict

import pytest
from pydantic import (
    AliasChoices,
    BaseModel,
    Field,
    SecretBytes,
    SecretStr,
    create_model,
    field_validator,
    model_validator,
)
from pydantic_settings import BaseSettings

from kvstore.recipes.settings import CacheSource, InvalidSettings, _maker
from kvstore.recipes.settings_errors import KeysConflict
from kvstore.recipes.settings_fields import ModelInput


def read(annotation, default, values, base=BaseModel):
    """Returns the field `db` of a model, and why its keys are refused."""
    model = create_model("Outer", __base__=base, db=(annotation, default))
    keys, make = (
        ModelInput(model, {name.encode(): each.encode() for name, each in values.items()}),
        _maker(model),
    )
    made = keys.fitted(lambda: make(keys))
    return made.db, keys.why_refused(made)


class Database(BaseModel):
    host: str = "localhost"
    port: int = 5432


class Replica(Database):
    host: str = "replica"


@dataclass
class Plain:
    host: str = "localhost"
    port: int = 5432


@dataclass
class Around:
    inner: Plain = field(default_factory=lambda: Plain("replica"))
    mode: str = "null"


class Table(TypedDict):
    host: str
    port: int


class Pair(BaseModel):
    main: Database = Database()


@pytest.mark.parametrize("base", [BaseModel, BaseSettings])
@pytest.mark.parametrize(
    ("annotation", "default", "key", "result"),
    [
        (Database, Database(host="replica"), "db/port", Database(host="replica", port=1)),
        (Database | None, Database(host="replica"), "db/port", Database(host="replica", port=1)),
        (Database, Field(default_factory=Replica), "db/port", Database(host="replica", port=1)),
        (Database, {"host": "replica", "port": 2}, "db/port", Database(host="replica", port=1)),
        (Plain, Plain("replica"), "db/port", Plain("replica", 1)),
        (Around, ..., "db/inner/port", Around(Plain("replica", 1))),
        (Table, {"host": "replica", "port": 2}, "db/port", {"host": "replica", "port": 1}),
        (Pair, Pair(main=Database(host="a")), "db/main/port", Pair(main=Database(host="a", port=1))),
        (Database | Plain, Database(host="replica"), "db/port", Database(port=1)),
    ],
)
def test_one_key_keeps_the_rest_of_a_nested_default(base, annotation, default, key, result):
    assert read(annotation, default, {key: "1"}, base) == (result, None)


def test_the_json_of_a_key_is_the_whole_model():
    assert read(Database, Database(host="replica"), {"db": '{"port": 1}'})[0] == Database(port=1)


class Pool(Database):
    wait: int = 0
    url: str = ""

    @field_validator("wait")
    @classmethod
    def in_milliseconds(cls, seconds):
        return 1000 * seconds

    @model_validator(mode="after")
    def with_url(self):
        self.url = self.url or f"{self.host}:{self.port}"
        return self


def test_a_derived_field_follows_the_key():
    assert read(Pool, Pool(host="replica"), {"db/port": "1"})[0].url == "replica:1"


def test_a_default_that_a_validator_would_change_again_needs_its_key():
    with pytest.raises(KeysConflict, match="db/wait is missing"):
        read(Pool, Pool(wait=3), {"db/port": "1"})
    assert read(Pool, Pool(wait=3), {"db/port": "1", "db/wait": "3"})[0].wait == 3000


class Connected(Database):
    context: object = None

    @model_validator(mode="after")
    def with_context(self):
        self.context = object()
        return self


@dataclass
class Stamped(Plain):
    made: object = field(init=False, default_factory=object)


@pytest.mark.parametrize("model", [Connected, Stamped])
def test_a_field_that_its_class_makes_anew_each_time_needs_no_key(model):
    made = read(model, Field(default_factory=lambda: model(host="replica")), {"db/port": "1"})[0]
    assert (made.host, made.port) == ("replica", 1)


class Prefixed(BaseSettings, env_prefix="CASE_DB_"):
    host: str = "localhost"
    port: int = 5432


class Bare(BaseSettings):
    port: int = 5432


@pytest.mark.parametrize("values", [{"db/port": "1"}, {"db": '{"port": 1}'}])
def test_a_nested_model_with_a_prefix_prefers_its_variables(monkeypatch, values):
    monkeypatch.setenv("CASE_DB_PORT", "6432")
    monkeypatch.setenv("PORT", "6432")
    assert read(Prefixed, ..., values, BaseSettings)[0].port == 6432
    assert read(Prefixed, ..., values)[0].port == read(Bare, ..., values, BaseSettings)[0].port == 1


class Aliased(Prefixed):
    port: int = Field(5432, validation_alias=AliasChoices("case_db_number", "port"))


class WithoutVariables(Prefixed):
    @classmethod
    def settings_customise_sources(cls, settings_cls, init_settings, **_):
        return (init_settings,)


@pytest.mark.parametrize("model", [Aliased, WithoutVariables])
def test_no_variable_counts_that_lacks_the_prefix_or_that_the_model_does_not_read(monkeypatch, model):
    monkeypatch.setenv("CASE_DB_PORT", "6432")
    monkeypatch.setenv("PORT", "6432")
    assert read(model, ..., {"db/port": "1"}, BaseSettings)[0].port == 1


def test_a_key_lets_no_variable_into_another_field_of_a_default(monkeypatch):
    monkeypatch.setenv("CASE_DB_HOST", "main")
    assert read(Prefixed, Prefixed(host="replica"), {"db/port": "1"}, BaseSettings)[0].host == "replica"


@pytest.mark.parametrize("annotation", [str, SecretStr, bytes, SecretBytes, str | int])
def test_null_is_refused_where_it_would_become_a_text(annotation):
    assert 'Literal["null"] | str' in read(annotation, ..., {"db": "null"})[1]


@pytest.mark.parametrize(
    ("annotation", "default", "key", "result"),
    [
        (str | None, "", "db", None),
        (str, "null", "db", "null"),
        (Literal["null"] | str, ..., "db", "null"),
        (Around, ..., "db/mode", Around()),
    ],
)
def test_null_is_taken_where_the_model_has_a_meaning_for_it(annotation, default, key, result):
    assert read(annotation, default, {key: "null"}) == (result, None)


def test_a_cache_source_refuses_null_unless_a_variable_overrides_it(monkeypatch):
    class Once(BaseSettings, env_prefix="CASE_"):
        password: SecretStr

        @classmethod
        def settings_customise_sources(cls, settings_cls, env_settings, **_):
            return env_settings, CacheSource(settings_cls, {b"password": b"null"})

    with pytest.raises(InvalidSettings, match="password: it is null"):
        Once()
    monkeypatch.setenv("CASE_PASSWORD", "secret")
    assert Once().password.get_secret_value() == "secret"


def test_the_trial_of_a_cache_source_leaves_the_values_of_other_sources_alone(monkeypatch):
    class Doubling(Database):
        @model_validator(mode="before")
        @classmethod
        def double(cls, given):
            given["port"] *= 2
            return given

    class Once(BaseSettings, env_prefix="CASE_"):
        db: Doubling

        @classmethod
        def settings_customise_sources(cls, settings_cls, env_settings, **_):
            return env_settings, CacheSource(settings_cls, {})

    monkeypatch.setenv("CASE_DB", '{"port": 3}')
    assert Once().db.port == 6
