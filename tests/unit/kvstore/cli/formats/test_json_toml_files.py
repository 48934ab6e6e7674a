"""Trees as JSON and TOML: what is written is read back as the same tree, whatever the tree."""

import json
import math
import tomllib

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.cli.formats import json_toml
from kvstore.cli.formats.tree import OWN_VALUE, Tree, flatten, rebuild
from kvstore.errors import TreeError

TEXT = st.text(st.characters(exclude_categories=["Cs"]), max_size=8)
NAMES = TEXT.filter(lambda name: name != OWN_VALUE)  # which cannot have a list or table
FINITE = st.floats(allow_nan=False, allow_infinity=False)
SCALARS = st.one_of(TEXT, st.booleans(), st.integers(-(2**63), 2**63 - 1), FINITE)
TREES = st.dictionaries(
    NAMES,
    st.recursive(
        SCALARS,
        lambda inner: st.lists(inner, max_size=3) | st.dictionaries(NAMES, inner, max_size=3),
        max_leaves=12,
    ),
    max_size=4,
)


@pytest.mark.nightly
@settings(max_examples=300, deadline=None)
@given(TREES)
def test_any_tree_without_null_survives_toml(tree: Tree) -> None:
    text = json_toml.dump(tree, "toml").decode()
    assert json_toml.parse(text, "toml") == tree
    assert tomllib.loads(text) == tree


@pytest.mark.nightly
@settings(max_examples=200, deadline=None)
@given(TREES)
def test_any_tree_survives_json(tree: Tree) -> None:
    assert json_toml.parse(json_toml.dump(tree, "json").decode(), "json") == tree


@pytest.mark.nightly
@settings(max_examples=200, deadline=None)
@given(TREES, st.sampled_from(("json", "toml")))
def test_file_to_keys_to_file(tree: Tree, format_name: str) -> None:
    read = json_toml.parse(json_toml.dump(tree, format_name).decode(), format_name)
    assert sorted(flatten(read, "/p")) == sorted(flatten(tree, "/p"))


def test_toml_is_written_as_a_person_would() -> None:
    tree: Tree = {
        "debug": False,
        "db": {"host": "a", "pool": {"size": 3}, "empty": {}},
        "only": {"below": {"x": 1}},
    }
    assert json_toml.dump(tree, "toml").decode() == (
        'debug = false\n\n[db]\nhost = "a"\n\n[db.pool]\nsize = 3\n\n[db.empty]\n\n[only.below]\nx = 1\n'
    )


@pytest.mark.parametrize("value", [b"NaN", b"Infinity", b"-Infinity", b"1e400", b"-1e400", b'"NaN"'])
def test_what_is_no_number_in_json_comes_out_as_a_string_and_goes_in_as_it_was(value: bytes) -> None:
    """Whoever put it. Python would write NaN and Infinity, which nobody else reads."""
    for format_name in ("json", "toml"):
        text = json_toml.dump(rebuild([(b"/u/x", value)], "/u"), format_name).decode()
        if format_name == "json":
            assert json.loads(text, parse_constant=pytest.fail) == {"x": value.decode()}
        assert flatten(json_toml.parse(text, format_name), "/u") == [(b"/u/x", value)]


@pytest.mark.parametrize(
    ("format_name", "text"), [("json", '{"a": %s}'), ("toml", "a = %s\n")], ids=("json", "toml")
)
def test_numbers_too_large_or_none_at_all_are_kept_as_they_are_written(format_name: str, text: str) -> None:
    for number in ("1e400", *(("inf", "-inf", "nan") if format_name == "toml" else ("NaN", "-Infinity"))):
        items = flatten(json_toml.parse(text % number, format_name))
        assert items == [(b"/a", number.encode())]
        assert rebuild(items) == {"a": number}


@pytest.mark.parametrize(
    ("written", "stored"),
    [
        ("3.14159265358979323846", b"3.14159265358979323846"),
        ("1e-400", b"1e-400"),
        ("1e-99999999999999999999", b"1e-99999999999999999999"),
        ("1.50", b"1.5"),
        ("0.1", b"0.1"),
    ],
)
def test_no_digit_of_a_number_is_lost(written: str, stored: bytes) -> None:
    for format_name, text in (("json", f'{{"a": {written}}}'), ("toml", f"a = {written}")):
        assert flatten(json_toml.parse(text, format_name)) == [(b"/a", stored)]


def test_a_tree_of_numbers_that_json_has_not_is_refused() -> None:
    with pytest.raises(TreeError, match="no infinite numbers"):
        json_toml.dump({"a": math.inf}, "json")


def test_bytes_that_are_not_utf8_survive_json_and_are_refused_by_toml() -> None:
    tree = rebuild([(b"/p/a", b"\xff")], "/p")
    again = json_toml.parse(json_toml.dump(tree, "json").decode(), "json")
    assert flatten(again, "/p") == [(b"/p/a", b"\xff")]
    with pytest.raises(TreeError, match="not UTF-8"):
        json_toml.dump(tree, "toml")


@pytest.mark.parametrize("tree", [1, "text", ["list"], None])
def test_toml_has_a_table_at_its_root(tree: Tree) -> None:
    assert json.loads(json_toml.dump(tree, "json")) == tree
    with pytest.raises(TreeError, match="root of a TOML file must be a table"):
        json_toml.dump(tree, "toml")
