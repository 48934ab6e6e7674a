"""The commands and reads of leases: what they change, and their results.

May know: the store, the leases and the protocol; nothing of time but what a command says.
`kvstore/protocol/command_decoding.py` has checked all arguments. The store alone knows which keys have which
lease.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import msgpack

from kvstore import protocol
from kvstore.protocol import (
    LEASE_EXPIRE,
    LEASE_GRANT,
    LEASE_KEEPALIVE,
    LEASE_KEYS,
    LEASE_LIST,
    LEASE_REVOKE,
    LEASE_TICK,
    LEASE_TIME_TO_LIVE,
    MAX_DELETE_KEYS,
    MAX_RANGE_REPLY_BYTES,
    OK,
)
from kvstore.protocol.command_decoding import error_result
from kvstore.protocol.limits import Bound, is_nearly_full
from kvstore.state_machine.leases import LEAST_TTL_SECONDS, Leases
from kvstore.state_machine.users import Users
from kvstore.store.store import Store

# The keys of a lease are deleted in one revision, which nothing can interrupt. This is half of what a delete
# may take, because the keys may be far apart, and each has to be looked up.
MAX_LEASE_KEYS: Final = MAX_DELETE_KEYS // 2
# The most leases in the whole cluster. The start of a snapshot looks at all leases in one turn, and so does
# the leader when some have ended. No quota counts them.
MAX_LEASES: Final = 100_000

NOT_FOUND: Final = error_result(protocol.LEASE_NOT_FOUND, "requested lease not found")
EXISTS: Final = error_result(protocol.LEASE_EXISTS, "lease already exists")
TOO_MANY_KEYS: Final = error_result(
    protocol.TOO_LARGE, f"a lease has at most {MAX_LEASE_KEYS} keys: use another one for more"
)
TOO_MANY_LEASES: Final = error_result(
    protocol.TOO_LARGE, f"there are {MAX_LEASES} leases, and cannot be more: revoke some, or share one"
)

_pack: Callable[[Any], bytes] = msgpack.Packer().pack


class LeaseCommands:
    """Owned by one state machine, which replaces `store` and `leases` when it restores a snapshot."""

    def __init__(self, store: Store, leases: Leases) -> None:
        self.store = store
        self.leases = leases
        self.index = 0  # of the entry that is being applied
        self.id_offset = 0  # see Numbering
        self.owner = 0  # the number of the user that wrote this entry
        self.expired_count = 0  # since the start of the process
        self.writes: dict[int, Callable[[list[Any]], bytes]] = {
            LEASE_GRANT: self._grant,
            LEASE_REVOKE: self._revoke,
            LEASE_KEEPALIVE: self._keep_alive,
            LEASE_TICK: self._tick,
            LEASE_EXPIRE: self._expire,
        }
        self.reads: dict[int, Callable[[list[Any]], bytes]] = {
            LEASE_TIME_TO_LIVE: self.time_to_live,
            LEASE_LIST: self._list,
        }

    def why_unattachable(self, lease: int, key: bytes, others: int) -> bytes | None:
        """Returns the result that refuses a put of `key` with `lease`, or None if the put may be done.

        `lease` is not 0. `others` is how many keys the same transaction has given to the lease already.
        """
        if not self.leases.is_alive(lease):
            return NOT_FOUND  # a lease that has ended holds no key, even before its expiry is applied
        keys = self.store.leased_keys(lease)
        return TOO_MANY_KEYS if len(keys) + others >= MAX_LEASE_KEYS and key not in keys else None

    def _grant(self, command: list[Any]) -> bytes:
        ttl_seconds, lease = max(command[4], LEAST_TTL_SECONDS), command[5]
        leases = self.leases
        if not lease:
            lease = leases.free_id(self.index + self.id_offset)
        elif lease in leases:
            return EXISTS
        if len(leases) >= MAX_LEASES:
            return TOO_MANY_LEASES
        leases.grant(lease, ttl_seconds, self.index, self.owner)
        return _pack((OK, self.store.revision, lease, ttl_seconds))

    def _revoke(self, command: list[Any]) -> bytes:
        if command[4] not in self.leases:
            return NOT_FOUND
        deleted = self._end(command[4])
        return _pack((OK, self.store.revision, deleted))

    def _keep_alive(self, command: list[Any]) -> bytes:
        renew, index = self.leases.renew, self.index
        return _pack((OK, self.store.revision, [renew(lease, index) for lease in command[4:]]))

    def _tick(self, command: list[Any]) -> bytes:
        self.leases.tick(command[4::2], command[5::2], self.index)
        return _pack((OK, self.store.revision))

    def _expire(self, command: list[Any]) -> bytes:
        """Ends leases. A lease stays if the log renewed it before this command, unknown to the leader."""
        time_ms, leases = command[4], self.leases
        for lease in command[5:]:
            if leases.has_ended(lease, time_ms):
                self._end(lease)
                self.expired_count += 1
        return _pack((OK, self.store.revision))

    def _end(self, lease: int) -> int:
        """Removes a lease, and all its keys in one revision. Returns how many keys it had."""
        self.leases.drop(lease)
        return len(self.store.delete_keys(sorted(self.store.leased_keys(lease))))

    def nearly_full(self, users: Users) -> list[Bound]:
        """Returns the limits of leases that are nearly used up."""
        leases = self.leases
        if not is_nearly_full(len(leases), MAX_LEASES):
            return []
        top = leases.top_holder()
        return [Bound("leases", "", len(leases), MAX_LEASES, users.name_of(top), leases.held_by(top))]

    def width(self, read: list[Any]) -> int:
        """Returns how many keys or leases a read looks at."""
        if read[0] == LEASE_LIST:
            return len(self.leases)
        return len(self.store.leased_keys(read[1])) if read[2] & LEASE_KEYS else 0

    def time_to_live(self, read: list[Any], is_readable: Callable[[bytes], bool] | None = None) -> bytes:
        """Counts all keys of the lease, and names only those that the caller may read."""
        lease, flags = read[1:]
        names: list[bytes] = []
        keys = self.store.leased_keys(lease)
        if flags & LEASE_KEYS:
            size_bytes = 0
            for name in sorted(filter(is_readable, keys)):
                size_bytes += len(name)
                if size_bytes > MAX_RANGE_REPLY_BYTES:
                    break
                names.append(name)
        remaining, ttl_seconds = self.leases.remaining_seconds(lease), self.leases.ttl_seconds(lease)
        return _pack((OK, self.store.revision, remaining, ttl_seconds, len(keys), names))

    def _list(self, _: list[Any]) -> bytes:
        return _pack((OK, self.store.revision, self.leases.ids()))
