"""Tells the state machine the unverified name of a client without a user, so that its writes have an author.

Knows callers, and the first bytes of a write. The name goes into the log once for each session and leader.
"""

from typing import Final

import msgpack

from kvstore.base.codes import MAX_INTEGER
from kvstore.gateway.clients.callers import Caller
from kvstore.protocol import UNPACK_ERRORS
from kvstore.protocol.history import name_body

MAX_CALLERS: Final = 65_536
NAME_CHARACTERS: Final = 100
_HEAD_BYTES: Final = 10  # an array's first byte, and the longest integer


class SessionNames:
    """Owned by one gateway, which calls `forget()` whenever proposed names may have been lost."""

    def __init__(self) -> None:
        self._named: dict[bytes, bytes] = {}  # by connection: the encoded id of its session
        self.forget = self._named.clear

    def command_for(self, caller: Caller, bodies: list[bytes]) -> bytes | None:
        """Returns the command that has to come before these writes, if one has."""
        named = self._named.get(caller.connection)
        if named is not None and bodies[0].startswith(named, 1):
            return None
        session_id = next(filter(None, map(_session_of, bodies)), 0)
        encoded = msgpack.packb(session_id)
        if not session_id or encoded == named:
            return None
        if len(self._named) >= MAX_CALLERS:
            self.forget()
        self._named[caller.connection] = encoded
        name, host, _ = caller.program
        host = host or caller.address.rpartition(":")[0]
        return name_body(session_id, caller.user, name[:NAME_CHARACTERS], host[:NAME_CHARACTERS])


def _session_of(body: bytes) -> int:
    """Returns 0 for a body that has no session, or is no command."""
    if not (
        b"\x94" <= body[:1] <= b"\x9f"
        and (b"\x01" <= body[1:2] <= b"\x7f" or b"\xcc" <= body[1:2] <= b"\xcf")
    ):
        return 0
    unpacker = msgpack.Unpacker(max_buffer_size=_HEAD_BYTES)
    unpacker.feed(body[1:_HEAD_BYTES])
    try:
        session_id: int = unpacker.unpack()
    except UNPACK_ERRORS:
        return 0
    return session_id if session_id <= MAX_INTEGER else 0
