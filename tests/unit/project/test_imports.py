"""Who may import whom: TABLE has a row for each folder, held by a walk over every import statement."""

import ast
import functools
import os
import re
import subprocess
import sys
from collections.abc import Iterable, Iterator
from importlib import import_module
from importlib.util import resolve_name
from pathlib import Path

import pytest

from tests.unit.project.import_rules import EFFECTS, FACES, SUBJECTS, TABLE, Room
from tests.unit.project.tree import PACKAGES, ROOT, python_files, source


def room_of(path: Path) -> str:
    """The row of the table that holds for a file."""
    own = path.as_posix()
    folder = path.parent.as_posix()
    assert folder in TABLE, f"{folder} has no row in the table"
    return own if own in TABLE else folder


@functools.cache
def our_modules() -> frozenset[str]:
    return frozenset(
        ".".join(path.with_suffix("").parts).removesuffix(".__init__") for path in python_files(*PACKAGES)
    )


def imported_modules(code: str, *, with_types: bool = True) -> set[str]:
    """Every module that the code imports, in functions too; for type checkers only unless `with_types`."""
    found: set[str] = set()
    for node in _statements(ast.parse(code), with_types):
        if isinstance(node, ast.Import):
            found.update(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"line {node.lineno}: a relative import hides its folder"
            assert node.module is not None
            names = {f"{node.module}.{alias.name}" for alias in node.names}
            found |= names & our_modules() or {node.module}
    return found


def _statements(node: ast.AST, with_types: bool) -> Iterator[ast.AST]:
    """Skips expressions, which are most of a tree and hold no import. Lazy imports count as types."""
    children: Iterable[ast.AST] = ast.iter_child_nodes(node)
    match node:
        case ast.If(test=ast.Name(id="TYPE_CHECKING")) if not with_types:
            children = node.orelse
        case ast.ImportFrom() if node.is_lazy and not with_types:
            return
    yield node
    for child in children:
        if not isinstance(child, ast.expr):
            yield from _statements(child, with_types)


def _is_allowed(module: str, room: Room) -> bool:
    top = module.partition(".")[0]
    if top not in PACKAGES:
        return top in room.beyond
    if module in (
        "kvstore.base.copyable_error",
        "kvstore.system.this_system",
    ):  # these are for all of the service
        return any(ours.startswith("kvstore") for ours in room.ours)
    return any(
        module == ours or module.startswith(ours.removesuffix("*").rstrip(".") + ".")
        for ours in room.ours
        # A package's name alone is its face; all of `actors` is one folder.
        if module == ours or "." in ours or ours == "actors"
    )


def breaches(path: Path, code: str) -> list[str]:
    row = room_of(path)
    refused = {module for module in imported_modules(code) if not _is_allowed(module, TABLE[row])}
    if row.startswith("raft") and row != "raft/replicated":  # that one looks up the user's modules
        tree = ast.parse(code)
        names = {node.id for node in ast.walk(tree) if isinstance(node, ast.Name)}
        refused |= names & EFFECTS
        refused |= {ast.unparse(node) for node in ast.walk(tree) if _is_of_the_system(node)}
    return [f"{path}: {row} may not use {name}" for name in sorted(refused)]


def _is_of_the_system(node: ast.AST) -> bool:
    """Of `sys`, anything but the byte order."""
    match node:
        case ast.Attribute(value=ast.Name(id="sys"), attr=name):
            return name != "byteorder"
        case ast.ImportFrom(module="sys"):
            return True
    return False


def test_every_file_keeps_to_its_room():
    assert [breach for path in python_files(*PACKAGES) for breach in breaches(path, source(path))] == []


def test_only_one_file_of_clients_and_commands_asks_for_the_system():
    """`cron` is refused on Windows. The lease clock differs between Linux and macOS."""
    asking = re.compile(r"sys\.platform|os\.name\b|kvstore\.system\.(posix|windows)\b")
    others = {"posix", "windows"}
    found = {
        str(path)
        for path in python_files("kvstore", "assentd")
        if asking.search(source(path)) and path.parent.name not in others and path.parts[1] != "node"
    }
    assert found == {
        "kvstore/system/this_system.py",
        "kvstore/system/lease_clock.py",
        "kvstore/cli/data/cron.py",
    }


def test_every_row_of_the_table_has_files():
    used = {room_of(path) for path in python_files(*PACKAGES)}
    assert used == set(TABLE)


def test_every_folder_says_its_rule():
    for row in TABLE:
        if not row.endswith(".py"):
            assert ast.get_docstring(ast.parse(source(Path(row, "__init__.py")))), row


def _place(module: str) -> str:
    """The folder of a module; a file at the top of a package is a place of its own, as interfaces are."""
    path = Path(*module.split("."))
    is_folder = (ROOT / path).is_dir()
    place = path.as_posix() if is_folder or len(path.parts) == 2 else path.parent.as_posix()
    return SUBJECTS.get(place, place)


def _circles(edges: dict[str, set[str]]) -> Iterator[list[str]]:
    """Every way that leads back to where it began."""

    def walk(place: str, way: list[str]) -> Iterator[list[str]]:
        if place in way:
            yield [*way[way.index(place) :], place]
        elif place not in done:
            for other in sorted(edges.get(place, ())):
                yield from walk(other, [*way, place])
            done.add(place)

    done: set[str] = set()
    for place in sorted(edges):
        yield from walk(place, [])


def test_no_folder_imports_another_in_a_circle():
    edges: dict[str, set[str]] = {}
    for path in python_files(*PACKAGES):
        module = ".".join(path.with_suffix("").parts).removesuffix(".__init__")
        if module in FACES:
            continue
        ours = {each for each in imported_modules(source(path), with_types=False) if each in our_modules()}
        places = {_place(each) for each in ours - FACES} - {_place(module)}
        edges.setdefault(_place(module), set()).update(places)
    assert list(_circles(edges)) == []


def test_a_circle_is_seen():
    assert list(_circles({"a": {"b"}, "b": {"c"}, "c": {"b"}})) == [["b", "c", "b"]]
    assert list(_circles({"a": {"b", "c"}, "b": {"c"}, "c": set()})) == []


def test_the_launcher_runs_the_command_line_and_nothing_else():
    """It is a shell script: a second Python before the right one would double the start-up time."""
    scripts = source(Path("bin/assent")) + source(Path("bin/run-module"))
    assert re.findall(r'\S*kvstore\S*|-m \S+|run-module" \S+', scripts) == ['run-module" assentd', '-m "$@"']


@pytest.mark.parametrize(
    ("path", "code"),
    [
        ("raft/core/core.py", "import time"),
        ("raft/core/core.py", "def late():\n    from random import random"),
        ("raft/core/core.py", "import os"),
        ("raft/core/core.py", "import msgpack"),
        ("raft/core/core.py", "import logging"),
        ("raft/core/core.py", "def peek():\n    return open('state')"),
        ("raft/core/core.py", "import ctypes"),
        ("raft/core/core.py", "import sys\nsys.stdout.write('elected')"),
        ("raft/core/core.py", "from sys import stdin"),
        ("raft/core/core.py", "from raft.disk.wal import Wal"),
        ("raft/core/core.py", "def save():\n    import raft.disk.file_system"),
        ("raft/core/core.py", "from raft.applier.fingerprint_schedule import StateCheck"),
        ("raft/core/core.py", "from raft.storage import Storage"),
        ("raft/core/leader.py", "from raft.replica import Replica"),
        ("raft/core/leader.py", "from raft import MemoryStorage"),
        ("raft/core/snapshot_receiver.py", "print('damaged')"),
        ("raft/replication/disk_space_check.py", "from raft.disk.wal import Wal"),
        ("raft/replication/replication_actor.py", "from raft.applier import apply_queue"),
        ("raft/replication/replication_actor.py", "import time"),
        ("raft/disk/damaged_log_reader.py", "import time"),
        ("raft/disk/wal.py", "import threading"),
        ("raft/disk/wal.py", "import actors"),
        ("raft/election_timer_actor.py", "import zmq"),
        ("raft/election_timer_actor.py", "import time"),
        ("raft/applier/applier_actor.py", "import kvstore.store"),
        ("raft/replica.py", "import zmq"),
        ("raft/replica.py", "import time"),
        ("actors/system.py", "from raft import Core"),
        ("kvstore/gateway/gateway_actor.py", "import zmq"),
        ("kvstore/move/mirror.py", "import click"),
        ("kvstore/move/mirror.py", "from kvstore.cli import output"),
        ("kvstore/health/doctor_checks.py", "import click"),
        ("kvstore/health/doctor_checks.py", "from kvstore.cli import output"),
        ("kvstore/gateway/gateway_actor.py", "from kvstore.state_machine import sessions"),
        ("kvstore/state_machine/leases.py", "import time"),
        ("kvstore/client/engine/core.py", "from kvstore.node import settings"),
        ("kvstore/cli/data/kv.py", "from zmq import Context"),
        ("kvstore/store/store.py", "import requests"),
    ],
)
def test_a_breach_is_seen(path, code):
    assert len(breaches(Path(path), code)) == 1


@pytest.mark.parametrize(
    "path", [path for path in python_files("raft") if path.stem.endswith("_actor")], ids=str
)
def test_an_actor_of_raft_is_handed_its_chance(path):
    """`random` is there for the type Random alone: a global source could not be replayed from a seed."""
    for node in ast.walk(ast.parse(source(path))):
        if isinstance(node, ast.ImportFrom) and node.module == "random":
            assert [alias.name for alias in node.names] == ["Random"]
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id == "random":
            assert node.attr == "Random", f"{path}:{node.lineno}"


def test_modules_are_loaded_by_name_in_few_places():
    """Whatever is loaded by a computed name would pass by the walk above."""
    users = []
    loaders = "import_module", "__import__"
    for path in python_files(*PACKAGES):
        if not any(loader in source(path) for loader in loaders):
            continue
        for node in ast.walk(ast.parse(source(path))):
            name = getattr(node, "attr", None) or getattr(node, "id", None)
            if isinstance(node, (ast.Attribute, ast.Name)) and name in loaders:
                users.append(str(path))
    assert sorted(set(users)) == [
        "actors/__init__.py",
        "assentd/django/lookup.py",
        "assentd/namesakes.py",
        "kvstore/cli/__init__.py",
        "raft/__init__.py",
    ]


def test_the_table_of_lazy_names_equals_the_imports_that_are_checked():
    body = ast.parse(source(Path("actors/__init__.py"))).body
    [for_types] = [node.body for node in body if isinstance(node, ast.If)]
    table = {resolve_name(module, "actors"): names for module, names in import_module("actors")._LAZY.items()}
    assert table == {node.module: tuple(alias.name for alias in node.names) for node in for_types}


def test_raft_works_with_nothing_but_python_installed(tmp_path):
    """Every file of `raft` that needs no actors, and the face of the package."""
    alone = [path for path in python_files("raft") if "actors" not in TABLE[room_of(path)].ours]
    modules = [".".join(path.with_suffix("").parts).removesuffix(".__init__") for path in alone]
    assert {"raft", "raft.core", "raft.core.entries", "raft.disk.wal"} <= set(modules)
    code = f"import sys; sys.path.insert(0, {str(ROOT)!r}); import " + ", ".join(modules)
    code += "; print(sorted({'zmq', 'msgpack', 'actors', 'kvstore'} & set(sys.modules)))"
    # -I and -S: neither the environment nor any installed package is seen.
    bare = subprocess.run(
        [sys.executable, "-I", "-S", "-c", code],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        env={"PATH": os.defpath},
        timeout=30,
    )
    assert bare.stderr == ""
    assert bare.stdout == "[]\n"
