"""Decides who may connect to a node with keys: the guard of its transport.

Knows the keys of the cluster and of its users, and asks the users' table about topics. No files and no
sockets.

A key that this process does not know may have been added a moment ago: the node follows others, or has just
started. So its owner waits until the gateway has learned of all keys that were added before the attempt to
connect.
"""

import math
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from actors import System, Transport
from actors.connection_permissions import EVERYTHING, AskLater, DetailedGuard, Extent, KeyPair
from actors.transport import PEER_PORT
from kvstore.gateway.auth.allowed_public_keys import KeyInDoubt, KnownKeys
from kvstore.gateway.auth.audit import RefusalLog, address_suffix
from kvstore.gateway.monitoring.usage_report import OBSERVER_NUMBER
from kvstore.protocol.users import Right
from kvstore.state_machine.state_machine import StoreMachine
from kvstore.system.key_files import ClusterKeys, key_text
from kvstore.watch.rights import may_subscribe

MAX_REMOVED_KEYS: Final = 1024  # whose names are kept for the audit log


class NodeGuard(DetailedGuard):
    """One per node."""

    def __init__(self, keys: ClusterKeys) -> None:
        self.keys = keys
        self._trusted = _trusted_by(keys)
        self._users: dict[bytes, int] = {}  # the numbers of their keys, by public key
        self._names: dict[bytes, str] = {}  # of the same keys, and before them of some that were removed
        self._keys_of_owner: dict[int, list[int]] = {}  # by the number of each of these keys
        self._refusals = RefusalLog()
        # This process has heard of every key that was added before this time.
        self._current_at = -math.inf
        self._asked_at: float | None = None  # when the gateway was asked; None: no answer is due
        # The guard outlives these: a node with seeds makes new ones for each phase. None between phases.
        self._transport: Transport | None = None
        self._system: System | None = None
        self._machine: StoreMachine | None = None  # also None while the node waits for a cluster
        # Called with the keys of a changed key file before the node uses them, in the thread that reads it.
        self.followers: list[Callable[[ClusterKeys], None]] = []

    def attach(self, system: System, transport: Transport, machine: StoreMachine | None) -> None:
        """Begins a phase. The transport was made with this guard, so the constructor cannot be given it."""
        self._system, self._transport, self._machine = system, transport, machine

    def _reauthorize(self) -> None:
        if self._transport is not None:
            self._transport.judge_again()

    def follow_users(self, known: KnownKeys) -> None:
        """Take the keys of all users. Their rights may have changed, too."""
        self._users = {public_key: number for number, _, public_key in known.keys}
        removed = [(key, name) for key, name in self._names.items() if key not in self._users]
        self._names = dict(removed[-MAX_REMOVED_KEYS:]) | {key: name for _, name, key in known.keys}
        by_owner: dict[int, list[int]] = {}
        for (number, *_), owner in zip(known.keys, known.owners):
            by_owner.setdefault(owner, []).append(number)
        self._keys_of_owner = {number: numbers for numbers in by_owner.values() for number in numbers}
        self._reauthorize()

    def detach(self) -> None:
        """The node begins again, maybe with other data. Nothing here may keep the earlier store alive."""
        self._users, self._keys_of_owner = {}, {}
        self._current_at, self._asked_at = -math.inf, None
        self._system = self._transport = self._machine = None

    def note_current(self) -> None:
        """The gateway has passed on every key that was added before it was asked."""
        if self._asked_at is not None:
            self._current_at, self._asked_at = self._asked_at, None
            if self._transport is not None:
                self._transport.judge_waiting()

    def change_keys(self, keys: ClusterKeys) -> None:
        """Take the keys of a changed key file."""
        self.keys = keys
        self._trusted = _trusted_by(keys)
        self._reauthorize()

    # What the transport asks.

    @property
    def pair(self) -> KeyPair:
        return self.keys.pair

    @property
    def peer_keys(self) -> Sequence[bytes]:
        return self.keys.known

    def admit(self, port: str, public_key: bytes, asked_at: float) -> int | None:
        return self.admit_from("", port, public_key, asked_at)

    def keys_of_owner(self, number: int) -> Sequence[int]:
        return self._keys_of_owner.get(number, ())

    def admit_from(self, address: str, port: str, public_key: bytes, asked_at: float) -> int | None:
        number = self._number_of(port, public_key, asked_at)
        if number is None and asked_at > -math.inf:  # otherwise it is an existing connection, which is cut
            name = self._names.get(public_key)
            more = ("" if name is None else f" removed={name!r}") + address_suffix(address)
            what = "event=key_refused port=%s key=%s%s"
            self._refusals.write(time.monotonic(), what, port, key_text(public_key), more)
        return number

    def _number_of(self, port: str, public_key: bytes, asked_at: float) -> int | None:
        if port == PEER_PORT:
            return EVERYTHING if public_key in self.keys.known else None
        number = self._trusted.get(public_key, self._users.get(public_key))
        if number is None and asked_at > self._current_at:
            if self._asked_at is None:
                self._asked_at = time.monotonic()
                if self._system is not None:
                    self._system.post("gateway", KeyInDoubt())  # leads to a call of note_current()
            raise AskLater
        return number

    def may(self, number: int, right: Right) -> bool:
        return self._machine is not None and self._machine.users.may(number, right)

    def extent_of(self, number: int) -> Extent:
        """Returns the rights by which `may` judges topics."""
        return frozenset() if self._machine is None else self._machine.users.readable_by(number)

    def may_subscribe(self, number: int, topic: bytes) -> bool:
        return number == EVERYTHING or may_subscribe(topic, partial(self.may, number))


def _trusted_by(keys: ClusterKeys) -> dict[bytes, int]:
    """Returns the numbers of the public keys derived from the cluster's keys: nodes, root and observer."""
    everything = dict.fromkeys((*keys.known, *keys.root_keys), EVERYTHING)
    return everything | dict.fromkeys(keys.observer_keys, OBSERVER_NUMBER)
