"""The two clients have the same methods: who knows one knows the other."""

import inspect
from annotationlib import Format
from typing import get_type_hints
from unittest import mock

import pytest

from kvstore import client as library
from kvstore.client.common.client import BaseClient
from kvstore.client.ops.cluster import AsyncCluster
from kvstore.recipes import Counter


def parameters(method):
    return inspect.signature(method, annotation_format=Format.STRING).parameters


def public_methods(kind: type) -> dict[str, object]:
    return {name: member for name, member in inspect.getmembers(kind) if not name.startswith("_")}


@pytest.mark.parametrize(
    ("blocking", "asyncio"),
    [
        ("Client", "AsyncClient"),
        ("Lease", "AsyncLease"),
        ("Lock", "AsyncLock"),
        ("Election", "AsyncElection"),
        ("Leadership", "AsyncLeadership"),
    ],
)
def test_both_clients_have_the_same_methods_with_the_same_arguments(blocking: str, asyncio: str) -> None:
    ours, theirs = public_methods(getattr(library, blocking)), public_methods(getattr(library, asyncio))
    assert ours.keys() == theirs.keys()
    for name, method in ours.items():
        if callable(method):
            assert parameters(method) == parameters(theirs[name]), name


@pytest.mark.parametrize("name", [name for name in public_methods(BaseClient) if name != "lowlevel"])
def test_a_shared_method_is_one_plain_function_of_both_clients(name: str) -> None:
    method = getattr(library.Client, name)
    assert method is getattr(library.AsyncClient, name)
    function = getattr(method, "fget", method)
    assert inspect.isfunction(function) and not hasattr(function, "__wrapped__")
    assert function.__doc__ and get_type_hints(function)["return"]


@pytest.mark.parametrize(
    ("kind", "names"),
    [
        (library.AsyncClient, {"atomically", "close", "status_all"}),
        (AsyncCluster, {"busiest_paths", "clients", "save_snapshot", "take_snapshot"}),
        (library.AsyncElection, {"leader"}),
        (library.AsyncLeadership, {"proclaim", "release", "resign"}),
        (library.AsyncLease, {"revoke"}),
    ],
)
def test_the_methods_whose_mocks_are_awaited(kind: type, names: set[str]) -> None:
    assert {name for name, it in public_methods(kind).items() if inspect.iscoroutinefunction(it)} == names


def test_a_mock_of_a_recipe_takes_the_arguments_of_its_methods() -> None:
    counter = mock.create_autospec(Counter, instance=True)
    counter.add(3)
    counter.add.assert_called_once_with(3)
    with pytest.raises(TypeError):
        counter.add(3, wrong=1)
