"""The two faces of the client have the same methods: who knows one knows the other."""

from __future__ import annotations

import inspect
from typing import get_args, get_type_hints

import pytest

from kvstore import client as library
from kvstore.client.ops.methods import SharedMethods


def public_methods(face: type) -> dict[str, object]:
    return {name: member for name, member in inspect.getmembers(face) if not name.startswith("_")}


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
def test_both_faces_have_the_same_methods_with_the_same_arguments(blocking: str, asyncio: str) -> None:
    ours, theirs = public_methods(getattr(library, blocking)), public_methods(getattr(library, asyncio))
    assert ours.keys() == theirs.keys()
    for name, method in ours.items():
        if callable(method):
            assert inspect.signature(method).parameters == inspect.signature(theirs[name]).parameters, name


@pytest.mark.parametrize("name", [name for name in public_methods(SharedMethods) if name != "lowlevel"])
def test_a_shared_method_is_the_same_code_in_both_faces_and_tells_its_own_result(name: str) -> None:
    ours, theirs = getattr(library.Client, name), getattr(library.AsyncClient, name)
    assert ours.__code__ is theirs.__code__
    assert ours.__doc__ and ours.__doc__ == theirs.__doc__
    assert theirs.__qualname__ == f"AsyncClient.{name}"
    result, awaited = get_type_hints(ours)["return"], get_type_hints(theirs)["return"]
    assert get_args(awaited)[-1] == (get_args(result)[0] if name == "pages" else result)
