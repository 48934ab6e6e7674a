"""Values that cannot change are shared, nested deeply, or used as keys."""

from dataclasses import dataclass, field
from datetime import UTC, datetime, time, timedelta, tzinfo
from decimal import Decimal
from enum import Enum
from random import Random

import pytest

from raft import Unstorable
from raft.replicated.values import Values
from tests.unit.raft.replicated.programs import Program
from tests.unit.raft.replicated.stock import LEAVES, Box, Label, Point


@dataclass(frozen=True)
class Series:
    labels: dict

    def __hash__(self):
        return hash(frozenset(self.labels.items()))


@dataclass(frozen=True)
class Node:
    id: int
    others: list = field(compare=False)


def values():
    return Values([Box, Label, Point, Series, Node, *map(type, LEAVES)])


def fingerprint(value):
    *_, last = values().scan([value], "x")
    return last


def copy_of(value):
    (copy,) = values().decode(values().encode([value], "x", is_for_all=True))
    return copy


def nested(make, count, last=()):
    for _ in range(count):
        last = make(last)
    return last


COSTLY = {
    "stages": lambda: nested(lambda last: (Label(last), Point(last), Label(last)), 200),
    "stages around a list": lambda: nested(lambda last: (last, last), 200, []),
    "chain": lambda: nested(lambda last: Point([], last), 3000),
    "each link of a chain": lambda: nested(lambda links: [*links, Label(links[-1])], 1000, [()]),
    "text": lambda: ["é" * 50_000, b"e" * 50_000] * 2000,
    "numbers": lambda: [1 << 400_000, Decimal("1" * 50_000)] * 2000,
}


@pytest.mark.parametrize("name", COSTLY)
def test_the_cost_grows_with_the_objects(name):
    value = COSTLY[name]()
    data = values().encode([value], "x", is_for_all=True)
    assert len(data) < 900_000
    (copy,) = values().decode(data)
    assert fingerprint(copy) == fingerprint(value)


def test_snapshots_of_shared_values_do_not_grow_with_each_restore():
    program, sizes = Program(), []
    program.put("[bytes(100_000)] * 999")
    for _ in range(3):
        sizes.append(len(data := program.snapshot()))
        program = Program().restore(data, step=999)
    assert program.items == [[bytes(100_000)] * 999] and max(sizes) < 900_000 and sizes[1] == sizes[2]


def graph(rng):
    pool, holders = [*LEAVES, "long" * 999], []
    for _ in range(rng.randrange(30)):
        parts = rng.choices(pool[-6:], k=rng.choice([1, 2, 2, 40 if rng.random() < 0.3 else 1]))
        made = rng.choice([tuple(parts), Label(tuple(parts)), Point(*parts[:2]), parts, Box(parts)])
        pool.append(nested(Label, rng.choice([0, 0, 0, 45]), made))
        holders += [parts] if type(made) in (list, Box) else []
    for holder in holders[: rng.randrange(3)]:
        holder.append(rng.choice(pool[-4:]))  # makes cycles
    return pool[-3:]


def is_equal(one, other):
    """Also with the same mutable values shared, and without recursion or any use of a scanner."""
    kinds, pairs, seen, partners = values().by_type, [(one, other)], set(), {}
    while pairs:
        one, other = pairs.pop()
        kind = kinds.get(type(one))
        if type(one) is not type(other):
            return False
        if kind is None or not (kind.nests or kind.content):
            if repr(one) != repr(other):
                return False
        elif (id(one), id(other)) not in seen:
            seen.add((id(one), id(other)))
            for key, partner in ((id(one), other), (id(other), one)) if kind.content else ():
                if partners.setdefault(key, partner) is not partner:
                    return False
            parts = (kind.content(it)[1] if kind.content else kind.parts(it) for it in (one, other))
            pairs += zip(*parts, strict=True)
    return True


@pytest.mark.nightly
def test_drawn_graphs_come_back_with_one_fingerprint():
    for seed in range(60):
        value = graph(Random(seed))
        copy = copy_of(value)
        assert is_equal(value, copy) and fingerprint(copy) == fingerprint(value), seed


def test_a_fingerprint_sees_a_change_within_a_cycle_and_where_it_leads():
    marks = set()
    for target, number in ((0, 1), (1, 1), (1, 2)):
        boxes = [Box(None), Box(None)]
        boxes[0].content, boxes[1].content = boxes[1], [boxes[target], number]
        marks.add(fingerprint(boxes[0]))
    assert len(marks) == 3


def test_a_cycle_through_a_set_has_one_fingerprint_in_any_order():
    nodes = [Node(number, []) for number in range(40)]
    for node in nodes:
        node.others.append(nodes[node.id - 1])
    one, other = set(nodes), {*nodes, *range(999)}
    for number in range(999):
        other.remove(number)
    assert list(one) != list(other) and fingerprint(one) == fingerprint(other)


def test_the_steps_grow_with_the_members_that_name_their_frozen_team():
    steps = []
    for count in (500, 2000):
        members = [Box(None) for _ in range(count)]
        team = Label(tuple(members))
        for member in members:
            member.content = team
        steps.append(len(list(values().scan([team], "x"))))
        assert fingerprint(copy_of(team)) == fingerprint(team)
    assert steps[1] < 6 * steps[0]


def test_a_frozen_value_that_contains_itself_is_refused():
    label = Label(None)
    object.__setattr__(label, "text", (label,))
    with pytest.raises(Unstorable, match="contains itself"):
        copy_of(label)
    assert fingerprint(label)


def test_keys_that_hash_their_mutable_parts_come_back():
    keys = [Series({"host": number}) for number in range(700)]
    value = [{"first": 0, **dict.fromkeys(keys, 1)}, {(key,) for key in keys}, {Series({keys[0]: 1}): 2}]
    copy = copy_of(value)
    assert copy == value and list(copy[0]) == list(value[0])
    keys[1].labels["host"] = 0
    with pytest.raises(Unstorable, match="have become equal"):
        copy_of(dict.fromkeys(value[1]))


@pytest.mark.parametrize(
    "wrap", [lambda key: (key,), Point, lambda key: Label((1, (key,))), lambda key: Series({"in": (key,)})]
)
def test_a_tuple_keeps_no_hash_of_parts_that_were_still_empty(wrap):
    """A tuple remembers its first hash. The inner dict lies before the table that needs it."""
    inner = {Series({"host": 1}): 1}
    key = wrap(Series(inner))
    _, table, held = copy_of([inner, {key: 2}, key])
    assert table.get(key) == table.get(held) == 2


def test_a_frozenset_is_refused_only_if_it_hashes_mutable_parts():
    (node,) = copy_of(frozenset([Node(1, [2])]))
    assert node.others == [2]
    with pytest.raises(Unstorable, match="frozenset"):
        copy_of(frozenset([Series({"host": 1})]))


class Zone(tzinfo):
    def __init__(self, summer_hours):
        self.summer_hours = summer_hours

    def utcoffset(self, moment):
        return timedelta(hours=self.summer_hours if moment and moment.month == 7 else 1)


def test_any_time_zone_with_a_fixed_offset_is_stored():
    value = [datetime(2020, 1, 1, tzinfo=Zone(1)), time(1, tzinfo=Zone(1)), datetime(2020, 1, 1, tzinfo=UTC)]
    assert copy_of(value) == value and fingerprint(copy_of(value)) == fingerprint(value)
    with pytest.raises(Unstorable, match="fixed offset"):
        copy_of(datetime(2020, 1, 1, tzinfo=Zone(2)))


@dataclass(frozen=True)
class Commit:
    id: int
    parent: object = field(compare=False, repr=False)
    files: list = field(compare=False)


def test_a_key_is_neither_walked_nor_copied_beyond_what_its_hash_reads():
    head = None
    for number in range(1500):
        head = Commit(number, head, [])
    stored = Values([Commit])
    (tables,) = stored.decode(stored.encode([[{head: 1, (head,): 2} for _ in range(50)]], "x"))
    assert [(table[head], table[head,]) for table in tables] == [(1, 2)] * 50
    assert len({id(next(iter(table))) for table in tables}) < 5


def test_a_tuple_keeps_no_early_hash_in_a_cycle():
    inner = {Node(1, others := []): 1}
    others.append({(Series(inner),): 2})
    for first, second in (inner, others), (others, inner):
        copies = copy_of([first, second])
        [table] = copies[first is inner]
        assert table.get((Series(inner),)) == 2


@pytest.mark.parametrize("wrap", [Series, lambda inner: Label((Series(inner),))])
@pytest.mark.parametrize("is_inner_first", [False, True])
def test_a_key_that_refers_back_to_its_table_is_found(wrap, is_inner_first):
    """A wrong hash can hit the right slot, so this takes many keys."""
    for number in range(100):
        inner = {Node(number, others := []): 1}
        others.append(table := {wrap(inner): 2})
        copy = copy_of([inner, table] if is_inner_first else [table])[-1]
        assert copy.get(wrap(inner)) == 2


@dataclass(frozen=True)
class Tag:
    labels: dict = field(compare=False)
    __hash__ = Series.__hash__

    def __eq__(self, other):
        return self.labels == other.labels


@dataclass
class Checked:
    raw: int
    size: int = 1


Checked.size = property(lambda self: self.raw, lambda self, size: setattr(self, "raw", size))


class Side(tuple, Enum):
    NORTH = ((0, 0), (0, 1))


@pytest.mark.parametrize("record", [Series, Tag])
@pytest.mark.parametrize("beside", [Checked(1), {Series({Series({"a": 1}): 1}): 1}])
def test_keys_are_found_whatever_else_the_state_has(record, beside):
    inner, stored = {Series({"host": 1}): 1}, Values([Series, Tag, Label, Checked, Side])
    keys = [Label((record(inner),)), (Side.NORTH, record(inner))]
    _, table, _ = stored.decode(stored.encode([inner, dict.fromkeys(keys, 2), beside], "x"))
    assert [table.get(key) for key in keys] == [2, 2]
    assert list(table)[1][0] is Side.NORTH
