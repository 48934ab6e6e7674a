"""What a program holds in place of a replicated object: its methods, which go through a replica."""

import asyncio
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import wraps
from pathlib import Path
from random import Random
from typing import Any, Final, Self, TypedDict, Unpack, cast

from actors import Clock, Transport
from raft.core.errors import Expired
from raft.proposer.command_api import GRACE_SECONDS, usable_timeout
from raft.proposer.commands_in_flight import Command, Query
from raft.replica import Hooks, Replica, ReplicaSettings
from raft.replicated.machine import ObjectMachine
from raft.replicated.methods import Replicated
from raft.storage import Storage


class Options(TypedDict, total=False):
    """The arguments that `replicate` passes on to `Replica`."""

    joins: bool
    listen: str | None
    keys: Path | str | None
    insecure: bool
    transport: Transport | None
    settings: ReplicaSettings | None
    hooks: Hooks | None
    clock: Clock | None
    rng: Random | None


def replicate[State: Replicated](
    first: State,
    node_id: str,
    *,
    members: Mapping[str, str],
    storage: Storage | Path | str,
    timeout_seconds: float = 10.0,
    **options: Unpack[Options],
) -> State:
    """Start a replica, and return an object with the methods of `first`, for any thread and event loop.

    `first` is the state before the first command, and is copied. Each call has `timeout_seconds`. The other
    arguments are those of `Replica`. Stop it by leaving its `with` block, or by its `replica.stop()`.
    """
    machine = ObjectMachine(first)
    replica = Replica(node_id, machine, members=members, storage=storage, forwards=True, **options)
    return cast(State, Handle(replica.start(), machine, timeout_seconds))


class Handle:
    """Never shows the state, which only the replica's thread may touch, and which may be old."""

    replica: Replica
    _replicated: ObjectMachine

    def __init__(
        self,
        replica: Replica,
        machine: ObjectMachine,
        timeout_seconds: float,
        finish: Callable[[Command | Query], bytes] | None = None,
        now: Callable[[], float] = time.monotonic,
    ) -> None:
        """`finish` runs the loop of a replica that has no thread."""
        target = Target(replica, machine, now, finish)
        methods = {name: bind(target, name, timeout_seconds) for name in machine.calls.methods}
        vars(self).update(methods, replica=replica, _replicated=machine)

    def __getattr__(self, name: str) -> Any:
        """Constants are shown, and methods without a decorator run in the caller."""
        if name.startswith("__"):
            raise AttributeError(name)
        cls, member = type(self._replicated.state), self._replicated.calls.members.get(name)
        if (get := getattr(type(member), "__get__", None)) is not None:
            return get(member, self, cls)
        if name.isupper() or isinstance(member, type):
            return getattr(cls, name)
        raise AttributeError(f"{cls.__name__}.{name} is no method. Only a @query or @command sees the state")

    def __setattr__(self, name: str, value: object) -> None:
        raise AttributeError(f"only a @command can set {name}")

    def __repr__(self) -> str:
        return f"<{type(self._replicated.state).__name__} at replica {self.replica.node_id}>"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.replica.stop()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await asyncio.to_thread(self.replica.stop)


# -- bound methods ---------------------------------------------------------------------------------------
#
# Binds a command or query to a running replica, as a function that can be called, awaited or polled.


# wait() also repeats its query this often, to notice that the replica no longer serves.
LOOK_SECONDS: Final = 0.5


@dataclass(frozen=True, slots=True)
class Target:
    """The replica to which calls go.

    `finish` is set if the replica has no thread of its own. It runs the loop until a request has its answer.
    """

    replica: Replica
    machine: ObjectMachine
    now: Callable[[], float]
    finish: Callable[[Command | Query], bytes] | None


def bind(target: Target, name: str, seconds: float) -> Callable[..., Any]:
    """Returns the callable for the method `name`, with the attributes that methods.py describes."""
    call = _function(target, name, _Call(target, name, seconds, is_local=False))
    vars(call)["within"] = lambda timeout_seconds: bind(target, name, timeout_seconds)
    if not target.machine.calls.methods[name].is_command:
        vars(call)["local"] = _function(target, name, _Call(target, name, seconds, is_local=True))
        vars(call)["wait"] = _function(target, name, _Wait(target, name, seconds, is_local=False))
    return call


def _function(target: Target, name: str, way: _Call) -> Callable[..., Any]:
    calls = target.machine.calls

    @wraps(calls.methods[name].__get__(calls))  # bound, so that its signature has no `self`
    def call(*args: Any, **kwargs: Any) -> Any:
        return way.run(calls.encode(name, args, kwargs), way.seconds)

    async def aio(*args: Any, **kwargs: Any) -> Any:
        if target.finish is not None:
            return call(*args, **kwargs)
        return await way.run_async(calls.encode(name, args, kwargs), way.seconds)

    vars(call)["aio"] = aio
    return call


class _Call:
    def __init__(self, target: Target, name: str, seconds: float, *, is_local: bool) -> None:
        self.seconds = seconds
        self._target, self._name, self._is_local = target, name, is_local
        replica, calls = target.replica, target.machine.calls
        self._is_command, self._outcome = calls.methods[name].is_command, calls.outcome
        self._wait = replica.apply if self._is_command else replica.read_local if is_local else replica.read

    def _begin(self, body: bytes, seconds: float, end: Callable[[object], None] | None) -> Command | Query:
        replica = self._target.replica
        if self._is_command:
            return replica.propose(body, timeout_seconds=seconds, on_applied=end, on_abandoned=end)
        return replica.ask(body, timeout_seconds=seconds, is_local=self._is_local, on_end=end)

    def run(self, body: bytes, seconds: float) -> Any:
        if (finish := self._target.finish) is not None:
            return self._outcome(finish(self._begin(body, seconds, None)))
        return self._outcome(self._wait(body, timeout_seconds=seconds))

    async def run_async(self, body: bytes, seconds: float) -> Any:
        done = _Bell()
        request = self._begin(body, seconds, done.ring)
        await done.wait(usable_timeout(seconds) + GRACE_SECONDS)  # in case the replica's thread is busy
        return self._outcome(request.outcome())


class _Wait(_Call):
    """Repeats a query after each change of the state, until the result is true.

    The listener is registered before each query, so that no change is missed.
    """

    def run(self, body: bytes, seconds: float) -> Any:
        target, was_false = self._target, False
        deadline = target.now() + seconds
        while not was_false or (seconds := deadline - target.now()) > 0:
            changed = threading.Event()
            with target.machine.listening(changed.set), suppress(*[Expired] * was_false):
                if result := super().run(body, seconds):
                    return result
                was_false = True
                if target.finish is None:
                    changed.wait(min(LOOK_SECONDS, deadline - target.now()))
        raise self._timeout()

    async def run_async(self, body: bytes, seconds: float) -> Any:
        target, was_false = self._target, False
        deadline = target.now() + seconds
        while not was_false or (seconds := deadline - target.now()) > 0:
            changed = _Bell()
            with target.machine.listening(changed.ring), suppress(*[Expired] * was_false):
                if result := await super().run_async(body, seconds):
                    return result
                was_false = True
                await changed.wait(min(LOOK_SECONDS, deadline - target.now()))
        raise self._timeout()

    def _timeout(self) -> TimeoutError:
        return TimeoutError(f"{self._name}() was not seen to be true within {self.seconds:g} s")


class _Bell:
    """An asyncio event that any thread may set."""

    def __init__(self) -> None:
        self._loop, self._event = asyncio.get_running_loop(), asyncio.Event()

    def ring(self, *_: object) -> None:
        with suppress(RuntimeError):  # the loop is closed, so nobody waits
            self._loop.call_soon_threadsafe(self._event.set)

    async def wait(self, seconds: float) -> None:
        timer = self._loop.call_later(seconds, self._event.set)
        try:
            await self._event.wait()
        finally:
            timer.cancel()
