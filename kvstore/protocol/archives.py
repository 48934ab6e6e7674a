"""The continuous backups that a cluster expects: the bodies of their commands, and their rows in a status.

Knows msgpack and the numbers of the protocol; nothing of the state. Encoders trust their caller.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, NamedTuple

import msgpack

from kvstore.protocol_codes import CONFIRM_USERS, FORGET_ARCHIVE, NOTE_ARCHIVE

# What a note tells.
BASE: Final = 1  # an archiver writes this archive, whose newest base backup has this age
VERIFIED: Final = 2  # the archive was found sound

_pack: Callable[[Any], bytes] = msgpack.Packer().pack


class ExpectedArchive(NamedTuple):
    """A continuous backup that the cluster expects. The ages are as of the status."""

    name: str  # empty if the user may not operate, or if `is_of_lost_cluster`
    base_every_ms: int
    base_age_ms: int  # of the newest base backup; since the archive began, if it has none yet
    verify_age_ms: int  # of the last good `verify`; since the archive began, unless `is_verified`
    is_verified: bool
    is_of_lost_cluster: bool  # this cluster was restored, and has no archive of its own yet


def note_body(
    session_id: int, sequence: int, acknowledged_below: int, name: str, what: int, age_ms: int, every_ms: int
) -> bytes:
    """BASE makes the cluster expect the archive. VERIFIED counts only for one that it expects.

    The result is `[OK, revision, 1 if the archive is expected]`.
    """
    return _pack((session_id, sequence, acknowledged_below, NOTE_ARCHIVE, name, what, age_ms, every_ms))


def forget_body(session_id: int, sequence: int, acknowledged_below: int, name: str) -> bytes:
    """The empty name stands for all. The result is `[OK, revision, number of forgotten archives]`."""
    return _pack((session_id, sequence, acknowledged_below, FORGET_ARCHIVE, name))


def confirm_users_body(session_id: int, sequence: int, acknowledged_below: int) -> bytes:
    """The result is `[OK, revision, 1 if a restore had left the users unconfirmed]`."""
    return _pack((session_id, sequence, acknowledged_below, CONFIRM_USERS))
