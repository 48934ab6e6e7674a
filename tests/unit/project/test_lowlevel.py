"""Outside the client's folder, nobody uses a private member of a client: `client.lowlevel` is for that."""

import ast
import functools
from pathlib import Path

import pytest

from tests.unit.project.tree import python_files, source

CLIENT = Path("kvstore/client")
PARTS = [CLIENT / folder / name for folder in ("blocking", "aio") for name in ("client.py", "requester.py")]
PARTS += [CLIENT / "common/client.py", CLIENT / "ops/methods.py"]
# These have private members of their own with the same names.
NO_CLIENTS = ("self", "super()", "recipe", "registration")


@functools.cache
def private_members() -> frozenset[str]:
    """The private methods and attributes of both clients."""
    names = set()
    for node in (node for path in PARTS for node in ast.walk(ast.parse(source(path)))):
        match node:
            case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.Attribute(ast.Name("self"), name):
                names.add(name)
    return frozenset(name for name in names if name.startswith("_") and not name.endswith("__"))


def intrusions(code: str) -> list[str]:
    """The uses of such a name on anything that may be a client."""
    return [
        ast.unparse(node)
        for node in ast.walk(ast.parse(code))
        if isinstance(node, ast.Attribute)
        and node.attr in private_members()
        and ast.unparse(node.value) not in NO_CLIENTS
    ]


@pytest.mark.parametrize("folder", ["kvstore/etcd", "kvstore/http", "kvstore/recipes", "kvstore/cli"])
def test_no_private_member_of_a_client_is_used(folder: str) -> None:
    files = [path for path in python_files("kvstore") if path.is_relative_to(folder)]
    assert files
    assert {path: found for path in files if (found := intrusions(source(path)))} == {}


def test_an_intrusion_is_seen() -> None:
    assert intrusions("proxy.client_of(caller)._ask(call)") == ["proxy.client_of(caller)._ask"]
    assert intrusions("self._client._engine.watches") == ["self._client._engine"]
    assert intrusions("self._ask(self._client.lowlevel.timeout_seconds)") == []
