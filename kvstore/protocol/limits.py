"""Quotas, usage and owners: the bodies of their requests, and the limits that a status calls nearly full.

Knows msgpack and the numbers of the protocol; nothing of the state. Encoders trust their caller.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

import msgpack

from kvstore.base.codes import (
    COUNT_QUOTAS,
    INTERNAL_BYTE,
    LEASE_OWNERS,
    QUOTAS,
    USAGE,
)

_pack: Callable[[Any], bytes] = msgpack.Packer().pack

MAX_LISTED: Final = 16  # of the limits that are nearly full
NEARLY_FULL_PERCENT: Final = 80
NO_USER: Final = "root"  # the name for what was made without a user

_SENTENCES: Final = {
    "leases": "{used} of {most} leases are in use, and {holder} holds {held} of them",
    "sessions": "{holder} holds {held} of the {used} open sessions; its oldest ones end to make room",
    "results": "{holder} holds {held} of the {used} bytes of results that sessions remember",
    "user_leases": "{holder} holds {used} leases, and its limit is {most}",
    "user_requests": "{holder} may send {most} requests a second to a node, and sends more",
    "user_bytes": "{holder} may send and receive {most} bytes a second at a node, and asks for more",
    "user_watches": "{holder} has {used} watches at a node, and its limit is {most}",
    "quota_bytes": "{subject} holds {used} bytes, and its quota is {most}",
    "quota_keys": "{subject} holds {used} keys, and its quota is {most}",
}
_SHARED: Final = "{used} {kind} are in use, the limit is {most}, and {holder} holds {held} of them"


class Bound(NamedTuple):
    """A limit of which `used` of `most` are in use. The user `holder` has `held` of them, more than others.

    `subject` is the user or path that the limit was set for, and empty for a limit of the whole cluster.
    """

    kind: str
    subject: str
    used: int
    most: int
    holder: str = ""
    held: int = 0

    def text(self) -> str:
        """Returns a sentence for an operator, which names the holder or the path."""
        return _SENTENCES.get(self.kind, _SHARED).format(**self._asdict())


def is_nearly_full(used: int, most: int) -> bool:
    """`most` 0 is no limit."""
    return most > 0 and used * 100 >= most * NEARLY_FULL_PERCENT


def quotas_body() -> bytes:
    return _pack((QUOTAS,))


def usage_body(path: bytes, limit: int = 0) -> bytes:
    return _pack((USAGE, path, limit))


def lease_owners_body(leases: Sequence[int] = ()) -> bytes:
    """Without `leases`, it asks for all."""
    return _pack((LEASE_OWNERS, *leases))


def count_quotas_body(number: int) -> bytes:
    """Only a leader proposes this. `number` has no effect: equal commands are not proposed twice."""
    return INTERNAL_BYTE + _pack((COUNT_QUOTAS, number))
