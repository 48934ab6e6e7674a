"""Refuses a RATE from a read while its limit is used up, so that a flood of refusals fills no log.

RATE is the command of the rate limit that programs use as a recipe. It is a write, so even a refused one
would cost a log entry. The set of used-up keys is a negative cache, and only a hint: it decides whether to
read first, and never what the answer is.

A RATE that the read does not refuse goes on as the write that it is, behind those that came meanwhile.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from itertools import groupby
from typing import Final

import msgpack

from kvstore import protocol
from kvstore.gateway.pending_requests import InternalRead, PendingFrame
from kvstore.gateway.refusals import Cause
from kvstore.gateway.replies.sender import Replies
from kvstore.protocol.command_decoding import decode_write
from kvstore.protocol.fields import FIRST_ARGUMENT
from kvstore.protocol.recipes import is_rate, refused_rate_body
from kvstore.protocol.users import user_tag_and_body

_REMEMBER_SECONDS: Final = 60.0

PassOn = Callable[[PendingFrame, list[bytes]], None]


@dataclass(slots=True)
class _RateProbe(InternalRead):
    replies: Replies
    pass_on: PassOn
    frame: PendingFrame
    body: bytes

    def on_result(self, result: bytes) -> None:
        if result[1] == protocol.OK and msgpack.unpackb(result)[2:]:  # the code follows the array's head
            self.replies.answer(self.frame, 0, 1, result)
        else:
            self.pass_on(self.frame, [self.body])

    def on_refusal(self, cause: Cause) -> None:
        self.replies.refuse(self.frame, cause)


class RateRefusals:
    """Owned by the dispatcher. `exhausted` has the keys of the limits whose last RATE was refused."""

    def __init__(self, exhausted: set[bytes], replies: Replies, pass_on: PassOn) -> None:
        self.exhausted = exhausted
        self._replies = replies
        self._pass_on = pass_on
        self._forget_at = 0.0

    def tick(self, now: float) -> None:
        """Clears the keys periodically, so that writes are scanned only after a recent refusal."""
        if now >= self._forget_at:
            self.exhausted.clear()
            self._forget_at = now + _REMEMBER_SECONDS

    def take(self, frame: PendingFrame, bodies: list[bytes]) -> bool:
        """Passes a frame of writes on in parts if a read may refuse some of them. Otherwise returns False."""
        if not any(map(is_rate, bodies)) or not any(are_doubtful := [*map(self._is_doubtful, bodies)]):
            return False
        start = 0
        for is_doubtful, run in groupby(are_doubtful):
            end = start + len(list(run))
            if is_doubtful:
                for place in range(start, end):
                    self._ask(frame.part(place, [bodies[place]]), bodies[place])
            else:
                self._pass_on(frame.part(start, bodies[start:end]), bodies[start:end])
            start = end
        return True

    def _is_doubtful(self, body: bytes) -> bool:
        command = decode_write(user_tag_and_body(body)[1]) if is_rate(body) else b""
        return not isinstance(command, bytes) and command[FIRST_ARGUMENT] in self.exhausted

    def _ask(self, frame: PendingFrame, body: bytes) -> None:
        tag, write = user_tag_and_body(body)
        question = _RateProbe(self._replies, self._pass_on, frame, body)
        read = replace(frame, first_request_id=0, is_write=False, kind=protocol.READ, request=question)
        self._pass_on(read, [tag + refused_rate_body(write)])
