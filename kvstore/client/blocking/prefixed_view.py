"""What `Client.under()` returns: a client of a part of the store.

May know: the client of the whole store. Keys are translated in `client/prefixed_view.py`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from kvstore.client.blocking.client import Client
from kvstore.client.blocking.watch import BlockingWatch
from kvstore.client.calls import Call
from kvstore.client.prefixed_view import Part, copy_under
from kvstore.client.watch import Watch


class ClientOfPart(Client):
    """Has the methods of `Client`, and shares all its state with the underlying client."""

    __slots__ = ("_part", "_whole")  # the only attributes that are not shared

    def __init__(self, client: Client, path: str | bytes) -> None:
        self.__dict__ = client.__dict__
        self._whole = client
        self._part = Part(path)

    def __reduce__(self) -> tuple[Callable[..., Any], tuple[Any, ...]]:
        """A copy has its own connection, just like a copy of the underlying client."""
        return copy_under, (*self._whole.__reduce__(), self._part.path)

    def under(self, path: str | bytes) -> Client:
        return self._whole.under(self._part.path + Part(path).path)

    def _ask(self, call: Call, timeout_seconds: float | None) -> Any:
        return self._whole._ask(self._part.whole(call), timeout_seconds)

    def _ask_node(self, endpoint: str, call: Call, timeout_seconds: float | None) -> Any:
        return self._whole._ask_node(endpoint, self._part.whole(call), timeout_seconds)

    def _begin_at_node(self, endpoint: str, call: Call, timeout_seconds: float | None) -> Callable[[], Any]:
        return self._whole._begin_at_node(endpoint, self._part.whole(call), timeout_seconds)

    def _usable(self) -> Any:
        return self._whole._usable()

    def _follow(self, watch: Watch, *options: Any) -> BlockingWatch:
        watch.move_to(self._part)
        return self._whole._follow(watch, *options)
