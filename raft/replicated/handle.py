"""What a program holds in place of a replicated object: its methods, which go through a replica."""

import asyncio
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from random import Random
from typing import Any, Self, TypedDict, Unpack, cast

from actors import Clock, Transport
from raft.proposer.commands_in_flight import Command, Query
from raft.replica import Hooks, Replica, ReplicaSettings
from raft.replicated.bound import Target, bind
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
