"""A program reads what another version of itself has written, or says what it lacks."""

from random import Random

import pytest

from raft import Outdated, Unstorable
from tests.harness.draws import draws
from tests.unit.raft.replicated.programs import Program

FORMS = {
    "mutable": "@dataclass\nclass {}:",
    "slots": "@dataclass(slots=True)\nclass {}:",
    "frozen": "@dataclass(frozen=True)\nclass {}:",
    "tuple": "class {}(NamedTuple):",
}
NEW_TYPES = """
class Color(Enum): RED, BLUE = 1, 2
@dataclass
class Limits: most: list = field(default_factory=lambda: [Color(1)])
"""
DEFAULTS = ["''", "0", "None", "(1, 2)", "Color.RED"]
FACTORIES = ["list", "dict", "lambda: {'a': [1]}", "Limits"]


def order(*fields, form="mutable", name="Order"):
    return "\n    ".join([FORMS[form].format(name), *fields]) + "\n"


def app(*lines):
    return (
        "\n        ".join(["class App(Base):\n    def __init__(self):", "super().__init__()", *lines]) + "\n"
    )


def passed(writer, reader, expression):
    """Returns the reader after a call, and after a snapshot."""
    body = Program(writer).call(expression)
    yield lambda: Program(reader).apply(body)
    yield lambda: Program(reader).restore(Program(writer).apply(body).snapshot(), step=7)


def edited(rng):
    """Returns a program, a later one, the latter's name for the type, and whether it has the field `note`."""
    one, other = rng.choice(
        [rng.choices(["mutable", "slots", "frozen"], k=2), ("tuple", "frozen"), ["tuple"] * 2]
    )
    fields, name, tail = rng.sample(["id: int", "item: object"], 2), "Order", app()
    if has_note := rng.random() < 0.7:
        factories = [] if other == "tuple" else [f"field(default_factory={each})" for each in FACTORIES]
        fields.append(f"note: object = {rng.choice(DEFAULTS + factories)}")
    if rng.random() < 0.5:
        tail = app(f"self.more = {rng.choice([*DEFAULTS, '{}', '[Limits()]'])}")
    if rng.random() < 0.5:
        name = "Purchase"
        tail += rng.choice(["Order = Purchase", "App.stored_types = {'Order': Purchase}"])
    new = NEW_TYPES + order(*fields, form=other, name=name) + tail
    return order("id: int", "item: object", form=one), new, name, has_note


@pytest.mark.parametrize("seed", draws(range(0, 120, 30)))
def test_drawn_edits_fence_nobody_and_roll_back_until_they_are_used(seed):
    for rng in map(Random, range(seed, seed + 30)):
        *sources, name, has_note = edited(rng)
        old, new = programs = list(map(Program, sources))
        for number in range(6):
            side, item = rng.randrange(2), rng.choice(["'tea'", "[1, {2}]", "list(range(99))", "'x' * 999"])
            expression = f"{('Order', name)[side]}(id={number}, item={item})"
            body = programs[side].call(expression)
            old.apply(body), new.apply(body)
            rng.choice(programs).restore(rng.choice(programs).snapshot(), rng.choice([3, 999]))
            assert old.fingerprint(new) == new.fingerprint(old), sources
            assert old.items[-1].item == new.items[-1].item == old.value(item)
        assert [each.id for each in old.items] == list(range(6)) and list(vars(old.machine.state)) == [
            "items"
        ]
        if has_note:
            body = new.call(f"{name}(id=6, item=None, note='used')")
            with pytest.raises(Outdated, match=r"\.note"):
                old.apply(body)
            with pytest.raises(Outdated, match=r"\.note"):
                old.restore(new.apply(body).snapshot())
            assert len(old.items) == 6


@pytest.mark.parametrize(
    ("writer", "reader", "expression"),
    [
        (order("id: int"), order("id: int", form="tuple"), "Order(1)"),
        (order("id: int", form="frozen"), order("id: int"), "{Order(1): 2}"),
        (order("id: int", form="frozen"), order("id: int"), "frozenset([Order(1)])"),
        (order("id: int", form="tuple"), order("id: int", "item: str", form="tuple"), "Order(1)"),
        ("class Order(Enum): A = 1", order("id: int"), "Order.A"),
        (order("id: int"), "class Order(Flag): A = 1", "Order(1)"),
        (order("id: int"), "", "[Order(1)]"),
        (order("id: int"), order("id: int", "n: int = field(default_factory=lambda: int('x'))"), "Order(1)"),
        (
            order("id: int"),
            order("id: int", "n: int = field(default_factory=iter(range(99)).__next__)"),
            "Order(1)",
        ),
        (order("id: int", "day: date = field(default_factory=date.today)"), order("id: int"), "Order(1)"),
        (order("id: int", "count: int = 0"), order("id: int"), "Order(1, False)"),
        (order("id: int", "tags: list = field(default_factory=list)"), order("id: int"), "Order(*[[]] * 2)"),
        (
            order("id: int", "item: str", form="frozen"),
            order("id: int", "item: str = field(compare=False)", form="frozen"),
            "{Order(1, 'a'), Order(1, 'b')}",
        ),
    ],
)
def test_what_cannot_be_read_whole_makes_the_reader_outdated(writer, reader, expression):
    for read in passed(writer, reader, expression):
        with pytest.raises(Outdated, match="Order"):
            read()


@pytest.mark.parametrize("form", FORMS)
def test_a_changed_default_changes_no_stored_value(form):
    for read in passed(order("count: int = 1", form=form), order("count: int = 2", form=form), "Order()"):
        assert read().items[0].count == 1
    assert (
        Program(app("self.most = 2")).restore(Program(app("self.most = 1")).snapshot()).machine.state.most
        == 1
    )


def test_a_frozen_value_with_two_holders_has_not_used_its_default():
    new = Program(order("id: int", "tags: list = field(default_factory=list)", form="frozen"))
    new.items.extend([new.value("Order(1)")] * 3)
    assert len(Program(order("id: int", form="frozen")).restore(new.snapshot()).items) == 3


def test_a_shared_frozen_value_does_not_become_one_mutable_value():
    old = Program(order("id: tuple", form="frozen"))
    with pytest.raises(Outdated, match="Order"):
        Program(order("id: tuple")).apply(old.call("[Order(tuple(range(999)))] * 99"))
    new = Program(order("id: tuple")).apply(old.call("[Order(()), tuple(range(999))] * 99"))
    assert len({id(each) for each in new.items[0][::2]}) == 99


def test_an_attribute_that_was_used_stays_and_is_not_compared():
    new, old, untouched = Program(NEW_TYPES + app("self.notes = []")), Program(), Program()
    new.machine.state.notes.append("used")
    for _ in range(2):
        assert old.restore(new.snapshot()).fingerprint() == untouched.fingerprint() == new.fingerprint(old)
        assert new.restore(old.snapshot()).machine.state.notes == ["used"]
    new.machine.state.notes.append(new.value("Limits()"))
    with pytest.raises(Outdated, match="Limits"):
        old.restore(new.snapshot())


def test_a_fingerprint_has_types_fields_and_attributes_that_no_init_sets():
    source = order("id: int", "note: str = ''") + order("id: int", "note: str = ''", name="Offer")
    programs = [Program(source).put(each) for each in ("Order(1)", "Offer(1)", "Order(1, 'a')", "Order(1)")]
    programs[-1].machine.state.late = 1
    assert len({each.fingerprint() for each in programs}) == 4
    assert {"self.items", "Order.note"} <= programs[0].machine.places


@pytest.mark.parametrize("default", ["Field(default=False)", "Field(default_factory=list)"])
def test_a_description_of_a_default_is_refused_by_name_and_a_plain_default_serves(default):
    head = "from pydantic import Field\nfrom pydantic.dataclasses import dataclass\n"
    source = head + "@dataclass\nclass User:\n name: str = Field(min_length=1)\n"
    old = Program(source).put("User('ann')")
    for read, data in ((Program.restore, old.snapshot()), (Program.apply, old.call("User('ann')"))):
        with pytest.raises(Outdated, match=r"User\.is_admin that is a plain value"):
            read(Program(f"{source} is_admin: object = {default}"), data)
        assert read(Program(f"{source} is_admin: bool = False"), data).items[0].is_admin is False


def test_a_field_whose_factory_names_a_constant_is_unused():
    field = "errors: deque = field(default_factory=lambda: deque(maxlen=KEPT))"
    new = Program("KEPT = 10\n" + order("id: int", field)).put("Order(1)")
    old = Program(order("id: int")).restore(new.snapshot()).apply(new.call("Order(2)"))
    assert [each.id for each in old.items] == [1, 2]


def test_a_name_in_stored_types_keeps_the_places_and_the_bytes():
    old = Program(order("id: int")).put("Order(1)")
    new = Program(order("id: int", name="Purchase") + app() + "App.stored_types = {'Order': Purchase}")
    assert new.put("Purchase(1)").machine.places == old.machine.places
    assert new.fingerprint() == old.fingerprint()


def test_bytes_that_are_no_call_fail_and_stop_nobody():
    program = Program(order("id: int", "item: str"))
    body = program.call("Order(1, 'tea')")
    for damaged in (b"tea", b"\xd2\xd2", *(body[:size] for size in range(len(body)))):
        with pytest.raises(ValueError, match="no call"):
            program.apply(damaged)


def test_flags_keep_their_names_when_they_get_other_numbers():
    old = Program("Right = IntFlag('Right', 'READ WRITE')")
    new = Program("Right = IntFlag('Right', 'ADMIN READ WRITE')")
    call = old.call("[Right.READ, Right.READ | Right.WRITE, Right(0), Right.WRITE | 64]")
    expected = [new.value("[Right.READ, Right.READ | Right.WRITE, Right(0), Right.WRITE | 64]")]
    assert new.apply(call).items == new.restore(old.apply(call).snapshot()).items == expected
    assert new.fingerprint(old) == old.fingerprint(new)
    with pytest.raises(Outdated, match=r"the flag Right\.ADMIN"):
        old.apply(new.call("Right.ADMIN"))


def test_a_state_that_refers_to_the_replicated_dataclass_itself_is_refused():
    program = Program("""
@dataclass
class App(Replicated):
    items: list = field(default_factory=list)
    @command
    def put(self, value): self.items.append((value, self))
""")
    for attempt in (lambda: program.put("1"), program.snapshot):
        with pytest.raises(Unstorable, match="refers to `self`"):
            attempt()


def test_a_deleted_attribute_stays_deleted_through_a_program_that_does_not_know_it():
    source = """
class App(Base):
    def __init__(self): self.items, self.old = [], {}
    @command
    def put(self, value): del self.old
"""
    later = Program().restore(Program(source).put("1").snapshot())
    assert not hasattr(Program(source).restore(later.snapshot()).machine.state, "old")


@pytest.mark.parametrize(
    "later",
    [
        "@dataclass\nclass Order: id: int",
        "@dataclass(frozen=True)\nclass Order: id: int; notes: list = field(default_factory=list)",
    ],
)
def test_a_frozen_value_with_two_holders_cannot_become_one_that_changes(later):
    source = "@dataclass(frozen=True)\nclass Order: id: int"
    assert Program(later).restore(Program(source).put("[Order(1), Order(1)]").snapshot()).items
    for shared in ("[Order(1)] * 2", "[(Order(1), *range(99))] * 2"):
        (first := Program(source)).items.append(first.value(shared))  # a call would part them
        restarted = Program(source).restore(first.snapshot())
        with pytest.raises(Outdated, match="'Order' as a frozen one"):
            Program(later).restore(restarted.snapshot())


def test_a_type_that_is_imported_under_another_name_takes_no_stored_values():
    source = "Status = Enum('Status', 'OPEN')"
    later = Program(f"Other = Enum('Status', 'OPEN')\n{source}")
    assert later.restore(Program(source).put("Status.OPEN").snapshot()).items == [later.module.Status.OPEN]
