"""Types as Python 3.15 writes them, and keys in another spelling."""

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, ClassVar, TypedDict  # noqa: TID251

import pydantic
import pytest
from pydantic import BaseModel, Field, model_validator
from pydantic_settings import BaseSettings

from kvstore.recipes.settings import _maker
from kvstore.recipes.settings_errors import KeysConflict
from kvstore.recipes.settings_fields import ModelInput

if TYPE_CHECKING:
    from ssl import SSLContext

type Maybe[T] = T | None
type Same[T] = T
type Table[Value, Key = str] = dict[Key, Value]


def made(model, values):
    keys = ModelInput(model, {name.encode(): each.encode() for name, each in values.items()})
    make = _maker(model)
    return keys.fitted(lambda: make(keys)), keys.ignored


def read(annotation, default, values):
    return made(pydantic.create_model("Outer", db=(annotation, default)), values)[0].db


class Early(BaseModel):
    db: Late = Field(default_factory=lambda: Late(host="prod"))


class EarlySettings(BaseSettings):
    db: Late = Field(default_factory=lambda: Late(host="prod"))


@pydantic.dataclasses.dataclass
class EarlyData:
    db: Late = Field(default_factory=lambda: Late(host="prod"))


class Late(BaseModel):
    host: str = "localhost"
    port: int = 5432


class Typed(TypedDict, total=False):
    host: str
    port: int


@dataclass
class Generic[Port]:
    host: str = "localhost"
    port: Port | None = None
    context: ClassVar[SSLContext | None] = None


@pytest.mark.parametrize("model", [Early, EarlySettings])
def test_a_class_that_is_defined_later_keeps_its_default(model):
    assert made(model, {"db/port": "1"})[0].db == Late(host="prod", port=1)


def test_so_it_does_in_a_dataclass():
    assert read(EarlyData, ..., {"db/db/port": "1"}).db == Late(host="prod", port=1)


@pytest.mark.parametrize(
    ("annotation", "default", "expected"),
    [
        (Maybe[Late], Late(host="prod"), Late(host="prod", port=1)),
        (Same[Maybe[Late]], Late(host="prod"), Late(host="prod", port=1)),
        (Typed, frozendict(host="prod"), {"host": "prod", "port": 1}),
        (Generic[int], Generic("prod"), Generic("prod", 1)),
        (Table[str], {"host": "prod"}, {"port": "1"}),
    ],
)
def test_a_key_means_the_same_however_the_type_is_spelt(annotation, default, expected):
    assert read(annotation, default, {"db/port": "1"}) == expected


def test_a_class_that_stays_unknown_is_refused_only_if_a_default_would_be_lost():
    class Lost(BaseModel):
        db: Nowhere = {"host": "prod"}  # noqa: F821
        other: Nowhere  # noqa: F821

    assert ModelInput(Lost, {b"other/port": b"1"}).fields()["other"].keys() == {"port"}
    with pytest.raises(KeysConflict, match="model_rebuild"):
        ModelInput(Lost, {b"db/port": b"1"}).fields()


class Server(BaseModel):
    require_tls: bool = False
    max_age: int = 0
    maxage: int = 0


@pytest.mark.parametrize("name", ["require-tls", "requireTls", "REQUIRE_TLS"])
@pytest.mark.parametrize("extra", ["ignore", "forbid", "allow"])
def test_a_key_in_another_spelling_sets_its_field(name, extra):
    class Model(Server, extra=extra):
        pass

    model, ignored = made(Model, {name: "true"})
    assert (model.require_tls, ignored) == (True, {})
    assert model.model_extra == ({name: "true"} if extra == "allow" else None)


def test_it_sets_no_field_that_has_its_own_key_and_none_of_two():
    model, ignored = made(Server, {"require_tls": "false", "require-tls": "true", "max-age": "5"})
    assert (model, ignored.keys()) == (Server(), {"require-tls", "max-age"})


def test_two_other_spellings_must_agree():
    assert made(Server, {"require-tls": "true", "requireTls": "true"})[0].require_tls
    with pytest.raises(KeysConflict, match="delete either"):
        made(Server, {"require-tls": "true", "requireTls": "false"})


def test_a_validator_still_gets_such_a_key():
    class Model(BaseModel, extra="forbid"):
        time_out: int

        @model_validator(mode="before")
        @classmethod
        def in_milliseconds(cls, data):
            return {"time_out": int(data["Time-Out"]) * 1000}

    assert made(Model, {"Time-Out": "2"})[0].time_out == 2000


@pytest.mark.parametrize("mode", ["before", "wrap"])
def test_a_key_that_a_validator_takes_is_left_to_it_and_no_other(mode):
    def in_seconds(cls, data, handler):
        data.setdefault("max_age", int(data.pop("maxAge")) // 1000)
        return handler(data)

    take = in_seconds if mode == "wrap" else lambda cls, data: in_seconds(cls, data, dict)

    class Model(BaseModel, extra="forbid"):
        max_age: int = 0
        require_tls: bool = False
        convert = model_validator(mode=mode)(classmethod(take))

    model, _ = made(Model, {"maxAge": "5000", "require-tls": "true"})
    assert (model.max_age, model.require_tls) == (5, True)


def test_a_key_that_was_put_aside_and_a_foreign_folder_set_nothing():
    assert made(Server, {"_require_tls": "true", "Require-Tls/level": "1"})[0] == Server()


def test_the_arguments_of_a_generic_dataclass_count():
    assert read(Generic[list[str]], ..., {"db/port/0": "1"}).port == ["1"]


def test_a_type_that_only_a_function_knows_is_that_of_its_default():
    class Local(BaseModel):
        host: str = "localhost"
        port: int = 5432

    @dataclass
    class Holder:
        db: "Local" = field(default_factory=lambda: Local(host="prod"))  # noqa: UP037
        tags: "dict[str, Local] | None" = None  # noqa: UP037

    class Model(BaseModel):
        holder: Holder

    assert made(Model, {"holder/db/port": "1"})[0].holder.db == Local(host="prod", port=1)


@pytest.mark.parametrize("base", [BaseModel, BaseSettings])
def test_the_own_key_wins_beside_a_validator_that_needs_its_info(base):
    class Model(base):
        max_age: int = 0
        check = model_validator(mode="before")(classmethod(lambda cls, data, info: data))

    assert made(Model, {"max_age": "60", "max-age": "5"})[0].max_age == 60
    assert made(Model, {"max-age": "5"})[0].max_age == 5
