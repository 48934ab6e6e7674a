"""What a replica puts around a command: the machine's version, and who may send it again. Data only.

A body without the mark is a bare command, so logs of earlier releases and envelopes can follow each other.
"""

import struct
from dataclasses import dataclass
from typing import Final

MARK: Final = bytes.fromhex("c1a55e47d093b6f2")  # neither text, JSON, msgpack nor pickle begins so
FORMAT: Final = 1
# Mark, format, command version, session, number, the number that comes before, the oldest unanswered number.
HEAD: Final = struct.Struct(">8sBIQQQQ")
# Without a session, the number says what follows the head.
BARE: Final = 0  # a command that is sent only once
OPENING: Final = 1  # the name of a new session, whose id is the index of this entry


def stamped(body: bytes, version: int) -> bytes:
    """Returns the entry for a command that is sent only once."""
    if version or body.startswith(MARK):
        return HEAD.pack(MARK, FORMAT, version, 0, BARE, 0, 0) + body
    return body


def opening(name: bytes) -> bytes:
    return HEAD.pack(MARK, FORMAT, 0, 0, OPENING, 0, 0) + name


@dataclass(slots=True)
class Forward:
    """proposer to the leader's proposer: envelopes for the log. The sender waits for its own applier."""

    bodies: list[bytes]


@dataclass(slots=True)
class Answered:
    """applier to proposer: the state of this replica's session."""

    session: int  # 0: it is not open
    last: int  # the highest number that was applied
    answers: list[tuple[int, bytes]]  # by number
