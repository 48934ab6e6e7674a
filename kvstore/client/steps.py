"""Steps let an operation that takes several requests, or waits, be written once for both clients.

May know: calls and results; no socket, clock, thread or event loop. The two clients are the blocking one and
the asyncio one. A generator yields one step after the other, and is sent the outcome of each.
`client.lowlevel.run()` carries the steps out. It throws every exception into the generator, a cancellation or
a KeyboardInterrupt too, so that the generator can clean up.

A `Call` is a step as well. It has the timeout that was given to run(), and goes to its `endpoint` if it has
one.
"""

from abc import ABC, abstractmethod
from collections.abc import Generator
from typing import Any, Final, NamedTuple

lazy from kvstore.client.arguments import Seconds
lazy from kvstore.client.ops.call import Call
lazy from kvstore.client.results import WatchBatch

FOREVER: Final = 1e9  # seconds; not every event loop takes infinity
AGAIN_SECONDS: Final = 1.0  # how long a wait for a change pauses if no node has room for its watch


class Ask(NamedTuple):
    """Makes a call that has its own timeout. The outcome is the call's result."""

    call: Call
    timeout_seconds: Seconds | None  # None for the client's default timeout


class Begin(NamedTuple):
    """Sends a call to the node at this endpoint, and does not wait.

    The outcome is a handle for a `Finish` step. The generator need not ever finish the call.
    """

    endpoint: str
    call: Call
    timeout_seconds: float


class Send(NamedTuple):
    """Sends calls together, and does not wait. The outcome has a handle for each, for `Finish` steps."""

    calls: list[Call]
    timeout_seconds: float | None


class Finish(NamedTuple):
    """Waits for a call that was begun. The outcome is the call's result."""

    begun: Any


class Sleep(NamedTuple):
    """Pauses. The outcome is the time afterwards, in seconds since 1970."""

    seconds: float = 0.0


class Change(NamedTuple):
    """Waits for a change of the key, or of the prefix, from `start_revision` on.

    The outcome is True if a change came in time. False can also mean that the watch cannot tell, so the
    generator has to look again.
    """

    key: bytes
    start_revision: int
    timeout_seconds: float = FOREVER  # how long the watch may take to begin
    wait_seconds: float = FOREVER
    is_prefix: bool = False
    puts: bool = False  # False: only deletes count
    lease: int = 0  # puts that leave the key with this lease do not count

    def is_in(self, batch: WatchBatch) -> bool:
        return not self.lease or any(event.is_delete or event.lease != self.lease for event in batch.events)


class CustomStep(ABC):
    """A custom step, with `block()` for the blocking client and `wait()` for the asyncio client."""

    __slots__ = ()

    @abstractmethod
    def block(self) -> Any: ...

    @abstractmethod
    async def wait(self) -> Any: ...


type Step = Call | Ask | Begin | Send | Finish | Sleep | Change | CustomStep
type Steps[Result] = Generator[Step, Any, Result]
