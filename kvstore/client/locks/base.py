"""The part of locks and elections that both clients share: everything except the waiting.

May know: the queue, the lease of a place, and the steps that come one after the other; no clock and no event
loop. A method that has to wait is a generator here. It yields what to ask or to wait for, and is sent the
outcome. Each of the two clients has the rest in its own `locks.py`.

A lock object can be acquired again and again. Threads or tasks that share one exclude each other: the one
that acquired it is its owner until it releases it, even if the lock was lost before. `blocks.py` decides
which `with` blocks are the owner's.
"""

from __future__ import annotations

import threading
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any, ClassVar, Final

from kvstore.client.arguments import Seconds, check_function, to_seconds
from kvstore.client.engine.keepalive import BaseLease, Flag
from kvstore.client.errors import NotHeld
from kvstore.client.fork import OfOneProcess, notice_fork, register
from kvstore.client.locks import queue
from kvstore.client.locks.blocks import Block, Blocks, Origin
from kvstore.client.locks.held_compare import held_compare
from kvstore.client.locks.queue import Place, PlaceMaker
from kvstore.client.logger import client_log, log_loss
from kvstore.client.ops import kv
from kvstore.client.ops.txn import Compare, TxnResult, transaction_call
from kvstore.client.steps import Ask, Sleep, Steps
from kvstore.errors import AssentError, LeaseNotFound

# A lock that is released sooner needs no watch of its key. A later watch misses nothing: it reads the
# history.
UNWATCHED_SECONDS: Final = 0.02


class BaseLock(OfOneProcess, ABC):
    """What Lock and AsyncLock have in common."""

    lost: Flag
    _place: Place  # of the present or the last holder
    _event_type: ClassVar[type[Any]]  # of `lost`
    _is_awaited: ClassVar[bool]
    _is_handed_on: ClassVar[bool] = False  # it belongs to whichever thread or task enters it
    _kind = "lock"  # for the log

    def __init__(
        self,
        client: Any,  # blocking or asyncio, like the lock
        name: str | bytes,
        *,
        ttl_seconds: Seconds,
        wait_seconds: Seconds,
        on_lost: Callable[[], object] | None,
        value: str | bytes = b"",
        make_place: PlaceMaker = Place,
    ) -> None:
        self.key = b""  # until it is acquired
        self.token = 0  # create_revision of the key: each later holder has a higher one
        self.lost = self._event_type()
        ttl_seconds = to_seconds("ttl_seconds", ttl_seconds)
        wait_seconds = to_seconds("wait_seconds", wait_seconds)
        check_function("on_lost", on_lost, may_be_awaited=self._is_awaited)
        self._client = client
        self._maker = self._caller()
        self._name = queue.checked_name(name)
        self._value = kv.checked_value(value)
        self._make_place = make_place
        self._ttl_seconds = ttl_seconds
        self._wait_seconds = wait_seconds
        self._on_lost = on_lost
        self._why_unheld = "is not held (any more)"
        # Each has the owner that it began with. One that a fork has copied belongs to no later owner.
        self._blocks: Blocks[Origin] = Blocks(self._name)
        self._begin_anew()
        register(self)

    def _begin_anew(self) -> None:
        self._lease: BaseLease | None = None
        self._is_held = False
        self._ending = threading.RLock()  # guards _is_held: the lock is either released or lost, and once
        self._acquiring: Origin | None = None  # the call that has the turn, and waits for the cluster
        self._owner: Origin | None = None  # the call that acquired it, until it is released
        self._turn = self._make_turn()  # held while there is an owner, and by the one that acquires

    def _on_fork(self) -> None:
        if self._is_held:
            self._why_unheld = "is held by the parent process, not by this one"
        self._begin_anew()

    def _on_exit(self) -> None:
        pass

    @abstractmethod
    def _make_turn(self) -> Any:
        """Returns a lock for the threads or tasks that share this object."""

    @abstractmethod
    def _call_on_lost(self) -> None: ...

    @abstractmethod
    def _caller(self) -> Any:
        """Returns the thread or task that calls."""

    @abstractmethod
    def _has_ended(self, owner: Any) -> bool:
        """Whether this thread or task cannot release the lock any more."""

    @abstractmethod
    def _start_guard(self, place: Place) -> None:
        """Begins to carry out _guard() in the background."""

    def __repr__(self) -> str:
        state = "lost" if self.lost.is_set() else "not held"
        if self.remaining():
            state = f"held with token {self.token}"
        return f"<{type(self).__name__} {self._name.decode(errors='replace')!r} {state}>"

    def remaining(self) -> float:
        """Returns the seconds for which the lock is certainly held, unless somebody deletes its key; 0 once
        it is lost or released."""
        notice_fork()
        return self._lease.remaining() if self._lease is not None and self._is_held else 0.0

    def is_held(self) -> Compare:
        """Returns a compare for a transaction, which fails as soon as another client may hold the lock.

        It is no answer: in an `if`, it warns while the lock is held, and raises NotHeld otherwise.
        """
        if not (key := self.key):
            raise NotHeld(self._name, "has not been acquired")
        compare = Compare.is_held(key, self.token)
        return held_compare(compare, lambda: self.key == key and self.remaining() > 0)

    def _enter_again(self, origin: Origin) -> Block[Origin] | None:
        """Begins a `with` block of the owner. Returns None if the lock has to be acquired first."""
        notice_fork()
        with self._ending:
            if (owner := self._owner) is None:
                return None
            if blocks := self._blocks.of(owner):
                if self._blocks.around(origin, blocks) is None:
                    return None
                if not self._is_held:
                    raise NotHeld(self.key)  # lost, and the owner is still in an outer block
            elif (
                not self._is_held
                or owner.site is not None
                or not (owner.is_around(origin) or self._is_left_to(owner, origin))
            ):
                return None
            block = self._blocks.begin(origin, owner)
            is_called = not blocks and not self._is_handed_on and owner.has_called(origin)
            block.is_borrowed = is_called or any(each.is_borrowed for each in blocks)
            return block

    def _is_left_to(self, owner: Origin, origin: Origin) -> bool:
        """Whether a thread or task has called acquire() for this caller, and has ended.

        Only the maker of the object counts. Among requests that share it, the first may have left the release
        to some work in the background.
        """
        is_makers = self._maker is owner.caller or self._maker is origin.caller
        return self._is_handed_on or (self._has_ended(owner.caller) and (is_makers or not self._is_held))

    def _is_last(self, block: Block[Origin] | None) -> bool:
        """Whether the lock has to be released at the end of this block. Not if the body has released it, or
        if this is a forked child."""
        if block is None or block.is_borrowed or block.held is not self._owner or self._blocks.of(block.held):
            return False
        block.held.site = block.origin.site  # so nobody takes it over before it is released
        return True

    def _is_owner(self, origin: Origin) -> bool:
        return origin is self._owner

    def _end_former(self, origin: Origin) -> None:
        """Cleans up a lock that the caller lost and never released. Raises RuntimeError if acquire() would
        wait for its own caller."""
        notice_fork()
        with self._ending:
            if (owner := self._owner) is None:
                return
            if blocks := self._blocks.of(owner):
                is_own = origin.site is None and self._blocks.around(origin, blocks) is not None
            else:
                is_callers = owner.has_caller(origin.caller) or self._is_left_to(owner, origin)
                is_own = owner.site is None and is_callers
            if is_own and not self._is_held:
                self._end_turn()
            elif is_own and origin.site is None:
                raise RuntimeError(f"{self.key.decode(errors='replace')} is held already: release it first")

    def _end_turn(self) -> None:
        self._owner = None
        self._turn.release()

    def _acquire(self, lease: BaseLease, seconds_left: Callable[[], float]) -> Steps[None]:
        """The steps of acquire(), once the lease is granted. After an error, the caller revokes the lease."""
        held = lease._held
        assert held is not None, "a lease was granted and is not held"
        held.is_for_waiting = held.is_of_lock = True
        place = self._make_place(self._name, self._value, lease, self._client._timeout_seconds)
        yield from place.wait_for_turn(seconds_left)
        if self.lost.is_set():
            self.lost = self._event_type()  # the old event reports an earlier loss
        with self._ending:
            if lease.lost.is_set():
                raise NotHeld(place.key)
            self._place = place
            # First, because it may fail. It cannot end the lock before `_ending` is free.
            self._start_guard(place)
            self._lease, self.key, self.token = lease, place.key, place.token
            self._is_held = True
            self._take_ownership()
            held.is_for_waiting = False

    def _take_ownership(self) -> None:
        """A block that has released the lock, and acquires it again, still releases it at its end."""
        owner = self._owner = self._acquiring
        if owner is not None and owner.site is None:
            for block in self._blocks.all():
                if block.origin.is_around(owner):
                    block.held = owner

    def _release(self) -> Steps[None]:
        """The steps of release()."""
        notice_fork()
        with self._ending:
            lease, key = self._lease, self.key or self._name
            was_owned = self._owner is not None
            was_held, self._is_held = self._is_held, False
            if was_owned:
                self._end_turn()  # the next one here waits in the cluster's queue until the key is gone
        if not was_owned or lease is None or lease.remaining() <= 0:
            raise NotHeld(key, self._why_unheld)  # without asking the cluster, which may be out of reach
        try:
            revoked = yield from lease._revoke()
            was_held &= revoked.deleted > 0
            yield from self._place.leave()
        except LeaseNotFound:
            was_held = False
        except AssentError as error:
            client_log().debug("event=release_failed key=%r error=%r", key, error)
        if not was_held:
            raise NotHeld(key)

    def _proclaim(self, value: str | bytes) -> Steps[None]:
        """The steps of a leader's proclaim()."""
        notice_fork()
        if not self._is_held:
            raise NotHeld(self.key, self._why_unheld)
        done: TxnResult = yield Ask(transaction_call(queue.proclamation(self.key, self.token, value)), None)
        if not done.succeeded:
            raise NotHeld(self.key)

    def _guard(self, place: Place) -> Steps[None]:
        """Watches the key of a held lock. The lock is lost when the key is gone, or when nobody can tell."""
        yield Sleep(UNWATCHED_SECONDS)
        if not self._is_held or self._place is not place:
            return
        try:
            yield from place.keep()
        except AssentError as error:
            self._lose(place.key, f"its key cannot be watched: {error}")
        else:
            self._lose(place.key, "its key was deleted or overwritten, or its lease has ended")

    def _on_lease_lost(self) -> None:
        """Before the lock is held, acquire() finds the loss by itself."""
        if self._lease is not None and self._lease.lost.is_set():
            self._lose(self.key, self._lease._why_lost)

    def _interrupt_body(self) -> None:
        """Called when the lock is lost."""

    def _lose(self, key: bytes, reason: str) -> None:
        """Marks the lock as lost, because its key is or may be gone. Ignores the key of an earlier hold."""
        with self._ending:
            if not self._is_held or key != self.key:
                return
            self._is_held = False
        self._interrupt_body()
        self.lost.set()
        assert self._lease is not None, f"{self.key!r} is held without a lease"
        self._lease.release()
        if reason and not self._client.lowlevel.is_closed:  # a close is the program's own doing
            log_loss("event=%s_lost name=%r key=%r reason=%r", self._kind, self._name, key, reason)
        self._call_on_lost()
