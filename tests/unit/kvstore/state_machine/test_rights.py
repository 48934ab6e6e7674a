"""What the rights of a user cover, against a plain look at each key; and what a refusal says."""

from itertools import product

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore import protocol
from kvstore.base.codes import ADMINISTERS, KEY_RANGE, NO_KEYS, OPERATES, READS, TREE, WRITES
from kvstore.protocol.key_paths import is_at_or_below, normal_path
from kvstore.protocol.users import Right
from kvstore.state_machine.rights import KeySet, Rights, keys_text, span_of
from tests.unit.kvstore.state_machine.plain_transaction import is_in

ALL = (b"\x00", b"\x00")
LETTERS = b"\x00/a0"
# Ranges begin and end at up to three letters. So whatever they leave out begins with one of these keys.
KEYS = [bytes(key) for length in range(1, 5) for key in product(LETTERS, repeat=length)]
SOME_KEY = st.lists(st.sampled_from(LETTERS), min_size=1, max_size=3).map(bytes)
SOME_RANGE = st.tuples(SOME_KEY, st.one_of(st.just(b""), st.just(b"\x00"), SOME_KEY))


@settings(max_examples=300, deadline=None)
@given(st.lists(SOME_RANGE, max_size=5), SOME_RANGE)
def test_a_range_is_covered_if_each_of_its_keys_is_in_one_of_the_ranges(
    granted: list[tuple[bytes, bytes]], asked: tuple[bytes, bytes]
) -> None:
    covered = KeySet(span_of(*each) for each in granted).covers(*span_of(*asked))
    assert covered == all(any(is_in(key, *each) for each in granted) for key in KEYS if is_in(key, *asked))


@settings(max_examples=200, deadline=None)
@given(st.lists(SOME_KEY.map(normal_path), max_size=3), SOME_KEY)
def test_a_tree_has_its_path_and_what_is_below_it(paths: list[bytes], key: bytes) -> None:
    rights = Rights("u", 1, [Right(READS | WRITES, TREE, path, b"") for path in paths])
    assert rights.writes.has(key) == any(is_at_or_below(key, path) for path in paths)


def test_a_tree_has_no_neighbour() -> None:
    rights = Rights("web", 1, [Right(READS, TREE, b"/app", b"")])
    assert rights.reads.covers(*span_of(b"/app", b"")) and rights.reads.covers(*span_of(b"/app/", b"/app0"))
    for neighbour in (b"/app-x", b"/apple", b"/app0", b"/ap", b"/"):
        assert not rights.reads.covers(*span_of(neighbour, b""))
    assert not rights.reads.covers(*span_of(b"/app", b"/app0")), (
        "the range of a recursive watch has neighbours"
    )
    assert not rights.writes.has(b"/app")


def test_rights_that_touch_allow_a_range_over_both() -> None:
    rights = Rights("u", 1, [Right(READS, KEY_RANGE, b"a", b"c"), Right(READS, KEY_RANGE, b"c", b"e")])
    assert rights.may(Right(READS, KEY_RANGE, b"b", b"d"))
    assert not rights.may(Right(READS, KEY_RANGE, b"b", b"f"))


def test_what_is_not_about_keys() -> None:
    nothing, operator, admin = (
        Rights("u", 1, [Right(allows, NO_KEYS, b"", b"")] if allows else [])
        for allows in (0, OPERATES, ADMINISTERS)
    )
    operating, everything = Right(OPERATES, NO_KEYS, b"", b""), Right(READS | WRITES, KEY_RANGE, *ALL)
    assert [each.may(operating) for each in (nothing, operator, admin)] == [False, True, True]
    assert [each.may(everything) for each in (nothing, operator, admin)] == [False, False, True]
    administering = Right(ADMINISTERS, NO_KEYS, b"", b"")
    assert [each.may(administering) for each in (nothing, operator, admin)] == [False, False, True]
    assert admin.may(Right(READS, TREE, b"", b""))


@pytest.mark.parametrize(
    ("key", "range_end", "text"),
    [
        (b"/b", b"", '"/b"'),
        (*ALL, "all keys"),
        (b"/app/", b"/app0", 'all that begins with "/app/"'),
        (b"a", b"\x00", 'all from "a" on'),
        (b"a", b"c", '"a" to "c"'),
        (b"\xff\n\x1b[2J\xc2\x9b", b"", '"\\xff\\x0a\\x1b[2J\\x9b"'),
        ("grün".encode(), b"", '"grün"'),
    ],
)
def test_keys_are_readable_in_a_refusal(key: bytes, range_end: bytes, text: str) -> None:
    assert keys_text(key, range_end) == text


def refusal_of(rights: Rights) -> str:
    code, text = msgpack.unpackb(rights.refusal('write "/b"'))
    assert code == protocol.PERMISSION_DENIED
    return str(text)


def test_a_refusal_says_what_the_user_may_do() -> None:
    app, web = Right(READS, TREE, b"/app", b""), Right(READS | WRITES, TREE, b"/app/web", b"")
    assert refusal_of(Rights("web", 1, [app, web])) == (
        'web may not write "/b": it may read /app, write /app/web'
    )
    assert refusal_of(Rights("web", 1, [])) == 'web may not write "/b": it has no rights'
    others = [
        Right(OPERATES, NO_KEYS, b"", b""),
        Right(WRITES, KEY_RANGE, b"x", b"y"),
        Right(1, TREE, b"", b""),
    ]
    assert refusal_of(Rights("u", 1, others)).endswith(
        'it may operate, only write all that begins with "x", read /'
    )


def test_a_refusal_is_short_however_many_rights_and_long_keys_there_are() -> None:
    rights = [Right(READS, KEY_RANGE, bytes([65 + number]) * 4096, b"\x00") for number in range(50)]
    text = refusal_of(Rights("n" * 255, 1, rights))
    assert len(text.encode()) < 1024 and text.endswith("and 44 more")
