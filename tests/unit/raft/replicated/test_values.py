"""Values come back with their types and with what they share, or are refused by name."""

from collections import Counter, OrderedDict, defaultdict, deque
from contextlib import suppress
from dataclasses import dataclass, field, make_dataclass
from os import environ
from random import Random

import msgpack
import pytest

from raft import Outdated, Unstorable
from raft.replicated import notes
from raft.replicated.calls import Calls
from raft.replicated.values import STEP_BYTES, Reader, Values, Writer
from tests.unit.raft.replicated.stock import LEAVES, Box, Label, Point, Stock

VALUES = Calls(Stock).values
FIRST = int(environ.get("ASSENT_FUZZ_SEED", 0))
SEEDS = range(FIRST, FIRST + 300 * int(environ.get("ASSENT_FUZZ_SECONDS", 1)))


def drawn(rng, depth=3):
    if not depth or rng.random() < 0.2:
        return rng.choice(LEAVES)
    items, key = [drawn(rng, depth - 1) for _ in range(rng.randrange(4))], rng.choice(LEAVES)
    pairs = {(number, key): item for number, item in enumerate(items)}
    holders = items, tuple(items), deque(items, 5), pairs, OrderedDict(pairs), Box(items), Point(items, key)
    others = {Label(key)}, frozenset([key]), Counter({key: -1}), bytearray(rng.randbytes(1500))
    return rng.choice(holders + others)


def test_drawn_values_come_back_wherever_they_are_cut():
    for seed in SEEDS:
        rng = Random(seed)
        items = [drawn(rng), drawn(rng)]
        data, reader, step = b"".join(Writer(VALUES, items, "x").slices()), Reader(VALUES), rng.randint(1, 40)
        for start in range(0, len(data), step):
            reader.feed(data[start : start + step])
        copy = reader.finish()
        assert repr(copy) == repr(items) == repr(VALUES.decode(VALUES.encode(items, "x"))), seed
        assert list(VALUES.scan(copy, "x")) == list(VALUES.scan(items, "x")), seed


def test_damaged_bytes_raise_only_the_two_stated_errors():
    for seed in SEEDS:
        rng = Random(seed)
        data = bytearray(VALUES.encode([drawn(rng)], "x"))
        with pytest.raises(ValueError):
            VALUES.decode(bytes(data[: rng.randrange(len(data))]))
        data[rng.randrange(min(60, len(data)))] = rng.randrange(256)
        with suppress(ValueError, Outdated):
            VALUES.decode(bytes(data))


def test_a_spare_place_that_is_a_number_is_damage():
    data = VALUES.encode([Box(1)], "x")
    said = notes.at_end_of(data)
    damaged = msgpack.packb([*msgpack.unpackb(said)[:2], [7]])
    stream = data[: -4 - len(msgpack.packb(said))]
    with pytest.raises(ValueError, match="no stored values"):
        VALUES.decode(stream + msgpack.packb(damaged) + len(damaged).to_bytes(4))


def test_shared_objects_cycles_and_long_chains_come_back():
    first = last = Box(None)
    for _ in range(5000):
        last = Box(last)
    first.content = last
    by_id, (last,) = VALUES.decode(VALUES.encode([{1: first}, (last,)], "x"))
    assert by_id[1].content is last


@pytest.mark.parametrize(
    "make", [lambda: set(range(20_000)), lambda: {n: [] for n in range(9000)}, lambda: bytearray(4 << 20)]
)
def test_a_large_value_takes_many_small_steps(make):
    slices = list(Writer(VALUES, [make()], "x").slices())
    assert len(slices) > 8 and max(map(len, slices)) <= STEP_BYTES
    assert VALUES.decode(b"".join(slices)) == [make()]


@pytest.mark.parametrize("kind", [set, frozenset])
@pytest.mark.parametrize("size", [0, 300])
def test_a_fingerprint_has_the_elements_of_a_set_and_not_their_order(kind, size):
    sets = [kind([*range(2, size), *each]) for each in ([0, 4096], [4096, 0], [4096, 1])]
    assert list(sets[0]) != list(sets[1])
    one, same, other = (list(VALUES.scan([each], "x")) for each in sets)
    assert one == same != other


@pytest.mark.parametrize(
    ("value", "text"),
    [
        ({"a": [1, Box(object())]}, r"self.items\['a'\]\[1\].content cannot .* type object"),
        (defaultdict(int), "self.items cannot .*setdefault"),
        (type("Name", (str,), {})(), "type Name"),
        (make_dataclass("Box", [])(), "stored_types"),
        (make_dataclass("Node", [], eq=False)(), "frozen"),
    ],
)
def test_a_refusal_names_the_place_and_the_type(value, text):
    with pytest.raises(Unstorable, match=text):
        VALUES.encode([{"items": value}], "self")


def test_the_constructor_of_a_named_tuple_does_not_run_again():
    class Cents(Point):
        def __new__(cls, euros):
            return super().__new__(cls, 100 * euros)

    values = Values([Cents])
    assert values.decode(values.encode([Cents(1)], "x")) == [(100, 0)]


def test_a_new_field_gets_its_default_and_stops_an_older_reader_once_it_is_used():
    old = make_dataclass("Box", ["content"])
    assert VALUES.decode(Values([old]).encode([old(1)], "x")) == [Box(1, [])]
    assert Values([old]).decode(VALUES.encode([Box(1)], "x")) == [old(1)]
    with pytest.raises(Outdated, match=r"Box\.tags"):
        Values([old]).decode(VALUES.encode([Box(1), Box(2, ["new"])], "x"))


def test_a_field_that_is_a_property_without_a_setter_comes_back():
    cls = make_dataclass("Square", ["side", ("area", int, field(init=False))])
    cls.area = property(lambda self: self.side**2)
    values = Values([cls])
    assert values.decode(values.encode([cls(3)], "x"))[0].area == 9


def test_an_argument_that_no_replica_could_read_is_refused():
    class Hashed:
        __slots__ = ("known",)

    @dataclass(frozen=True)
    class Key(Hashed):
        name: str

        def __post_init__(self):
            object.__setattr__(self, "known", hash(self.name))

        def __hash__(self):
            return self.known

    with pytest.raises(Unstorable, match="cannot be read back"):
        Values([Key]).encode([{Key("a"): 1}], "x", is_for_all=True)


def test_whatever_fails_while_a_value_is_read_is_a_refusal():
    """Any other error would end each replica, and again at each start."""
    key = make_dataclass("Key", ["parts"], frozen=True, namespace={"__hash__": lambda self: self.parts[0]})
    mean = make_dataclass("Mean", ["count", ("value", float, field(init=False))])
    mean.value = property(lambda self: 1 / self.count)
    values, keyed = Values([key, mean]), {key(parts := [1]): 1}
    parts.clear()
    for value, text in (keyed, "IndexError"), (mean(0), "ZeroDivisionError"), ({10**5000: ...}, "ellipsis"):
        with pytest.raises(Unstorable, match=text):
            values.encode([value], "x")
    with pytest.raises(Unstorable, match="ZeroDivisionError"):
        list(values.scan([mean(0)], "x"))
