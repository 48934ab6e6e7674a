"""The requests of a load, and the check of their results.

May know: the client protocol; no socket and no clock. `generator.py` gives each result to these classes,
so that a wrong answer is never counted as a fast one.
"""

import os
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import Any, Final, Protocol

import zmq

from kvstore import protocol

VALUES: Final = 64

type Operation = tuple[float, bytes, bytes]
"""When it was first sent, its body, and its key."""


class Connection:
    """One DEALER socket and its requests without an answer. Owned by the load.

    A request's id is also its sequence in the session. So both stay the same when it is sent again, on any
    socket.
    """

    __slots__ = (
        "descriptor",
        "endpoint",
        "heard_at",
        "next_id",
        "outstanding",
        "refusals_in_a_row",
        "resend",
        "resend_at",
        "send",
        "session_id",
        "silence_limit_seconds",
        "socket",
    )

    socket: zmq.Socket[bytes]  # set by the first connect
    send: Callable[[bytes, int], object]  # of the socket

    def __init__(self, silence_limit_seconds: float) -> None:
        self.descriptor = -1  # of the socket; negative before there is one
        self.endpoint = ""
        self.session_id = 0
        self.next_id = 0  # 0 is the opening of the session
        self.outstanding: dict[int, Operation] = {}  # by request id, ascending
        self.resend: set[int] = set()  # ids in `outstanding` that must be sent again
        self.resend_at = 0.0
        self.heard_at = 0.0
        self.silence_limit_seconds = silence_limit_seconds
        self.refusals_in_a_row = 0  # frames, since the last one with results

    @property
    def acknowledged_below(self) -> int:
        """All lower sequences were answered, so the node can forget their results."""
        return next(iter(self.outstanding), self.next_id)


class Work(Protocol):
    """A kind of request. `judge` returns None for a right result, or the name of what is wrong."""

    kind: int

    def take_keys(self, count: int) -> Sequence[bytes]: ...
    def bodies(self, connection: Connection, keys: Sequence[bytes]) -> list[bytes]: ...
    def judge(self, connection: Connection, key: bytes, result: list[Any]) -> str | None: ...


def _failure(result: list[Any]) -> str:
    return protocol.CODE_NAMES.get(result[0], f"code_{result[0]}")


class OpenSessions:
    kind = protocol.WRITE

    def take_keys(self, count: int) -> Sequence[bytes]:
        return [b""] * count

    def bodies(self, connection: Connection, keys: Sequence[bytes]) -> list[bytes]:
        return [protocol.open_session_body(os.urandom(protocol.NONCE_BYTES)) for _ in keys]

    def judge(self, connection: Connection, key: bytes, result: list[Any]) -> str | None:
        if result[0] != protocol.OK or len(result) < 3:
            return _failure(result)
        connection.session_id = result[2]
        return None


class CloseSessions(OpenSessions):
    def bodies(self, connection: Connection, keys: Sequence[bytes]) -> list[bytes]:
        sequence = connection.next_id
        return [protocol.close_session_body(connection.session_id, sequence, connection.acknowledged_below)]

    def judge(self, connection: Connection, key: bytes, result: list[Any]) -> str | None:
        return None if result[0] == protocol.OK else _failure(result)


class Puts:
    kind = protocol.WRITE

    def __init__(self, keys: Iterator[bytes], values: list[bytes]) -> None:
        self._keys = keys
        self._values = values
        self.revisions: list[int] = []

    def take_keys(self, count: int) -> Sequence[bytes]:
        return list(islice(self._keys, count))

    def bodies(self, connection: Connection, keys: Sequence[bytes]) -> list[bytes]:
        session_id, below, values = connection.session_id, connection.acknowledged_below, self._values
        return [
            protocol.put_body(session_id, sequence, below, key, values[sequence % VALUES])
            for sequence, key in enumerate(keys, connection.next_id)
        ]

    def judge(self, connection: Connection, key: bytes, result: list[Any]) -> str | None:
        if result[0] != protocol.OK or len(result) != 3:
            return _failure(result)
        self.revisions.append(result[1])
        return None

    def repeated_revisions(self) -> int:
        """Each put has a revision of its own, so two with the same one cannot both have been applied."""
        return len(self.revisions) - len(set(self.revisions))


class Gets:
    def __init__(self, kind: int, keys: Iterator[bytes], value_bytes: int) -> None:
        self.kind = kind
        self._keys = keys
        self._value_bytes = value_bytes

    def take_keys(self, count: int) -> Sequence[bytes]:
        return list(islice(self._keys, count))

    def bodies(self, connection: Connection, keys: Sequence[bytes]) -> list[bytes]:
        return [protocol.range_body(key) for key in keys]

    def judge(self, connection: Connection, key: bytes, result: list[Any]) -> str | None:
        if result[0] != protocol.OK:
            return _failure(result)
        try:
            [found] = result[4]
            right = found[0] == key and len(found[1]) == self._value_bytes
        except IndexError, TypeError, ValueError:
            right = False
        return None if right else "wrong_value"
