"""What a program holds in place of a replicated object: its methods, which go through a replica."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import wraps
from pathlib import Path
from typing import Any, Self, TypeVar, cast

from raft.proposer.command_api import GRACE_SECONDS
from raft.proposer.commands_in_flight import Command, Query
from raft.replica import Replica
from raft.replicated.calls import Calls
from raft.replicated.machine import ObjectMachine
from raft.replicated.methods import Replicated
from raft.storage import Storage

State = TypeVar("State", bound=Replicated)


def replicate(
    first: State,
    node_id: str,
    *,
    members: Mapping[str, str],
    storage: Storage | Path | str,
    timeout_seconds: float = 10.0,
    **options: Any,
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
    ) -> None:
        """`finish` runs the loop of a replica that has no thread."""
        calls = machine.calls
        methods = {name: _bind(replica, calls, name, timeout_seconds, finish) for name in calls.methods}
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


def _bind(
    replica: Replica,
    calls: Calls,
    name: str,
    seconds: float,
    finish: Callable[[Command | Query], bytes] | None,
) -> Callable[..., Any]:
    method = calls.methods[name]
    wait = replica.apply if method.is_command else replica.read

    def begin(body: bytes, end: Callable[[object], None] | None = None) -> Command | Query:
        if method.is_command:
            return replica.propose(body, timeout_seconds=seconds, on_applied=end, on_abandoned=end)
        return replica.ask(body, timeout_seconds=seconds, on_end=end)

    @wraps(method.__get__(calls))  # bound, so that its signature has no `self`
    def call(*args: Any, **kwargs: Any) -> Any:
        body = calls.encode(name, args, kwargs)
        return calls.outcome(finish(begin(body)) if finish else wait(body, timeout_seconds=seconds))

    async def aio(*args: Any, **kwargs: Any) -> Any:
        if finish is not None:
            return call(*args, **kwargs)
        loop, done = asyncio.get_running_loop(), asyncio.Event()

        def end(_: object) -> None:
            with suppress(RuntimeError):  # the loop is closed, so nobody waits
                loop.call_soon_threadsafe(done.set)

        request = begin(calls.encode(name, args, kwargs), end)
        timer = loop.call_later(seconds + GRACE_SECONDS, done.set)  # in case the replica's thread is busy
        try:
            await done.wait()
        finally:
            timer.cancel()
        return calls.outcome(request.outcome())

    vars(call)["aio"] = aio
    return call
