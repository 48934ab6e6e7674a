"""This release and the last one read the values of each other, and format 2 keeps its meaning."""

import os
import subprocess
import sys
from random import Random

import msgpack
import pytest

from raft import Outdated
from tests.promises.golden.catalog import HERE
from tests.promises.golden.releases import unpack_program
from tests.unit.raft.replicated.programs import Program

SOURCE = """
from decimal import Decimal
class Color(Enum): RED, BLUE = 1, 2
class Pair(NamedTuple):
    key: object
    value: object = 0
@dataclass(frozen=True)
class Label:
    text: object
    tags: list = field(default_factory=list, compare=False)
@dataclass
class Box:
    content: object
    note: str = ""
def chain(last, count):
    for number in range(count): last = ([number], last)
    return last
"""
LEAVES = ["1", "2**70", "'é' * 300", "Color.BLUE", "Decimal('1.10')", "datetime(2020, 1, 1, tzinfo=UTC)"]
HOLDERS = [
    *("[{}] * 3", "({},) * 2", "Pair('key', {})", "Pair({})", "Label({})", "Box({})", "Box({}, 'a')"),
    *("{{Label(1): {}}}", "chain({}, 60)", "(*range(40), {})", "deque([{}, frozenset([1]), {{2}}], 5)"),
]
# The golden file has these. The later program has renamed a type, and has added a field and an attribute.
LATER = (
    SOURCE.replace("class Pair", "class Couple")
    + """
Pair = Couple
@dataclass
class Box:
    content: object
    note: str = ""
    color: Color = Color.RED
class App(Base):
    def __init__(self): self.items, self.more = [], {}
"""
)
GOLDEN = "[Box(Pair(Label('a'))), [('x' * 1000, tuple(range(40)))] * 99]"


def drawn(rng):
    expression = rng.choice(LEAVES)
    for _ in range(rng.randrange(4)):
        expression = rng.choice(HOLDERS).format(expression)
    return expression


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    folder = unpack_program(tmp_path_factory.mktemp("release"))

    def run(*tasks):
        rows = []
        for source, expression in tasks:
            program = Program(source)
            body = program.call(expression)
            rows.append((source, expression, body, program.apply(body).snapshot()))
        done = subprocess.run(
            [sys.executable, "-P", HERE / "released_values.py"],
            input=msgpack.packb(rows),
            stdout=subprocess.PIPE,
            env={**os.environ, "PYTHONPATH": str(folder)},
            timeout=120,
            check=True,
        )
        return msgpack.unpackb(done.stdout)

    return run


@pytest.mark.nightly
def test_each_release_reads_the_drawn_values_of_the_other(released):
    expressions = [drawn(Random(seed)) for seed in range(60)]
    answers = released(*((SOURCE, each) for each in expressions))
    for expression, (copies, body, snapshot) in zip(expressions, answers, strict=True):
        first = Program(SOURCE).put(expression)
        others = [Program(SOURCE).apply(body), *(Program(SOURCE).restore(it) for it in (*copies, snapshot))]
        for other in others:
            assert repr(other.items) == repr([first.value(expression)]), expression
            assert other.fingerprint() == first.fingerprint(), expression


@pytest.mark.nightly
def test_no_call_of_the_release_is_skipped_after_its_type_has_changed(released):
    forms = ["@dataclass\nclass A:", "@dataclass(frozen=True)\nclass A:", "class A(NamedTuple):"]
    tasks = [
        (form, fields, expression)
        for form in forms
        for fields, one in ((" x: int", "A(1)"), (" x: int", "A(2)"), (" x: int; y: str = ''", "A(1, 'y')"))
        for expression in (one, f"[{one}, [], {one}]")
    ]
    answers = released(*((form + fields, expression) for form, fields, expression in tasks))
    for (old, fields, expression), (_, body, snapshot) in zip(tasks, answers, strict=True):
        for new in forms:
            for read, data in ((Program.apply, body), (Program.restore, snapshot)):
                program = Program(new + fields)
                try:
                    assert read(program, data).items == [program.value(expression)], (old, new, expression)
                except Outdated:
                    assert new != old and forms[2] in (old, new)


def test_format_2_keeps_its_meaning():
    body, snapshot = msgpack.unpackb((HERE / "replicated-2.bin").read_bytes())
    for source in (SOURCE, LATER):
        for program in (Program(source).apply(body), Program(source).restore(snapshot, step=1)):
            assert program.items == [program.value(GOLDEN)]
            assert program.items[0][1][-1] is program.items[0][1][-2]
            assert hasattr(program.machine.state, "more") == (source is LATER)
