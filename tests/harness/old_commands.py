"""Commands that only nodes of release 0.3 have proposed, and that old logs and archives still hold."""

import msgpack

from kvstore.base import codes
from kvstore.protocol.history import version_body


def begin_body(time_ms: int) -> bytes:
    return codes.INTERNAL_BYTE + msgpack.packb((codes.BEGIN_HISTORY, time_ms))


def version_bodies(version: int, time_ms: int) -> list[bytes]:
    """Raises the cluster version, and begins to record. Version 3 took two commands for that."""
    if version == 3:
        return [begin_body(time_ms), codes.INTERNAL_BYTE + msgpack.packb((codes.SWITCH_RULES, version))]
    return [version_body(version, time_ms)]
