"""What `Client.under()` returns: a client of a part of the store.

May know: the client of the whole store. Keys are translated in `client/ops/namespace.py`.
"""

from collections.abc import Callable
from typing import Any

from kvstore.client.arguments import Seconds
from kvstore.client.blocking.client import Client
from kvstore.client.blocking.watch import BlockingWatch
from kvstore.client.common.namespace import OfPart
from kvstore.client.engine.watching.manager import Watch
from kvstore.client.ops.call import Call
from kvstore.client.ops.kv import Consistency
from kvstore.client.ops.namespace import consistency_of, has_keys
from kvstore.client.ops.paths import check


class ClientOfPart(OfPart[Client], Client):
    """Has the methods of `Client`."""

    def __del__(self) -> None:
        """Leaves the sockets to the underlying client."""

    def _ask(self, call: Call, timeout_seconds: Seconds | None) -> Any:
        call = self._part.whole(call)
        if self._unchecked and has_keys(call):
            self._check_path(consistency_of(call), timeout_seconds)
        return self._whole._ask(call, timeout_seconds)

    def _check_path(self, consistency: Consistency, timeout_seconds: Seconds | None) -> None:
        self._whole.lowlevel.run(check(self._unchecked, consistency), timeout_seconds)
        self._unchecked = b""

    def _ask_node(self, endpoint: str, call: Call, timeout_seconds: Seconds | None) -> Any:
        return self._whole._ask_node(endpoint, self._part.whole(call), timeout_seconds)

    def _begin_at_node(self, endpoint: str, call: Call, timeout_seconds: Seconds | None) -> Callable[[], Any]:
        return self._whole._begin_at_node(endpoint, self._part.whole(call), timeout_seconds)

    def _begin_all(self, calls: list[Call], timeout_seconds: float | None) -> list[Callable[[], Any]]:
        if self._unchecked:
            self._check_path("linearizable", None)
        return self._whole._begin_all([*map(self._part.whole, calls)], timeout_seconds)

    def _usable(self) -> Any:
        return self._whole._usable()

    def _follow(self, watch: Watch, timeout_seconds: Seconds | None, *functions: Any) -> BlockingWatch:
        watch.move_to(self._part)
        self._check_path("linearizable", timeout_seconds)
        return self._whole._follow(watch, timeout_seconds, *functions)
