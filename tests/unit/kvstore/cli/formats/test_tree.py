"""Trees as keys and back: equal in every bit, or refused with the place named."""

import json
import tomllib
from typing import Any

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from kvstore.cli.formats.tree import OWN_VALUE, Tree, decode_value, encode_value, flatten, rebuild
from kvstore.errors import TreeError


def keys(tree: Tree, prefix: str = "/") -> dict[str, str]:
    return {key.decode(): value.decode() for key, value in flatten(tree, prefix)}


def same(one: Any, other: Any) -> bool:
    """Equal with equal types, so that 1, 1.0 and True are three things."""
    return json.dumps(one, sort_keys=True) == json.dumps(other, sort_keys=True)


def test_a_configuration_becomes_readable_keys() -> None:
    tree: Tree = {
        "app": {"timeout": 30, "name": "shop", "debug": False, "ratio": 0.5, "owner": None},
        "servers": [{"host": "a", "port": 1}, {"host": "b", "port": 2}],
    }
    assert keys(tree, "/config/") == {
        "/config/app/timeout": "30",
        "/config/app/name": "shop",
        "/config/app/debug": "false",
        "/config/app/ratio": "0.5",
        "/config/app/owner": "null",
        "/config/servers/0/host": "a",
        "/config/servers/0/port": "1",
        "/config/servers/1/host": "b",
        "/config/servers/1/port": "2",
    }
    assert same(rebuild(flatten(tree, "config"), "/config"), tree)


@pytest.mark.parametrize(
    ("leaf", "text"),
    [
        ("plain", "plain"),
        ("", ""),
        ("1.10", "1.10"),
        ("2.36-9+deb12u4", "2.36-9+deb12u4"),
        (" 30", " 30"),
        ("yes", "yes"),
        ('say "hi"', 'say "hi"'),
        ('"quoted"', '"quoted"'),
        ("a\nb", "a\nb"),
        ("NaN", "NaN"),
        ("-Infinity", "-Infinity"),
        (30, "30"),
        (-7, "-7"),
        (10**40, "1" + "0" * 40),
        (1.0, "1.0"),
        (1e300, "1e+300"),
        (True, "true"),
        (None, "null"),
        ({}, "{}"),
        ([], "[]"),
    ],
)
def test_a_leaf_is_kept_as_text_that_tells_its_type(leaf: Any, text: str) -> None:
    """No string has quotes that are not its own."""
    assert encode_value(leaf) == text
    assert same(decode_value(text), leaf)


@pytest.mark.parametrize(("text", "number"), [("30", 30), ("true", True), ("null", None), ("{}", {})])
def test_a_string_is_stored_without_quotes_and_those_of_0_1_0_are_understood(text: str, number: Tree) -> None:
    """A program that reads the key gets 30. Release 0.1.0 stored "30", and exported it as a string."""
    assert encode_value(text) == text
    assert same(decode_value(text), number)
    assert decode_value(f'"{text}"') == text


@settings(max_examples=200, deadline=None)
@given(
    st.one_of(
        st.text(st.sampled_from('0123456789.-+eE"\\{}[]ntrufalse NIy\n'), max_size=8), st.text(max_size=8)
    )
)
def test_no_text_is_lost(text: str) -> None:
    """What somebody has put by hand comes back as the same text, but for the quotes of release 0.1.0."""
    found = decode_value(text)
    assert encode_value(found) == text or text == json.dumps(found, ensure_ascii=False)


@pytest.mark.parametrize(
    ("name", "segment"),
    [
        ("a/b", "a~1b"),
        ("~", "~"),
        ("~user", "~user"),
        ("~0", "~00"),
        ("~1", "~01"),
        ("~2", "~02"),
        ("~/", "~~1"),
        ("~~0", "~~00"),
        ("/", "~1"),
        ("", ""),
        ("ключ", "ключ"),
        ("0", "~20"),
        ("00", "00"),
        ("1", "1"),
    ],
)
def test_a_name_is_escaped_only_where_it_must_be(name: str, segment: str) -> None:
    tree: Tree = {"t": {name: "v"}}
    assert keys(tree) == {f"/t/{segment}": "v"}
    assert rebuild(flatten(tree)) == tree


def test_tables_and_lists_are_told_apart() -> None:
    tree: Tree = {
        "list": ["a", "b"],
        "table": {"1": "b", "0": "a"},
        "ports": {"80": "http", "443": "https"},
        "nested": [[], [[]], {}, [{}], {"0": {"0": []}}],
        "marked": {"~20": 1, "0": 2},
    }
    assert keys(tree)["/table/~20"] == "a"
    assert keys(tree)["/ports/80"] == "http"
    assert rebuild(flatten(tree)) == tree


def test_a_list_is_in_order_whatever_the_order_of_its_keys() -> None:
    tree: Tree = {"l": list(range(25))}
    assert rebuild(sorted(flatten(tree))) == tree
    assert rebuild(reversed(flatten(tree))) == tree


def test_what_is_left_of_a_list_after_a_delete_is_a_table() -> None:
    items = [item for item in flatten({"l": ["a", "b", "c"]}) if item[0] != b"/l/1"]
    assert rebuild(items) == {"l": {"0": "a", "2": "c"}}


def test_slashes_around_a_prefix_matter_nowhere() -> None:
    for prefix in ("/app", "app", "/app/", "app/"):
        assert flatten({"x": 1}, prefix) == [(b"/app/x", b"1")]
        assert rebuild([(b"/app/x", b"1")], prefix) == {"x": 1}
    for prefix in ("", "/", "//"):
        assert flatten({"x": 1}, prefix) == [(b"/x", b"1")]


def test_a_leaf_or_an_empty_tree_at_the_prefix_is_one_key() -> None:
    leaves: list[Tree] = [5, "text", {}, []]
    for leaf in leaves:
        [(key, _)] = flatten(leaf, "/a")
        assert key == b"/a"
        assert rebuild(flatten(leaf, "/a"), "/a") == leaf
    assert flatten({}, "/") == []
    assert rebuild([], "/") == {}
    assert rebuild([], "/a") == {}


def test_bytes_that_are_no_text_survive_export_and_import() -> None:
    items = [(b"/a/\xff\xfe", b"\x80binary"), (b"/a/b", "é".encode())]
    tree = json.loads(json.dumps(rebuild(items, "/a")))
    assert sorted(flatten(tree, "/a")) == sorted(items)


def test_toml_comes_back_as_it_was_but_for_its_dates_and_infinities() -> None:
    text = 'title = "x"\nwhen = 2024-05-06T07:08:09Z\nday = 2024-05-06\n[a.b]\nc = [1, 2.5, inf]\n'
    tree = tomllib.loads(text)
    expected = {**tree, "when": "2024-05-06T07:08:09+00:00", "day": "2024-05-06"}
    expected["a"] = {"b": {"c": [1, 2.5, "Infinity"]}}
    assert rebuild(flatten(tree)) == expected


@pytest.mark.parametrize(
    ("tree", "where"),
    [
        ({"a": {"b": b"bytes"}}, "/a/b"),
        ({"a": {1: 2}}, "/a"),
        ({"a": {"b"}}, "/a"),
        ({"a": 1j}, "/a"),
        ({"a": "\ud800"}, "/a"),
        ({"\udcc3\udca9": 1}, "udcc3"),
        ({"a": 10**5000}, "/a"),
        (5, "/"),
        ([], "/"),
        (None, "/"),
    ],
)
def test_what_cannot_be_kept_is_refused_with_its_place(tree: Any, where: str) -> None:
    with pytest.raises(TreeError) as caught:
        flatten(tree)
    assert where in caught.value.where


@pytest.mark.parametrize(
    ("items", "where"),
    [
        ([(b"/t/~value", b"1"), (b"/t/a", b"2")], "/t/~value"),
        ([(b"a", b"1")], "a"),
        ([(b"/t/~0x", b"1")], "/t/~0x"),
        ([(b"/t/~2x", b"1")], "/t/~2x"),
    ],
)
def test_keys_that_are_no_tree_are_refused_never_changed(
    items: list[tuple[bytes, bytes]], where: str
) -> None:
    with pytest.raises(TreeError) as caught:
        rebuild(items)
    assert where in caught.value.where


@pytest.mark.parametrize("below", [b"/a/b", b"/a/0", b"/a/b/c"])
@pytest.mark.parametrize("value", [b"1", b"{}", b"null", b"x"])
def test_a_key_with_a_value_and_keys_below_it_has_a_name_for_its_value(below: bytes, value: bytes) -> None:
    items = [(b"/a", value), (below, b"2")]
    for order in (items, items[::-1]):
        tree: Any = rebuild(order)
        assert tree["a"][OWN_VALUE] == decode_value(value.decode())
        assert sorted(flatten(tree)) == sorted(items)
    assert sorted(flatten(rebuild(items, "/a"), "/a")) == sorted(items)


@pytest.mark.parametrize("tree", [{OWN_VALUE: 1}, {"a": {OWN_VALUE: {"b": 1}}}, {"a": {OWN_VALUE: [1]}}])
def test_only_a_single_value_can_be_that_of_a_key(tree: Tree) -> None:
    with pytest.raises(TreeError, match="~value must be a single value"):
        flatten(tree)


def test_a_key_beside_the_prefix_is_refused() -> None:
    with pytest.raises(TreeError):
        rebuild([(b"/apple", b"1")], "/app")


def test_a_deep_tree_needs_no_deep_stack() -> None:
    tree: Tree = 1
    for _ in range(2000):
        tree = {"d": tree}
    again = rebuild(flatten(tree))
    for _ in range(2000):
        assert isinstance(again, dict)
        again = again["d"]
    assert again == 1


NAMES = st.one_of(
    st.text("~/012ab", max_size=4), st.text(st.characters(exclude_categories=["Cs"]), max_size=4)
)
LEAVES = st.one_of(
    st.none(),
    st.booleans(),
    st.integers(),
    st.floats(allow_nan=False, allow_infinity=False),
    st.text('0123456789."trué{}[]', max_size=6),
)
TREES = st.dictionaries(
    NAMES,
    st.recursive(
        LEAVES,
        lambda inner: st.one_of(st.lists(inner, max_size=4), st.dictionaries(NAMES, inner, max_size=4)),
        max_leaves=20,
    ),
    max_size=4,
)


@settings(max_examples=150, deadline=None)
@example({"": '"0"'}, "/")
@given(TREES, st.sampled_from(["/", "/app/config"]))
def test_any_tree_comes_back_equal_from_its_keys(tree: dict[str, Tree], prefix: str) -> None:
    items = flatten(tree, prefix)
    assert len(dict(items)) == len(items)
    again = rebuild(sorted(items), prefix)
    assert sorted(flatten(again, prefix, keep_types=True)) == sorted(items)
    # A text such as "0", with its quotes, is how `keep_types` stores a string. Only that stores it so again.
    texts = [value.decode() for _, value in items]
    if not any(text.startswith('"') and decode_value(text) != text for text in texts):
        assert sorted(flatten(again, prefix)) == sorted(items)
        assert same(with_strings(again), with_strings(tree))


def with_strings(tree: Tree) -> Tree:
    """The tree with each leaf as its text: a string may have become the number that it looks like."""
    if isinstance(tree, dict) and tree:
        return {name: with_strings(child) for name, child in tree.items()}
    if isinstance(tree, list) and tree:
        return [with_strings(child) for child in tree]
    return encode_value(tree)


SEGMENTS = st.lists(st.text("~012/", max_size=3), min_size=1, max_size=3)


@settings(max_examples=150, deadline=None)
@given(st.dictionaries(SEGMENTS.map("/".join), st.sampled_from(["1", "x", "{}", '"1"']), max_size=5))
def test_any_keys_come_back_equal_or_are_refused(found: dict[str, str]) -> None:
    items = {f"/{path}".encode(): value.encode() for path, value in found.items()}
    try:
        tree = rebuild(items.items())
    except TreeError:
        return
    again = dict(flatten(tree))
    assert again.keys() == items.keys()
    assert all(again[key] == value or value == b'"1"' for key, value in items.items())
