"""Asks the state machine whether a user may make a request that the state machine itself never sees.

Knows tags, rights and the messages for reads; keeps only what waits for an answer. A request without a tag
is root's, and begins at once.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

import msgpack

from kvstore.base.codes import KEY_RANGE, NO_KEYS, OK, OPERATES, READS
from kvstore.protocol.snapshot_requests import Close, Open, Purge, SnapshotRequest
from kvstore.protocol.users import Right, may_body
from raft.actor_messages import LocalRead, Read

OPERATION: Final = Right(OPERATES, NO_KEYS, b"", b"")
READS_ALL: Final = Right(READS, KEY_RANGE, b"\0", b"\0")


class Permissions:
    """Owned by a gateway, whose pending frames bound what waits here."""

    def __init__(self, send: Callable[[str, object], None]) -> None:
        self._send = send  # to another actor of this node
        # By ticket: what begins the request, and what asks for the next right that would do.
        self.waiting: dict[int, tuple[Callable[[], None], Callable[[], None] | None]] = {}

    def ask_for_snapshot(
        self, ticket: int, tag: bytes, request: SnapshotRequest, begin: Callable[[], None]
    ) -> None:
        """An operator may have a snapshot taken. Only who may read all keys gets its content."""
        # An open snapshot can be read without a leader. So this node judges by itself who may read it.
        is_local = not isinstance(request, Open | Purge)
        if isinstance(request, Purge):
            self.ask(ticket, tag, READS_ALL, begin, OPERATION)
        elif isinstance(request, Open | Close):
            self.ask(ticket, tag, OPERATION, begin, READS_ALL, is_local=is_local)
        else:
            self.ask(ticket, tag, READS_ALL, begin, is_local=is_local)

    def ask(
        self,
        ticket: int,
        tag: bytes,
        right: Right,
        begin: Callable[[], None],
        other: Right | None = None,
        *,
        is_local: bool = False,
    ) -> None:
        """Calls `begin` once it is known that the user has this right, or else the `other`, which a refusal
        then names.

        The answer reflects every change acknowledged so far. With `is_local`, it reflects only what this node
        knows, and needs no leader.
        """
        if not tag:
            begin()
            return
        ask_again = None if other is None else partial(self.ask, ticket, tag, other, begin, is_local=is_local)
        self.waiting[ticket] = begin, ask_again
        reads = [ticket], [1], [tag + may_body(right)]
        if is_local:
            self._send("applier", LocalRead(*reads))
        else:
            self._send("replication", Read(*reads))

    def take_answer(self, ticket: int, result: bytes) -> bool:
        """Begins the request if this is the answer that it waits for. The last refusal goes to the
        client."""
        begin, ask_again = self.waiting.pop(ticket, (None, None))
        go_on = begin if begin is None or msgpack.unpackb(result)[0] == OK else ask_again
        if go_on is None:
            return False
        go_on()
        return True

    def drop(self, ticket: int) -> None:
        """No client waits for this request any more."""
        self.waiting.pop(ticket, None)
