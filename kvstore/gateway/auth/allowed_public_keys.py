"""The public keys that may connect. The applier tells the gateway, and the gateway tells the guard.

Knows no sockets and no rights. The applier sends the keys before the results of the same turn. So when a
caller learns that a key was added or removed, the node that answered already knows it.

A node that follows others, or has just started, may not have heard of a key yet. So before its guard refuses
an unknown one, the gateway makes a linearizable read. Once that is answered, this node has applied all that
was committed before.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final, Protocol

import msgpack

from kvstore.base.codes import OK
from kvstore.protocol.users import Limits, User, users_body
from raft.actor_messages import Applied, Read

# The pause between two reads of a gateway: many unknown keys may arrive at once.
PAUSE_SECONDS: Final = 0.05
# After this time, the gateway reads again: there may have been no leader.
ANSWER_SECONDS: Final = 0.25
_ANYBODY: Final = "root"  # whether there is a user with this name does not matter


@dataclass(slots=True)
class KnownKeys:
    """applier to gateway, at the start and whenever users or their rights change."""

    users_revision: int  # position in the log of the last change; 0: there never was a user
    keys: list[tuple[int, str, bytes]]  # number, name such as "web/host-a", and public key
    users: list[tuple[int, str]]  # number and name: root may act for a user who has no key
    owners: list[int] = field(default_factory=list, compare=False)  # the number of the user of each key
    rates: list[tuple[int, int, int]] = field(default_factory=list)  # user, requests and bytes a second
    needs_keys: bool = field(default=False, compare=False)  # without keys, no rights of the users would count

    def names(self) -> dict[int, str]:
        """Returns what the audit log calls each number."""
        return {**dict(self.users), **{number: name for number, name, _ in self.keys}}


@dataclass(slots=True)
class KeyInDoubt:
    """guard to gateway: a client is waiting whose key is not known here."""


class UserGuard(Protocol):
    """The guard of a transport, as its gateway sees it. It judges connections again whenever it is told."""

    def follow_users(self, known: KnownKeys) -> None: ...

    def note_current(self) -> None:
        """Called once the guard has all keys that were added before it sent KeyInDoubt."""
        ...


def known_keys(users_revision: int, users: Iterable[User], limits: Mapping[int, Limits]) -> KnownKeys:
    """Returns the message about all these users."""
    found = KnownKeys(users_revision, [], [])
    for user in users:
        found.users.append((user.number, user.name))
        found.keys += [(key.number, f"{user.name}/{key.label}", key.public_key) for key in user.keys]
        found.owners += [user.number] * len(user.keys)
    found.rates = [(user, *limit[:2]) for user, limit in limits.items() if any(limit[:2])]
    return found


def small_read(ticket: int) -> Read:
    """Returns a linearizable read for the gateway itself. Its result has the revision of the users."""
    return Read([ticket], [1], [users_body(_ANYBODY)])


class KeyCheck:
    """Finds out whether this process knows all keys. Owned by a gateway; the time is passed in."""

    def __init__(self) -> None:
        self.due_at: float | None = None  # when to read; None: nobody asks
        self.ticket = 0  # of the last read, while its answer is due
        self._read_at = float("-inf")

    def begin(self, now: float) -> None:
        """Schedules a read, because the guard has met an unknown key."""
        self.due_at = max(now, self._read_at + PAUSE_SECONDS)

    def is_due(self, now: float) -> bool:
        return self.due_at is not None and now >= self.due_at

    def read(self, ticket: int, now: float) -> Read:
        """Returns the read that is due. An answer to an earlier one does not count any more."""
        self.ticket, self._read_at, self.due_at = ticket, now, now + ANSWER_SECONDS
        return small_read(ticket)

    def take_answer(self, message: Applied, users_revision: int) -> bool:
        """Tells whether these results end the check.

        `users_revision` is that of the last KnownKeys. A later one may have been lost on its way here.
        """
        for ticket, _, _, result in message.slices:
            if ticket == self.ticket:
                self.ticket = 0
                code, *about = msgpack.unpackb(result)
                if code == OK and about[1] == users_revision:
                    self.due_at = None
                    return True
        return False
