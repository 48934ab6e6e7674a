"""Typed settings: a reader sees one valid model of one revision, whatever is written."""

from __future__ import annotations

import json
from contextlib import contextmanager
from typing import Literal

import pytest
from hypothesis import given
from hypothesis import settings as hypothesis_settings
from hypothesis import strategies as st
from pydantic import BaseModel, Field, model_validator
from pydantic_settings import BaseSettings

from kvstore.cli.formats.tree import flatten
from kvstore.client import Client, Operation
from kvstore.recipes.settings import InvalidSettings, Settings
from kvstore.recipes.settings_fields import fields_of
from tests.harness.waiting import wait_for
from tests.recipes.faces import WAIT_SECONDS


class Pool(BaseModel):
    least: int = 1
    most: int = 5

    @model_validator(mode="after")
    def ordered(self):
        assert self.least <= self.most
        return self


class Shop(BaseModel):
    host: str
    pool: Pool = Pool()


@pytest.fixture
def writer(cluster):
    cluster.tell_time(1_800_000_000)
    with Client(cluster.endpoints) as client:
        client.put("/shop/host", "db1")
        yield client


@contextmanager
def started(face, model=Shop, seconds=WAIT_SECONDS, **options):
    settings = Settings(face.client(timeout_seconds=seconds), "/shop", model, **options)
    try:
        yield face.do(settings.start)
    finally:
        face.do(settings.close)


def test_an_invalid_change_is_logged_without_its_value_and_the_last_valid_model_stays(face, writer, caplog):
    seen = []
    with started(face, on_change=seen.append) as settings:
        both = writer.txn().then(
            Operation.put("/shop/pool/least", "8"), Operation.put("/shop/pool/most", "9")
        )
        valid = both.commit().revision
        wrong = writer.put("/shop/pool/most", "hunter2").revision
        writer.put("/shop/host", "db2")
        assert face.do(settings.catch_up, timeout_seconds=WAIT_SECONDS)
        assert (settings.current, settings.revision) == (Shop(host="db1", pool=Pool(least=8, most=9)), valid)
        assert settings.error.startswith("pool/most: Input should be a valid integer")
        writer.put("/shop/pool/most", "10")
        wait_for(lambda: len(seen) == 3)
        assert [(each.host, each.pool.most) for each in seen] == [("db1", 5), ("db1", 9), ("db2", 10)]
        assert settings.error is None and settings.current is seen[-1]
    author = writer.history.log("/shop/pool/most").entries[1].stamp.author
    assert f"key='/shop/pool/most' revision={wrong} author={author!r}" in caplog.text
    assert "hunter2" not in caplog.text


@pytest.mark.parametrize("source", ["history", "file", "nothing"])
def test_a_program_that_starts_after_an_invalid_change_gets_the_last_valid_model(
    face, writer, source, tmp_path
):
    file = tmp_path / "shop.cache" if source == "file" else None
    with started(face, file=file) as running:
        writer.put("/shop/pool/most", "7")
        writer.delete("/shop/host")
        last = writer.put("/shop/pool/least", "2").revision
        face.do(running.catch_up)
    if source != "history":
        writer.compact(last)
    if source == "nothing":
        with (
            pytest.raises(InvalidSettings, match="below /shop/ are invalid: host: Field required"),
            started(face),
        ):
            pass
        return
    with started(face, file=file) as settings:
        assert settings.current == running.current == Shop(host="db1", pool=Pool(most=7))
        assert settings.error == "host: Field required"
        writer.put("/shop/host", "db3")
        wait_for(lambda: settings.current == Shop(host="db3", pool=Pool(least=2, most=7)))


def test_it_starts_from_its_file_unless_that_is_of_another_model(face, cluster, writer, tmp_path):
    class Other(BaseModel):
        port: int

    with started(face, file=tmp_path / "file"):
        pass
    cluster.lead(None)
    with started(face, seconds=0.2, file=tmp_path / "file") as settings:
        assert settings.current.host == "db1"
    with pytest.raises(InvalidSettings, match="port"), started(face, Other, 0.2, file=tmp_path / "file"):
        pass


def test_the_environment_overrides_the_keys_and_other_keys_do_no_harm(face, writer, monkeypatch):
    class Service(BaseSettings, env_prefix="SHOP_", env_nested_delimiter="__"):
        pool: Pool

    monkeypatch.setenv("SHOP_POOL__MOST", "50")
    writer.put("/shop/pool/most", "3")
    with started(face, Service) as settings:
        writer.put("/shop/pool/least", "20")
        face.do(settings.catch_up)
        assert settings.current.pool == Pool(least=20, most=50) and isinstance(settings.current, Service)


# ---------------------------------------------------------------- from keys to fields


class Inner(BaseModel):
    text: str
    number: int | None
    kind: Literal[1, 2]
    names: list[str]


class Outer(BaseModel):
    flag: bool = Field(alias="is-on")
    inners: list[Inner]
    by_name: dict[str, list[float]]


TEXTS = st.sampled_from(["", "1", "true", "[1]", "{}", '"a"', "a/b", "~1", "ü"])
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
    imported = {key.removeprefix(b"/p/"): value for key, value in flatten(tree, "/p")}
    as_json = {name.encode(): json.dumps(value).encode() for name, value in tree.items()}
    for values in (imported, as_json):
        assert Outer.model_validate(fields_of(Outer, values)) == model


def test_a_key_with_a_value_and_keys_below_it_is_invalid():
    with pytest.raises(ValueError, match="pool/most lies below pool"):
        fields_of(Shop, {b"pool": b'{"least": 2}', b"pool/most": b"3"})
