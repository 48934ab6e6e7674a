"""Tracks the holders of one lock object, and decides whether the next caller nests or waits.

May know: tenures, blocks and the guess; no request to the cluster, and no waiting. Each acquire() or block
gets a hold. Nested holds share one tenure, which ends with the last of them. Until then, all other callers
wait for the turn, even if the lock was lost.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Any
from weakref import ref

from kvstore.client.errors import NotHeld
from kvstore.client.fork import register
from kvstore.client.locks.blocks import Block, Blocks, Origin
from kvstore.client.locks.contenders import lock_of_queue
from kvstore.client.locks.guess import Guess, Traced
from kvstore.client.locks.tenure import Tenure, Terms
from kvstore.client.logger import client_log


class Hold:
    __slots__ = ("is_ending", "lock", "tenure")

    def __init__(self, tenure: Tenure) -> None:
        self.tenure = tenure
        self.is_ending = False  # its last block has ended
        self.lock: Callable[[], Any] = lambda: None  # a weak reference to the object that the program has


class Holders:
    """Shared by a lock object and the objects of its holds. Call its methods under `mutex`."""

    def __init__(self, terms: Terms, reentrant: bool | None, make_turn: Callable[[], Any], lost: Any) -> None:
        self.terms = terms
        self.reentrant = reentrant
        self.origin_type = Traced if reentrant is None else Origin
        self.guess = Guess(terms.name)
        self.blocks: Blocks[Hold] = Blocks()
        self.last: Tenure | None = None  # which the lock object shows
        self.ended = 0  # how many tenures were held and have ended
        self.lost = lost  # the lock object's event
        self.maker: Any = None  # the thread or task that made the lock object
        self.recipe: object = None  # that made it
        self.loop: object = None  # of the turn
        self.why_unheld = "is not held (any more)"
        self._make_turn = make_turn
        self._has_told_of_twin = False
        self._begin_anew()
        register(self)

    def _begin_anew(self) -> None:
        self.mutex = threading.RLock()
        self.open: dict[Hold, Origin] = {}  # the outermost first
        self.acquiring: Origin | None = None  # the call that has the turn, and waits for the cluster
        self.turn = self._make_turn()  # held by that call, and then while a hold is open

    def _on_fork(self) -> None:
        if self.last is not None and self.last.is_held:
            self.why_unheld = "is held by the parent process, not by this one"
            self.last.is_held = False
        for origin in self.open.values():
            origin.holders = lambda: None
        self._begin_anew()

    def _on_exit(self) -> None:
        pass

    def begin(self, tenure: Tenure, origin: Origin) -> Hold:
        hold = Hold(tenure)
        self.open[hold], self.last, origin.holders = origin, tenure, ref(self)
        tenure.reference = ref(self, tenure.tell_dropped)
        if isinstance(origin, Traced) and origin.site is None:
            self.guess.note_acquired(origin)
            # An old block that has released the lock, and acquires it again, still releases it at its end.
            for block in self.blocks.all():
                if isinstance(block.origin, Traced) and block.origin.is_around(origin):
                    block.held = hold
        return hold

    def end(self, hold: Hold) -> bool:
        """Returns whether its tenure was still held. That is stopped if no other hold is open."""
        self.open.pop(hold).holders = lambda: None
        if self.open:
            return hold.tenure.remaining() > 0
        hold.tenure.reference = None
        was_held = hold.tenure.stop()
        self.ended += 1
        self.turn.release()  # the next one here waits in the cluster's queue until the key is gone
        return was_held

    def present(self) -> Hold | None:
        """Returns the hold that the lock object releases: the latest, if possible one without a block."""
        return min(reversed(self.open), key=lambda hold: bool(self.blocks.of(hold)), default=None)

    def nest(self, origin: Origin) -> Hold | None:
        """Returns a hold inside those of the caller, or None if the caller has to wait for the turn."""
        if not self.open or (tenure := self.last) is None:
            self._tell_of_twin(origin)
            return None
        blocks = [block for block in self.blocks.all() if block.held in self.open]
        is_callers = self.is_callers(origin)
        is_own = False  # nobody but the caller would release it
        if not blocks and not any(
            hold.is_ending or each.site is not None for hold, each in self.open.items()
        ):
            is_own = is_callers or self.is_left(next(iter(self.open.values())), origin)
        if self.reentrant is None and origin.site is None:
            is_own = is_own or self.guess.around(origin, blocks) is not None
            if is_own and tenure.is_held:
                key = tenure.place.key.decode(errors="replace")
                raise RuntimeError(f"{key} is held already: release it first")
        if self.reentrant and is_callers:
            if not tenure.is_held:
                raise NotHeld(tenure.place.key, "was lost: end its block or release it, and then acquire it")
            return self.begin(tenure, origin)
        if is_own and not tenure.is_held:
            for hold in [*self.open]:
                self.end(hold)
            if is_callers:  # another caller's work may still go on
                tenure.give_up()
        return None

    def is_callers(self, origin: Origin) -> bool:
        """A hold that was passed to another thread belongs to the block that has entered it."""
        owners = [block.origin for block in self.blocks.all() if block.held in self.open]
        return any(owner.is_same(origin) for owner in owners or [*self.open.values()])

    def is_left(self, owner: Origin, origin: Origin) -> bool:
        """Whether a thread or task has called acquire() for this caller, and has ended.

        While the lock is held, only the maker of the object counts. Among requests that share it, the first
        may have left the release to some work in the background.
        """
        if self.terms.kind == "leadership":
            return True
        caller = owner.caller
        is_thread = isinstance(caller, threading.Thread)
        if not is_thread and caller.get_loop() is not origin.caller.get_loop():
            return True  # no work of an earlier event loop goes on
        is_wanted = self.maker in (caller, origin.caller) or not (self.last and self.last.is_held)
        return is_wanted and (not caller.is_alive() if is_thread else caller.done())

    def enter(self, hold: Hold, origin: Origin) -> Block[Hold]:
        """Begins the block of a hold, which never acquires anything."""
        if hold not in self.open or hold.is_ending or not hold.tenure.remaining():
            raise NotHeld(hold.tenure.place.key, self.why_unheld)
        if (blocks := self.blocks.of(hold)) and not any(each.origin.is_same(origin) for each in blocks):
            raise RuntimeError("another thread or task is in the block of this hold: share the lock object")
        origin.holders = ref(self)
        return self.blocks.begin(origin, hold)

    def enter_by_guess(self, own: Hold | None, origin: Origin, *, is_handed_on: bool) -> Block[Hold] | None:
        """Begins another block of the present hold. Returns None if the lock has to be acquired first."""
        if (hold := self.present()) is None or hold.is_ending:
            return None
        owner = self.open[hold]
        is_borrowed: bool | None
        if blocks := self.blocks.of(hold):
            if self.guess.around(origin, blocks) is None:
                return None
            if not hold.tenure.is_held:
                raise NotHeld(hold.tenure.place.key)  # lost, and the caller is still in an outer block
            is_borrowed = any(each.is_borrowed for each in blocks)
        elif not hold.tenure.is_held or owner.site is not None:
            return None
        elif is_handed_on:
            is_borrowed = False
        else:
            is_left = self.is_left(owner, origin)
            is_borrowed = self.guess.after_acquire(owner, origin, is_of_hold=own is hold, is_left=is_left)
            if is_borrowed is None:
                return None
        block = self.blocks.begin(origin, hold)
        block.is_borrowed = is_borrowed
        return block

    def ends_with(self, block: Block[Hold]) -> bool:
        """Whether the hold ends with this block. Not if the body has released it, or in a forked child."""
        hold = block.held
        if block.is_borrowed or hold not in self.open or self.blocks.of(hold):
            return False
        hold.is_ending = True  # so nobody enters it before it is released
        return True

    def holder(self) -> str:
        """Names the thread or task that holds the lock in this process, if there is one."""
        if not (owners := [*self.open.values()]):
            return ""
        caller = owners[0].caller
        who = f"thread {caller.name}" if isinstance(caller, threading.Thread) else f"task {caller.get_name()}"
        return f"{who} of this process"

    def _tell_of_twin(self, origin: Origin) -> None:
        """Two objects never nest, so a caller that holds one of them would wait for itself."""
        terms = self.terms
        if terms.kind not in ("lock", "leadership") or self._has_told_of_twin or not terms.wait_seconds:
            return
        for other in origin.holding():
            name = lock_of_queue(other.terms.name)
            is_same = other.terms.client is terms.client and name == lock_of_queue(terms.name)
            both_read = other.terms.name == terms.name and not other.last.place.is_exclusive
            if is_same and not both_read and other.last.remaining():
                self._has_told_of_twin = True
                reason = (
                    "the caller holds it through another object. Release that first, or share one object "
                    "with reentrant=True"
                )
                client_log().warning("event=lock_held_by_caller name=%r reason=%r", name, reason)
                return
