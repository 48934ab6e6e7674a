"""Lists what programs and scripts may use of Assent: public names with their arguments, and flags.

    PYTHONPATH=DIRECTORY python -P tests/promises/golden/interface.py > interface-VERSION.txt

DIRECTORY has the packages of a release. Public is what the modules that the docs name export. Where a name is
defined is not recorded, so files may move. The lines look like these:

    raft.storage:Space.free_bytes
    raft.storage:snapshot_content(storage, meta, slice_bytes=...)
    assent get --prefix
    assent node --name=  $ASSENT_NAME
    assent export --format=json
    assent get <1>
"""

import ast
import dis
import importlib
import inspect
import re
from collections.abc import Iterator
from enum import Enum
from itertools import pairwise
from types import ModuleType
from typing import Any

import click

lazy from kvstore.cli import cli

PACKAGES = ("actors", "raft", "kvstore")
MODULES = (
    "actors",
    "raft",
    "raft.changes",
    "raft.rehearsal",
    "raft.replica",
    "raft.replicated",
    "raft.state_machine",
    "raft.storage",
    "raft.storage_contract",
    "kvstore.client",
    "kvstore.errors",
    "kvstore.etcd.passwords",
    "kvstore.recipes",
    "kvstore.recipes.celery_beat",
    "kvstore.recipes.settings",
    "kvstore.testing.cluster",
)
# Programs get these from a client or a recipe, and cannot make them: the arguments are internal objects.
HANDED_OUT = re.compile(
    r"kvstore.client:((Async)?Lease|(Async|Blocking)(Cluster)?Watch|Attempt|Cluster|History|Past|Quotas|Txn|Users)"
    r"|kvstore.recipes:(Job|Registration|Run|Share)"
)
NO_INTERFACE = {"lowlevel"}  # the docs say so
# Methods that a program calls by `with`, `for`, `await`, `len()` and the like.
SPECIAL = {
    f"__{name}__"
    for name in "enter exit aenter aexit iter next aiter anext await call len getitem contains".split()  # noqa: SIM905
}


def exports(module: ModuleType) -> list[str]:
    """Its `__all__`, or else the names that it defines, or imports as `X as X`."""
    if hasattr(module, "__all__"):
        return sorted(module.__all__)
    names = set()
    for node in ast.parse(inspect.getsource(module)).body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            names.add(node.name)
        elif isinstance(node, ast.Assign | ast.AnnAssign):
            targets = node.targets if isinstance(node, ast.Assign) else [node.target]
            names |= {target.id for target in targets if isinstance(target, ast.Name)}
        elif isinstance(node, ast.ImportFrom):
            names |= {alias.name for alias in node.names if alias.asname == alias.name}
    return sorted(name for name in names if not name.startswith("_"))


def is_ours(thing: Any) -> bool:
    return str(getattr(thing, "__module__", "")).partition(".")[0] in PACKAGES


def attributes_set_by(method: Any) -> set[str]:
    """The names in `self.NAME = …`. One instruction may load `self` and the value."""
    return {
        store.argval
        for load, store in pairwise(dis.get_instructions(method))
        if store.opname == "STORE_ATTR" and "self" in load.argrepr.split(", ")[-1:]
    }


def members(kind: type) -> list[str]:
    """Methods, properties and attributes, also inherited ones, but none of Python's own classes."""
    names: set[str] = set()
    for base in filter(is_ours, kind.__mro__):
        names |= {*vars(base), *inspect.get_annotations(base)}
        if inspect.isfunction(maker := vars(base).get("__init__")):
            names |= attributes_set_by(maker)
    return sorted(name for name in names - NO_INTERFACE if name in SPECIAL or not name.startswith("_"))


class _Default:
    def __repr__(self) -> str:
        return "..."


def arguments(thing: Any, *, is_method: bool = False) -> str:
    """The parameters without types and default values. Empty for what is not called, or is not ours."""
    if inspect.isclass(thing):
        makers = (thing.__init__, thing.__new__)
        if issubclass(thing, Enum) or not (any(map(is_ours, makers)) or hasattr(thing, "_fields")):
            return ""
    elif not (inspect.isfunction(thing) or inspect.ismethod(thing)):
        return ""
    parameters = [
        each.replace(annotation=each.empty, default=each.empty if each.default is each.empty else _Default())
        for each in inspect.signature(thing).parameters.values()
    ]
    return str(inspect.Signature(parameters[is_method:]))


def member_arguments(kind: type, name: str) -> str:
    found = getattr(kind, name, None)
    is_static = isinstance(inspect.getattr_static(kind, name, None), staticmethod)
    return arguments(found, is_method=inspect.isfunction(found) and not is_static)


def names() -> Iterator[str]:
    for module_name in MODULES:
        try:
            module = importlib.import_module(module_name)
        except ModuleNotFoundError:
            continue  # an earlier release
        for name in exports(module):
            thing = getattr(module, name)
            is_handed_out = HANDED_OUT.fullmatch(f"{module_name}:{name}")
            yield f"{module_name}:{name}{'' if is_handed_out else arguments(thing)}"
            if inspect.isclass(thing) and is_ours(thing):
                for member in members(thing):
                    yield f"{module_name}:{name}.{member}{member_arguments(thing, member)}"


def flags(command: click.Command, words: str = "assent") -> Iterator[str]:
    """Each command, the place of each argument, and each flag with its choices and its variable."""
    yield words
    places = [each for each in command.params if isinstance(each, click.Argument)]
    yield from (f"{words} <{place}>" for place in range(1, len(places) + 1))
    for option in (each for each in command.params if isinstance(each, click.Option)):
        for flag in (*option.opts, *option.secondary_opts):
            written = f"{words} {flag}{'' if option.is_flag or option.count else '='}"
            yield written
            yield from (f"{written}{choice}" for choice in getattr(option.type, "choices", ()))
            if option.envvar:
                yield f"{written}  ${option.envvar}"
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from flags(command.get_command(context, name), f"{words} {name}")


def interface() -> list[str]:

    return [*names(), *flags(cli)]


if __name__ == "__main__":
    print(*interface(), sep="\n")
