"""Tells the transport which frames cost more than their size says, so that a turn takes fewer of them.

The transport ends a turn's reading after a number of bytes. Weighing the dear frames keeps a turn short, and
so the heartbeats on time.
"""

from typing import Final

from kvstore.base.codes import VERSION_BYTE, WAIT
from kvstore.gateway.json.parsing import MAX_TXN_SKELETON, MAX_TXN_STRINGS, is_json

_WEIGHT: Final = 128  # so a turn takes about 32 KiB of such frames, in place of 4 MiB
_STRING_BYTES: Final = 16  # that a string of a txn counts as, however long it is
_MAX_WEIGHED_BYTES: Final = 512 << 10  # weighing copies the frame, so a longer txn simply takes a turn
_WAIT_BYTE: Final = bytes([WAIT])


def extra_work(payload: bytes) -> int:
    """Returns how many more bytes a frame counts as in a turn. A turn full of txns would last for seconds."""
    if payload[:1] == VERSION_BYTE and payload[2:3] == _WAIT_BYTE:  # each body costs as much as a frame
        return _WEIGHT * len(payload)
    if not (is_json(payload) and (b'"txn"' in payload or b'"when"' in payload)):
        return 0
    size = min(len(payload), MAX_TXN_SKELETON)
    if len(payload) <= _MAX_WEIGHED_BYTES:
        unescaped = payload.replace(b"\\\\", b"").replace(b'\\"', b"")  # each quote left bounds a string
        outside = unescaped.split(b'"', 2 * MAX_TXN_STRINGS)[::2]
        size = min(size, sum(map(len, outside)) + _STRING_BYTES * len(outside))
    return _WEIGHT * size
