"""The open `with` blocks of a lock or recipe: which one ends now, and whether a new one lies inside another.

May know: threads, tasks, contexts and the call stack; nothing of what a block holds.

The thread says too little. A server such as FastAPI begins a block in one thread of its pool, ends it in
another, and meanwhile gives the first thread to the next request. So a block is known by its `with` statement
or exit stack. It lies inside another only if thread, context and call stack all say so.
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable
from contextlib import AsyncExitStack, ExitStack
from contextvars import ContextVar
from inspect import CO_ASYNC_GENERATOR, CO_GENERATOR
from types import CodeType, FrameType
from typing import Any, Final, Generic, TypeVar
from weakref import ref

from kvstore.client.logger import client_log

Held = TypeVar("Held")

# Methods that only pass the beginning or the end of a block on to another context manager.
_PASSING_ON: Final = frozenset(
    {"__enter__", "__exit__", "__aenter__", "__aexit__", "enter_context", "enter_async_context"}
)
_begun: ContextVar[tuple[ref[Origin], ...]] = ContextVar("assent_origins", default=())


class Origin:
    """Where the program begins a block, or calls acquire(). Create it directly in the method that was called.

    It keeps no frame but that of the `with` statement. Others would keep their variables alive, and with them
    a generator that only its finalizer would take out of its block.
    """

    __slots__ = ("__weakref__", "_calls", "_generators", "_job", "caller", "site")

    def __init__(self, caller: Any, *, is_block: bool) -> None:
        self.caller = caller  # the thread or task
        frame: FrameType | None = sys._getframe(1)
        self.site = _site_of(frame) if is_block else None
        self._job: ref[Any] | None = None  # of a ThreadPoolExecutor
        self._generators: set[int] = set()  # the frames of those that run
        self._calls: list[tuple[int, CodeType, int]] = []  # frame, code and instruction; outermost first
        while frame is not None:
            code = frame.f_code
            self._calls.append((id(frame), code, frame.f_lasti))
            if code.co_flags & (CO_GENERATOR | CO_ASYNC_GENERATOR):
                self._generators.add(id(frame))
            elif code.co_qualname == "_WorkItem.run" and self._job is None:
                self._job = ref(frame.f_locals["self"])
            frame = frame.f_back
        self._calls.reverse()
        _begun.set((*(each for each in _begun.get() if each() is not None), ref(self)))

    def has_caller(self, caller: Any) -> bool:
        """Whether this thread or task was here, in the context that it has now."""
        return caller is self.caller and ref(self) in _begun.get()

    def is_around(self, inner: Origin) -> bool:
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

    def has_called(self, inner: Origin) -> bool:
        """Whether the function that called acquire() here still runs, and has called that of the block."""
        acquiring = [call[:2] for call in self._calls[-2:-1]]  # the last call is that of acquire()
        calls = [call for call in inner._calls if call[1].co_name not in _PASSING_ON]
        return any(call[:2] in acquiring for call in calls[:-1])

    def _has_moved_on(self, inner: Origin) -> bool:
        """Whether a function that ran then has gone on to a later statement. Otherwise the same statement has
        made a new call, as the loop of a pool does for its next job."""
        for then, now in zip(self._calls, inner._calls):
            if then != now:
                return then[:2] == now[:2]
        return False


def _site_of(frame: FrameType | None) -> object:
    """Returns what is the same at the beginning and the end of a block: a frame, or an exit stack's list."""
    while frame is not None and frame.f_code.co_name in _PASSING_ON:
        if frame.f_globals.get("__name__") == "contextlib":
            stack = frame.f_locals.get("self")
            if isinstance(stack, ExitStack | AsyncExitStack):
                return getattr(stack, "_exit_callbacks", stack)  # pop_all() hands the list on
        frame = frame.f_back
    return frame


class Block(Generic[Held]):
    """One open block, and what its beginning took."""

    __slots__ = ("body", "held", "is_borrowed", "origin")

    def __init__(self, origin: Origin, held: Held) -> None:
        self.origin = origin
        self.held = held
        self.is_borrowed = False  # a function further out has acquired the lock, and will release it
        self.body: Any = None  # what an AsyncLock cancels


class Blocks(Generic[Held]):
    """Owned by one lock or recipe. It has no mutex: a fork or the finalizer of a generator can come at any
    point, so each change is one operation of the list."""

    def __init__(self, name: bytes) -> None:
        self._name = name
        self._open: list[Block[Held]] = []
        self._has_warned = False

    def __len__(self) -> int:
        return len(self._open)

    def all(self) -> list[Block[Held]]:
        return self._open.copy()

    def of(self, held: Held | None) -> list[Block[Held]]:
        return [block for block in self.all() if block.held is held]

    def around(self, origin: Origin, blocks: list[Block[Held]]) -> Block[Held] | None:
        """Returns the innermost of these blocks that lies around the origin."""
        found = next((block for block in reversed(blocks) if block.origin.is_around(origin)), None)
        if not (found or self._has_warned) and any(each.origin.has_caller(origin.caller) for each in blocks):
            self._has_warned = True  # if nobody ends that block, this thread waits for itself
            client_log().warning(
                "event=block_not_nested name=%r reason=%r",
                self._name,
                "an earlier call in this thread has left a block open, which counts as another holder",
            )
        return found

    def begin(self, origin: Origin, held: Held) -> Block[Held]:
        self._open.append(block := Block(origin, held))
        return block

    def end(self, caller: Any, is_held: Callable[[Held], bool]) -> Block[Held] | None:
        """Takes out the block that ends now. Call it directly in `__exit__` or `__aexit__`.

        A program that calls these methods by hand may leave it open which block it means. Then one that holds
        nothing goes first, so that no holder is left without its place.
        """
        site = _site_of(sys._getframe(1))
        while blocks := self.all():
            block = max(
                reversed([each for each in blocks if each.origin.site is site] or blocks),
                key=lambda each: (
                    each.origin.site is site or each.origin.has_caller(caller),
                    each.origin.site is not site and not is_held(each.held),
                ),
            )
            try:
                self._open.remove(block)
            except ValueError:  # another thread has ended it
                continue
            return block
        return None
