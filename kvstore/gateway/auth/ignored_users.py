"""Notices that a node without keys lets etcd's clients do everything, though its users were meant to log in.

That happens if an encrypted node is started without --keys. Knows no sockets; the time is passed in.
"""

import logging
from collections.abc import Iterable
from math import inf
from typing import Final

from kvstore.protocol.users import ROLE, User

log = logging.getLogger("assent.audit")

# A replay of the log passes through earlier states, and a user gets its password in a second command.
SETTLE_SECONDS: Final = 5.0


def are_for_keys(users: Iterable[User]) -> bool:
    """Returns whether a user has a key, or lacks a password and so can log in only with a certificate."""
    return any(user.keys or not user.password for user in users if not user.name.startswith(ROLE))


class IgnoredUsers:
    """Owned by the gateway."""

    def __init__(self, *, is_exposed: bool) -> None:
        """`is_exposed`: the node has no keys, and its etcd proxy serves more than this machine's programs."""
        self._is_exposed = is_exposed
        self._since = inf
        self.are_ignored = False

    def follow(self, needs_keys: bool, now: float) -> None:
        """Takes whether the rights of the users count only at a node with keys."""
        self._since = min(self._since, now) if needs_keys and self._is_exposed else inf
        self.tick(now)

    def tick(self, now: float) -> None:
        were_ignored, self.are_ignored = self.are_ignored, now - self._since >= SETTLE_SECONDS
        if self.are_ignored and not were_ignored:
            log.warning(
                "event=users_ignored this node has no keys and logins are off, so each client of its etcd "
                "proxy may read and write all data: restart it with --keys, or add the user root and run "
                "`etcdctl auth enable`"
            )
