"""Programs and scripts that were written for a release find all its names, arguments and flags.

`interface.py` made the file `interface-VERSION.txt` of each release. These files never change.
The example for plain ZeroMQ and the npm package are compared with their released copies.
"""

import ast
import importlib
import inspect
import re
import shutil
import subprocess
from inspect import Parameter, Signature
from pathlib import Path
from zipfile import ZipFile

import pytest

from tests.promises.golden import interface
from tests.promises.golden.releases import LAST, PROGRAM
from tests.system.node import package
from tests.unit.project.tree import ROOT

RECORDS = sorted(Path(__file__).parent.glob("interface-*.txt"))
PACKED = sorted(Path(__file__).parent.glob("npm-*.tgz"))
EXAMPLE = "examples/plain_zeromq.py"
# What the manual names of the example. A function has to accept the same calls, too.
OF_THE_EXAMPLE = "NODES TIMEOUT_SECONDS Failed Failed.error request write ask read_all follow leased lock"
# The compiler names what is lost: `Type '"put"' does not satisfy the constraint 'never'`.
COMPARISON = """
import type * as New from "./dist/index.js";
import type * as Old from "./package/dist/index.js";
type Names<T> = T extends string ? T : T extends Uint8Array ? never : keyof T;
type None<Lost extends never> = Lost;
type Values = None<Exclude<keyof typeof Old, keyof typeof New>>;
"""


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


def definitions(body: list[ast.stmt], prefix: str = "") -> dict[str, Signature]:
    """Returns the names that the statements define. Only a function's signature has parameters."""
    found = {}
    for each in body:
        match each:
            case ast.FunctionDef(name=name, args=arguments):
                found[prefix + name] = signature_of(f"({ast.unparse(arguments)})")
            case ast.ClassDef(name=name):
                found |= {name: Signature(), **definitions(each.body, f"{name}.")}
            case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
                found[prefix + name] = Signature()
    return found


def test_the_example_offers_the_documented_names_of_the_last_release() -> None:
    with ZipFile(PROGRAM.with_name(f"zeromq-{LAST}.zip")) as archive:
        old, new = (
            definitions(ast.parse(it).body) for it in (archive.read(EXAMPLE), (ROOT / EXAMPLE).read_text())
        )
    for name in OF_THE_EXAMPLE.split():
        assert name in new and accepts_all_calls(old[name], new[name]), name


@pytest.mark.skipif(shutil.which("npm") is None, reason="npm is not installed")
def test_the_npm_package_offers_the_exports_members_options_and_codes_of_each_release(tmp_path: Path) -> None:
    built = package.build(tmp_path / "built")
    assert PACKED
    for packed in PACKED:
        subprocess.run(["tar", "xzf", packed], cwd=built, check=True)
        declared = (built / "package/dist/types.d.ts").read_text()
        found = re.findall(r"(?m)^export (?:interface|type) (\w+)(<)?", declared)
        types = ["Client", "AssentError", "ErrorCode", *(name + "<true>" * bool(it) for name, it in found)]
        assert "PutOptions" in types
        lines = (
            f"type _{n} = None<Exclude<Names<Old.{it}>, Names<New.{it}>>>;" for n, it in enumerate(types)
        )
        (built / "compare.ts").write_text(COMPARISON + "\n".join(lines))
        (built / "compare.json").write_text('{"extends": "./tsconfig.json", "include": ["compare.ts"]}')
        command = ["node_modules/.bin/tsc", "--project", "compare.json", "--rootDir", ".", "--noEmit"]
        subprocess.run(command, cwd=built, check=True, timeout=200)
    shutil.rmtree(built)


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


@pytest.mark.parametrize("name", [*interface.MODULES, "assentd"])
def test_each_public_name_has_a_signature(name: str) -> None:
    """It evaluates the annotations, so none may name what only a type checker knows."""
    module = importlib.import_module(name)
    things = [getattr(module, each) for each in interface.exports(module)]
    for kind in filter(inspect.isclass, things[:]):
        things += [
            inspect.getattr_static(kind, each, None) for each in (*interface.members(kind), "__init__")
        ]
    functions = [getattr(each, "fget", getattr(each, "__func__", each)) for each in things]
    assert [inspect.signature(each) for each in functions if inspect.isfunction(each)]
