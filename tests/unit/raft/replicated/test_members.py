"""What programmers put into stored types and exceptions, besides fields, comes back or is reported."""

import errno

import pytest

from raft import Unstorable
from tests.unit.raft.replicated.programs import Program

USER = """
@dataclass
class User{base}:
    {backing}
    tags: list
    secret: str
    def _set_tags(self, value): self._tags = list(value)
    def _set_secret(self, value): self._secret = {stored}
User.tags = property(lambda self: list(self._tags), User._set_tags)
User.secret = property(lambda self: self._secret, User._set_secret)
"""
ORDER = """
class Checked:
    def __get__(self, order, cls): return order.__dict__["lines"] if order is not None else None
    def __set__(self, order, value):
        assert value
        order.__dict__["lines"] = ["head", *value]
class Cents:
    def __get__(self, order, cls): return order.__dict__["price"] / 100 if order is not None else None
    def __set__(self, order, value): order.__dict__["price"] = round(value * 100)
@dataclass
class Order:
    lines: list = Checked()
    price: float = Cents()
"""
BILL = """
from functools import cached_property
@dataclass
class Bill:
    amounts: list
    @cached_property
    def total(self): return sum(self.amounts)
"""
HIDDEN = """
from functools import cached_property
class Noted: __slots__ = ("note",)
@dataclass
class Box(Noted): size: int
class Pair(namedtuple("Pair", "size")):
    @cached_property
    def twice(self): return 2 * self.size
"""


def restarted(source, expression):
    """Returns a value of the state, and the same after a restart."""
    before = Program(source)
    before.items.append(before.value(expression))
    after = Program(source).restore(before.snapshot())
    assert after.fingerprint() == before.fingerprint()
    return before.items[0], after.items[0]


def test_a_setter_does_not_run_again_over_the_fields_that_it_has_set():
    backing = "_tags: list = field(init=False); _secret: str = field(init=False)"
    before, after = restarted(USER.format(base="", backing=backing, stored="value + '#'"), "User([1], 'a')")
    assert vars(after) == vars(before) == {"_tags": [1], "_secret": "a#"}


def test_a_setter_that_fills_a_slot_gets_the_whole_value():
    user = USER.format(base="(Slots)", backing="", stored="value")
    _, after = restarted("class Slots: __slots__ = '_tags', '_secret'" + user, "User([1], 'a')")
    assert (after.tags, after.secret) == ([1], "a")


def test_descriptors_that_check_and_convert_keep_their_values():
    before, after = restarted(ORDER, "Order(['tea'], 2.5)")
    assert vars(after) == vars(before) == {"lines": ["head", "tea"], "price": 250}


def test_a_member_is_stored_by_its_name_also_if_a_field_hides_that():
    source = "class Coin(namedtuple('Facts', 'name cents'), Enum): DIME = 'a dime', 10"
    assert restarted(source, "Coin.DIME")[1].cents == 10


def test_reading_a_cached_property_changes_nothing_but_a_stale_one_is_refused():
    program = Program(BILL).put("Bill([1, 2])")
    fingerprint, snapshot = program.fingerprint(), program.snapshot()
    assert program.items[0].total == 3
    assert (program.fingerprint(), program.snapshot()) == (fingerprint, snapshot)
    program.items[0].amounts.append(4)
    with pytest.raises(Unstorable, match=r"the cached Bill\.total differs"):
        program.snapshot()


@pytest.mark.parametrize("name", ["Box", "Pair"])
def test_an_attribute_that_is_not_stored_is_logged_once(name, caplog):
    program = Program(HIDDEN).put(f"{name}(1)")
    assert getattr(program.items[0], "twice", 2) == 2
    program.snapshot()
    assert not caplog.text
    program.items[0].note = "fragile"
    assert program.snapshot() == program.snapshot()
    assert caplog.text.count(f"event=attribute_not_stored reason='{name}.note") == 1


class Full(OSError):
    def __init__(self, path):
        super().__init__(errno.ENOSPC, "full", path, None, "copy")


class BadLine(SyntaxError):
    pass


class Coded(Exception):
    __slots__ = ("code",)


class Refused(Coded):
    __slots__ = ()

    def __init__(self):
        self.code = 7


@pytest.mark.parametrize(
    ("error", "name"), [(Full("a"), "errno"), (BadLine("no", ("a", 3, 1, "")), "lineno"), (Refused(), "code")]
)
def test_the_copy_of_an_exception_has_what_its_bases_keep(error, name):
    calls = Program().machine.calls
    with pytest.raises(type(error)) as raised:
        calls.outcome(calls.failure(error))
    assert (str(raised.value), getattr(raised.value, name)) == (str(error), getattr(error, name))
