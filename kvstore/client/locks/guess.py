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
from weakref import WeakSet, ref

from kvstore.client.locks.blocks import PASSING_ON, Block, Held, Origin, current_task, site_of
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
        while outer and _is_method_of_lock(outer):
            outer = outer.f_back
        self.acquirer = (id(outer), outer.f_code) if outer else None  # `function`, but outside any subclass
        self.call = _call_of(outer) if outer else None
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

    def is_called_by(self, function: tuple[int, CodeType]) -> bool:
        """Whether that function runs further out than the one that is here."""
        return function in [call[:2] for call in self._calls if call[1].co_name not in PASSING_ON][:-1]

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
        self._makers: set[object] = set()  # the frames would keep their variables alive
        self._workers: WeakSet[Any] | None = None  # when one of the makers acquired the lock

    def note_maker(self) -> None:
        """Notes the functions that run while the lock object is made."""
        frame: FrameType | None = sys._getframe(1)
        while frame is not None:
            code = frame.f_code
            # A generator may go on to release it, and so may the object of a constructor.
            if not code.co_flags & (CO_GENERATOR | CO_ASYNC_GENERATOR) and code.co_name != "__init__":
                self._makers.add(_call_of(frame))
            frame = frame.f_back

    def note_acquired(self, origin: Traced) -> None:
        """Notes the threads and tasks that exist now. A later one may have been given the lock."""
        self._workers = WeakSet(_workers()) if origin.call in self._makers else None
        self._makers.clear()  # they may end now, and a later call may get the id of their frame

    def _is_handed_over(self, owner: Traced, origin: Traced) -> bool:
        """Whether a function has made and acquired the lock for this block, and for nobody else."""
        if self._workers is None or owner.acquirer is None or origin.is_called_by(owner.acquirer):
            return False
        return owner.is_around(origin) and all(each in self._workers for each in _workers())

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
        if self._is_handed_over(owner, origin):
            what = "`with` takes over the lock that a function has acquired: `return lock.acquire()`"
            deprecated(what, RuntimeWarning)  # shown by default, because a pool's worker may have it, too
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


def _call_of(frame: FrameType) -> object:
    """Tells a call from those of other statements, whose frames may get the same id."""
    outer = frame.f_back
    return id(frame), frame.f_code, outer and (outer.f_code, outer.f_lasti)


def _is_own_thread(thread: threading.Thread) -> bool:
    """A program may choose such a name, too. A thread drops its target when it has done its work."""
    target = getattr(thread, "_target", _is_own_thread)
    return thread.name.startswith("assent-") and str(getattr(target, "__module__", "")).startswith("kvstore.")


def _is_own(frame: FrameType) -> bool:
    return str(frame.f_globals.get("__name__")).startswith(("kvstore.", "contextlib"))


def _is_method_of_lock(frame: FrameType) -> bool:
    code = frame.f_code
    if code.co_name not in ("acquire", "__init__") or not code.co_argcount:
        return False
    return hasattr(type(frame.f_locals.get(code.co_varnames[0])), "_tenure_type")


def _workers() -> list[Any]:
    """Returns the program's threads, and the tasks of this event loop."""
    threads = [each for each in threading.enumerate() if not _is_own_thread(each)]
    return [*threads, *(sys.modules["asyncio"].all_tasks() if current_task() else ())]


def deprecated(what: str, category: type[Warning] = DeprecationWarning) -> None:
    """Warns at the program's own line, because Python shows the warning only there."""
    frame, level = sys._getframe(), 1
    while frame.f_back and _is_own(frame):
        frame, level = frame.f_back, level + 1
    warnings.warn(f"{what}. {_CHOICES}", category, level)
