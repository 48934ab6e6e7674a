"""The names of clusters and sessions in JSON, and the three fields that put a write into a session. Pure.

A session's name contains that of its cluster. Bare ids recur after a wipe, and would look free to choose.
"""

import re
from collections.abc import Callable
from functools import lru_cache
from typing import Any, Final

import msgpack

from kvstore.gateway.json.parsing import quoted, to_integer
from kvstore.protocol import MAX_INTEGER, MAX_UNACKNOWLEDGED

SESSION_FIELDS: Final = "session", "sequence", "oldest_open"

_split: Final = re.compile("([0-9a-f]{16}-[0-9]{1,19})-([1-9][0-9]{0,18})").fullmatch
_pack: Final[Callable[[Any], bytes]] = msgpack.Packer().pack


def cluster_name(cluster_id: int, origin: int) -> str:
    return f"{cluster_id:016x}-{origin}"


def session_name(cluster: str, session_id: int) -> str:
    return f"{cluster}-{session_id}"


def split_session(given: object) -> tuple[str, int]:
    """Returns the cluster's name and the session's id."""
    if type(given) is not str or not (parts := _split(given)) or int(parts[2]) > MAX_INTEGER:
        raise ValueError(f"session must be the string that open_session gave, not {quoted(given)}")
    return parts[1], int(parts[2])


_split_known: Final = lru_cache(1024)(split_session)  # keeps only valid names, which are short


def take_session(fields: dict[str, Any]) -> tuple[str, int, bytes]:
    """Removes the three fields. Returns the cluster's name, the session's id, and a head for `in_session`."""
    try:
        session, sequence, oldest = map(fields.pop, SESSION_FIELDS)
    except KeyError:
        raise ValueError(
            "session, sequence and oldest_open go together; oldest_open is the lowest sequence "
            "that you may still send, this one included"
        ) from None
    cluster, session_id = _split_known(session) if type(session) is str else split_session(session)
    sequence, oldest = to_integer("sequence", sequence), to_integer("oldest_open", oldest)
    if not 1 <= oldest <= sequence < oldest + MAX_UNACKNOWLEDGED:
        raise ValueError(
            f"oldest_open must be from 1 to sequence, and less than {MAX_UNACKNOWLEDGED} behind it"
        )
    return cluster, session_id, _pack((session_id, sequence, oldest))[1:]


def in_session(body: bytes, head: bytes) -> bytes:
    """Replaces the three zeros that follow the first byte of a write without a session."""
    return body[:1] + head + body[4:]
