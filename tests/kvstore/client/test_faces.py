"""The two faces of the client have the same methods: who knows one knows the other."""

from __future__ import annotations

import inspect

import pytest

from kvstore import client as library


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
