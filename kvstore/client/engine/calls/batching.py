"""Request batching: which calls go together in one frame, and how long the node may take for it.

A frame costs both sides more than a call in it. So the calls that have queued up since the last flush share
frames, and none waits for a frame to fill. A frame also carries the time that its calls have left (deadline
propagation), so that a node can drop work for which nobody waits.

The calls of one user keep their order. Only a frame of a single call can exceed FRAME_BYTES. May know: calls
and the limits of the protocol.
"""

from collections.abc import Iterator
from itertools import groupby
from operator import attrgetter
from typing import Final

from kvstore import protocol
from kvstore.base.codes import MAX_WAITS_PER_FRAME, WAIT
from kvstore.client.engine.routing.link import Link
from kvstore.client.ops.call import Call

FRAME_BYTES: Final = 2 << 20  # the size of a frame at most, with its envelope
_ENVELOPE_BYTES: Final = 64
_PER_BODY_BYTES: Final = 5
_NO_DEADLINE: Final = float("inf")
_NO_DEADLINE_MILLISECONDS: Final = 5000  # what the node is told for a call without a deadline


def split_frames(calls: list[Call], acknowledged_below: int) -> Iterator[tuple[list[Call], list[bytes]]]:
    """Yields the calls with their bodies, in as few frames as the limits allow.

    Calls for different users get frames of their own, because a node lets users take turns frame by frame.
    """
    if len(set(map(_tag_of, calls))) > 1:
        for _, some in groupby(sorted(calls, key=_tag_of), _tag_of):
            yield from split_frames(list(some), acknowledged_below)
        return
    batch: list[Call] = []
    bodies: list[bytes] = []
    size_bytes = _ENVELOPE_BYTES
    most = MAX_WAITS_PER_FRAME if calls and calls[0].kind == WAIT else protocol.MAX_REQUESTS_PER_FRAME
    for call in calls:
        body = call.next_body(acknowledged_below)
        size_bytes += len(body) + _PER_BODY_BYTES
        if batch and (size_bytes > FRAME_BYTES or len(batch) >= most):
            yield batch, bodies
            batch, bodies = [], []
            size_bytes = _ENVELOPE_BYTES + len(body) + _PER_BODY_BYTES
        batch.append(call)
        bodies.append(body)
    if batch:
        yield batch, bodies


def encode_frame(
    kind: int, first: int, batch: list[Call], bodies: list[bytes], link: Link, now: float
) -> bytes:
    """Encodes one frame for the whole batch. A node sends further large answers only after a confirmation."""
    timeout_ms = frame_timeout_milliseconds(batch, now)
    if not link.had_large_answer:
        return protocol.encode_request(kind, first, timeout_ms, bodies)
    # Request ids rise along a link, so all below the oldest pending one were answered.
    return protocol.encode_request(kind, first, timeout_ms, bodies, next(iter(link.pending), first))


_deadline_of, _late_seconds_of, _tag_of = map(attrgetter, ("deadline", "late_seconds", "tag"))


def frame_timeout_milliseconds(batch: list[Call], now: float) -> int:
    """Returns the longest time that any call has left. The node may then answer some calls too late, but
    refuses none too early."""
    left_seconds = max(map(_deadline_of, batch)) - now
    if left_seconds == _NO_DEADLINE:
        return _NO_DEADLINE_MILLISECONDS
    left_seconds += min(map(_late_seconds_of, batch))  # other writes must not be applied that late
    return min(max(int(left_seconds * 1000), 1), protocol.MAX_TIMEOUT_MILLISECONDS)
