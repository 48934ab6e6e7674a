"""For old programs, whose locks have no argument `reentrant`: guesses from the call stack what nests.

May know: frames, origins and blocks. Add no rule here. A program that needs another one should choose.
"""

from __future__ import annotations

import sys
import threading
import warnings
from inspect import CO_ASYNC_GENERATOR, CO_GENERATOR
from types import CodeType, FrameType
from typing import Any, Final
from weakref import ref

from kvstore.client.locks.blocks import PASSING_ON, Block, Held, Origin, site_of
from kvstore.client.logger import client_log

_POOLS: Final = "concurrent.futures.thread"
_CHOICES: Final = (
    "Make the lock with reentrant=True, so that one thread or task may enter it again, or with "
    "reentrant=False, so that each block waits"
)


class Traced(Origin):
    """It keeps no frame but that of the `with` statement or of acquire(). Others would keep their variables
    alive, and with them a generator that only its finalizer would take out of its block."""

    def __init__(self, caller: Any, *, is_block: bool) -> None:
        super().__init__(caller, is_block=False)
        frame: FrameType | None = sys._getframe(1)
        self.site = site_of(frame) if is_block else None
        # Its id would not do: a later call may get the same. A constructor's object may release in `__del__`.
        outer = frame.f_back if frame and not is_block else None
        is_programs = outer is not None and not _is_own(outer) and outer.f_code.co_name != "__init__"
        self.function = outer if is_programs else None
        self._job: ref[Any] | None = None  # of a ThreadPoolExecutor
        self._generators: set[int] = set()  # the frames of those that run
        self._calls: list[tuple[int, CodeType, int]] = []  # frame, code and instruction; outermost first
        while frame is not None:
            code = frame.f_code
            self._calls.append((id(frame), code, frame.f_lasti))
            if code.co_flags & (CO_GENERATOR | CO_ASYNC_GENERATOR):
                self._generators.add(id(frame))
            elif code.co_qualname == "_WorkItem.run" and frame.f_globals["__name__"] == _POOLS:
                self._job = ref(frame.f_locals["self"])
            frame = frame.f_back
        self._calls.reverse()

    def depth_of(self, frame: object) -> int | None:
        """Returns 0 for the function that is here, 1 for its caller, and None for one that does not run."""
        running = [call[0] for call in reversed(self._calls) if call[1].co_name not in PASSING_ON]
        return running.index(id(frame)) if id(frame) in running else None

    def is_around(self, inner: Traced) -> bool:
        """Whether the code that comes to `inner` now is that which came here, so that it may nest."""
        if id(self.site) in inner._generators:
            return True  # a generator goes on inside its block, whoever has resumed it
        if not self.has_caller(inner.caller):
            return False
        if id(self.site) in self._generators and getattr(self.site, "f_back", None) is not None:
            return False  # another thread runs that generator now
        if not isinstance(self.caller, threading.Thread):
            return True  # nobody reuses a task
        if self.site is not None and self.site is inner.site and not isinstance(self.site, FrameType):
            return True  # one exit stack ends both
        return self._job is inner._job and self._has_moved_on(inner)

    def _has_moved_on(self, inner: Traced) -> bool:
        """Whether a function that ran then has gone on to a later statement. Otherwise the same statement has
        made a new call, as the loop of a pool does for its next job."""
        for then, now in zip(self._calls, inner._calls):
            if then != now:
                return then[:2] == now[:2]
        return False


class Guess:
    """Owned by one lock or recipe, all of whose origins are Traced."""

    def __init__(self, name: bytes) -> None:
        self._name = name
        self._told: set[tuple[str, str]] = set()
        self._maker: tuple[int, CodeType] | None = None  # the frame itself would keep its variables alive

    def note_maker(self) -> None:
        """Notes the function of the program that makes the lock object now."""
        frame = sys._getframe(1)
        while frame.f_back and (_is_own(frame) or frame.f_code.co_name == "__init__"):
            frame = frame.f_back
        if not frame.f_code.co_flags & (CO_GENERATOR | CO_ASYNC_GENERATOR):  # one may go on to release it
            self._maker = id(frame), frame.f_code

    def around(self, origin: Any, blocks: list[Block[Held]]) -> Block[Held] | None:
        """Returns the innermost of these blocks that lies around the origin."""
        outer: list[Any] = [block.origin for block in blocks]
        found = [block for block, each in zip(blocks, outer) if each.is_around(origin)]
        is_plain = any(origin.depth_of(block.origin.site) is not None for block in found)
        if not is_plain and (found or any(each.has_caller(origin.caller) for each in outer)):
            self._tell(bool(found), "an earlier call in this thread has left a block open")
        return found[-1] if found else None

    def after_acquire(self, owner: Any, origin: Any, *, is_of_hold: bool, is_left: bool) -> bool | None:
        """Returns whether a block only borrows what acquire() took, or None if it is another holder.

        `is_of_hold`: it enters what acquire() returned. `is_left`: the caller of that has ended.
        """
        is_callers = owner.has_caller(origin.caller)
        depth = origin.depth_of(owner.function) if is_callers else None
        if depth:
            self._tell(True, "a function further out has called acquire()")
            return True
        if is_of_hold and (depth == 0 or is_left or owner.is_around(origin)):
            return False
        if depth == 0:
            deprecated("`with lock:` takes over what acquire() took: write `with lock.acquire():`")
            return False
        function = owner.function
        if function and self._maker == (id(function), function.f_code) and owner.is_around(origin):
            deprecated("`with` takes over the lock that a function has acquired: `return lock.acquire()`")
            return False
        if is_callers or is_of_hold or is_left:
            self._tell(False, "acquire() was called by a function that does not run here any more")
        return None

    def _tell(self, nests: bool, why: str) -> None:
        event, effect = (
            ("block_nested", "nests") if nests else ("block_not_nested", "waits as another holder")
        )
        if (event, why) not in self._told:
            self._told.add((event, why))
            reason = f"{why}, and this block {effect}. {_CHOICES}"
            client_log().warning("event=%s name=%r reason=%r", event, self._name, reason)


def _is_own(frame: FrameType) -> bool:
    return str(frame.f_globals.get("__name__")).startswith(("kvstore.", "contextlib"))


def deprecated(what: str) -> None:
    """Warns at the program's own line, because Python shows the warning only there."""
    frame, level = sys._getframe(), 1
    while frame.f_back and _is_own(frame):
        frame, level = frame.f_back, level + 1
    warnings.warn(f"{what}. {_CHOICES}", DeprecationWarning, level)
