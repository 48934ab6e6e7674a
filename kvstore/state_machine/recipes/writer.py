"""What the commands of recipes have in common: the operations of their transaction, and their time."""

from typing import Any, Final

from kvstore.base.codes import DELETE, MAX_KEY_BYTES, PUT
from kvstore.protocol.arguments import KEY_TOO_LARGE
from kvstore.protocol.unpacking import Refused
lazy from kvstore.state_machine.committer import Committer

_LATEST_MS: Final = 10**14  # with any span, a time keeps the 15 digits that keys and values have for it

type Operations = list[list[Any]]


def put(key: bytes, value: bytes, lease: int = 0, flags: int = 0) -> list[Any]:
    """Raises Refused."""
    if len(key) > MAX_KEY_BYTES:
        raise Refused(KEY_TOO_LARGE)
    return [PUT, key, value, lease, flags]


def delete(key: bytes) -> list[Any]:
    return [DELETE, key, b"", 0]


class Writer:
    """The base of the recipes' commands. Owned by one state machine."""

    def __init__(self, committer: Committer) -> None:
        self._state, self._leases = committer.state, committer.leases
        self._put, self._commit = committer.put, committer.commit

    @property
    def _now_ms(self) -> int:
        """The time that a leader has last written into the log."""
        return min(self._state.history.doubts.told_ms, _LATEST_MS)
