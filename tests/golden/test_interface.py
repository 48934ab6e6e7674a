"""Programs and scripts that were written for a release find all its names, arguments and flags.

`interface.py` made the file `interface-VERSION.txt` of each release. These files never change.
"""

from __future__ import annotations

import ast
import importlib
from inspect import Parameter, Signature
from pathlib import Path

import pytest

from raft.state_machine import WholeRestorer, restore_all
from raft.storage import UnknownFormat
from tests.golden import interface
from tests.golden.releases import PROGRAM

RECORDS = sorted(Path(__file__).parent.glob("interface-*.txt"))


def signature_of(text: str) -> Signature:
    """Reads what `interface.arguments` wrote."""
    found = ast.parse(f"def _{text}: ...").body[0].args
    placed = [(each.arg, Parameter.POSITIONAL_ONLY) for each in found.posonlyargs]
    placed += [(each.arg, Parameter.POSITIONAL_OR_KEYWORD) for each in found.args]
    defaults = [Parameter.empty] * (len(placed) - len(found.defaults)) + found.defaults
    parameters = [Parameter(name, kind, default=default) for (name, kind), default in zip(placed, defaults)]
    if found.vararg:
        parameters.append(Parameter(found.vararg.arg, Parameter.VAR_POSITIONAL))
    for each, default in zip(found.kwonlyargs, found.kw_defaults):
        parameters.append(Parameter(each.arg, Parameter.KEYWORD_ONLY, default=default or Parameter.empty))
    if found.kwarg:
        parameters.append(Parameter(found.kwarg.arg, Parameter.VAR_KEYWORD))
    return Signature(parameters)


def accepts_all_calls(old: Signature, new: Signature) -> bool:
    """Tries the calls with the fewest and the most arguments, by place and by name.

    A parameter that is still there must also have its old place.
    """
    kinds = {each.kind for each in new.parameters.values()}
    places = {name for name, each in new.parameters.items() if each.kind <= each.POSITIONAL_OR_KEYWORD}
    named = []
    for each in old.parameters.values():
        if each.kind not in (each.VAR_POSITIONAL, each.VAR_KEYWORD):
            named.append(each)
        elif each.kind not in kinds:
            return False
    for given in (named, [each for each in named if each.default is each.empty]):
        for last_by_place in (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD):
            by_place = [each.name for each in given if each.kind <= last_by_place]
            by_name = {each.name: each.name for each in given if each.kind > last_by_place}
            try:
                bound = new.bind(*by_place, **by_name).arguments
            except TypeError:
                return False
            if any(bound.get(name) != name for name in by_place if name in places):
                return False
    return True


def is_offered(line: str) -> bool:
    path, bracket, rest = line.partition("(")
    module_name, _, dotted = path.partition(":")
    name, _, member = dotted.partition(".")
    module = importlib.import_module(module_name)
    if not hasattr(module, name):
        return False
    thing = getattr(module, name)
    if member and not (hasattr(thing, member) or member in interface.members(thing)):
        return False
    if not bracket:
        return True
    now = interface.member_arguments(thing, member) if member else interface.arguments(thing)
    return bool(now) and accepts_all_calls(signature_of(bracket + rest), signature_of(now))


@pytest.mark.parametrize("record", RECORDS, ids=lambda path: path.stem)
def test_the_code_offers_all_that_each_release_offered(record: Path) -> None:
    present = set(interface.interface())
    changed = [line for line in record.read_text().splitlines() if line not in present]
    lost = [line for line in changed if line.startswith("assent") or not is_offered(line)]
    assert not lost, "\n".join(["gone, or called in another way:", *lost])


def test_the_last_release_has_its_record() -> None:
    assert PROGRAM.stem.replace("program", "interface") in {record.stem for record in RECORDS}


@pytest.mark.parametrize(
    ("old", "new", "is_compatible"),
    [
        ("(a, b=...)", "(a, b=..., c=..., *, d=...)", True),
        ("(a, *, b)", "(a, b=...)", True),
        ("(a, /)", "(b)", True),
        ("(a, b)", "(a, c=..., *, b=...)", True),
        ("(a, b)", "(a, c)", False),
        ("(a, b)", "(b, a)", False),
        ("(a, b=...)", "(a, c=..., b=...)", False),
        ("(a, b=...)", "(a, b)", False),
        ("(a, b=...)", "(a, *, b=...)", False),
        ("(a)", "(a, *, b)", False),
        ("(a, **more)", "(a)", False),
    ],
)
def test_a_change_of_arguments_is_noticed_if_it_breaks_a_call(
    old: str, new: str, is_compatible: bool
) -> None:
    assert accepts_all_calls(signature_of(old), signature_of(new)) is is_compatible


def test_the_content_of_a_snapshot_may_be_given_by_the_name_of_each_release() -> None:
    restored: list[bytes] = []

    class Machine:
        def restorer(self) -> WholeRestorer:
            return WholeRestorer(restored.append)

    restore_all(Machine(), chunks=[b"a", b"b"])
    restore_all(Machine(), slices=[b"c"])
    for wrong in ({}, {"chunks": [b""], "slices": [b""]}):
        with pytest.raises(TypeError, match="once"):
            restore_all(Machine(), **wrong)
    assert restored == [b"ab", b"c"]


def test_an_unknown_format_may_be_described_by_the_names_of_each_release() -> None:
    for error in (
        UnknownFormat(Path("log"), 5, newest=4, remedy="Ask Ann."),
        UnknownFormat(Path("log"), 5, known=4, later_remedy="Ask Ann."),
    ):
        assert (error.found, error.expected, error.remedy) == (5, 4, "Ask Ann.")
    assert UnknownFormat(Path("log"), 1, newest=4, remedy="Ask Ann.").remedy == "Ask Ann."
    with pytest.raises(TypeError, match="known"):
        UnknownFormat(Path("log"), 5)
