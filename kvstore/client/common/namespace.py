"""What `under()` returns with both clients: a client of a part of the store.

May know: the client of the whole store. Keys are translated in `ops/namespace.py`. Each of the two clients
checks the path, and passes its calls on, in its own `namespace.py`.
"""

from collections.abc import Callable
from typing import Any

from kvstore.client.both import AnyClient
from kvstore.client.common.client import BaseClient
from kvstore.client.ops.namespace import Part, copy_under
from kvstore.client.ops.paths import bare_name


class OfPart(BaseClient[AnyClient]):
    """Has the methods of the underlying client, and shares all its state."""

    __slots__ = ("_part", "_unchecked", "_whole")  # attributes that are not shared

    def __init__(self, client: AnyClient, path: str | bytes) -> None:
        self.__dict__ = client.__dict__
        self._whole = client
        self._part = Part(path)
        self._unchecked = bare_name(path)  # empty once the path is known not to be ambiguous

    def __reduce__(self) -> tuple[Callable[..., Any], tuple[Any, ...]]:
        """A copy has its own connection, just like a copy of the underlying client."""
        path = self._part.path[1:] if self._unchecked else self._part.path
        return copy_under, (*self._whole.__reduce__(), path)

    def _under(self, path: str | bytes) -> Any:
        inner = type(self)(self._whole, self._part.path + Part(path).path)
        inner._unchecked = self._unchecked
        return inner

    def _bare(self, path: str | bytes) -> bytes:
        return b""  # all keys of a part begin with a slash

    def _deleted_tree(self, path: str | bytes) -> bytes:
        return b"" if path in ("/", b"/") else super()._deleted_tree(path)  # the part's own path has a name
