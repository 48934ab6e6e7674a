"""What `lowlevel` has with both clients: that which Assent's own recipes need, and which never waits.

May know: the client's private members. It is not for users, and may change in any release.
"""

from typing import Any, Generic, cast

from kvstore.client.both import AnyClient
from kvstore.client.ops.call import Call
from kvstore.client.steps import Change
lazy from kvstore.client.engine.routing.pool import LinkPool


class BaseLowLevel(Generic[AnyClient]):  # noqa: UP046
    """A view of one client. It has no state of its own."""

    __slots__ = ("_client",)

    def __init__(self, client: AnyClient) -> None:
        self._client = client

    @property
    def timeout_seconds(self) -> float:
        """The timeout of a call that has none of its own."""
        return self._client._timeout_seconds

    @property
    def is_closed(self) -> bool:
        return self._client._is_closed

    @property
    def last_greeting(self) -> object:
        """Stays the same object until the client has connected to a node anew."""
        return self.links.last_greeting

    @property
    def links(self) -> LinkPool:
        links: LinkPool = getattr(self._client, "_whole", self._client)._engine.core.links
        return links

    @property
    def path(self) -> bytes:
        """The path that a client from under() puts before its keys. Empty for any other client."""
        part = getattr(self._client, "_part", None)
        return b"" if part is None else bytes(part.path)

    def whole(self, call: Call) -> Call:
        """Returns the call with `path` before its keys."""
        part = getattr(self._client, "_part", None)
        return call if part is None else cast(Call, part.whole(call))

    def unchecked(self, path: str | bytes) -> bytes:
        """Returns the path if it has to be checked before it is used, and otherwise nothing."""
        return self._client._bare(path)

    def _watch_for(self, change: Change) -> Any:
        return self._client.watch(
            change.key,
            prefix=change.is_prefix,
            start_revision=change.start_revision,
            puts=change.puts,
            timeout_seconds=change.timeout_seconds,
        )
