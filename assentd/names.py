"""Finds what a program imports from `assentd`, and loads no more of Assent than that takes."""

from typing import Final

lazy import kvstore.client as client
lazy from assentd.collisions import foreign_package
lazy from kvstore import recipes
lazy from kvstore.testing import cluster

_FOR_TESTS: Final = ("ClusterFailed", "ClusterForTests")


def find(name: str) -> object:
    """The class of this name, or the list `__all__`. Raises AttributeError.

    Raises ImportError if another package is in the way, and says which.
    """
    try:
        return _find(name)
    except ImportError as error:
        found = foreign_package()
        if found is None:
            raise
        raise ImportError(f"cannot import {name} from assentd: {found}") from error


def _find(name: str) -> object:
    if name in client.__all__:
        return getattr(client, name)
    if name in _FOR_TESTS:
        return getattr(cluster, name)
    if name == "__all__":
        return [*client.__all__, *recipes.__all__, *_FOR_TESTS]
    if not hasattr(recipes, name):
        raise AttributeError(f"module 'assentd' has no attribute {name!r}")
    return getattr(recipes, name)
