"""`AsyncClient.lowlevel`: the runner of steps, and what else Assent's own recipes and servers need of it.

May know: the client's private members, the steps, the clock and the event loop. It is not for users, and may
change in any release.
"""

import asyncio
import time
from contextlib import suppress
from typing import Any
lazy import socket

from kvstore.client.arguments import Seconds
from kvstore.client.common.lowlevel import BaseLowLevel
from kvstore.client.ops.call import Call
from kvstore.client.steps import AGAIN_SECONDS, Ask, Begin, Change, Finish, Send, Sleep, Step, Steps
from kvstore.errors import Compacted, Overloaded
from kvstore.protocol.clients import MAX_CLIENTS, MAX_REPORTED_LIMITS, REPORT, ClientLoad, encode_verb
from kvstore.protocol.limits import Bound
lazy from kvstore.client.aio.client import AsyncClient  # noqa: F401 - a base class names it
lazy from kvstore.client.aio.private_link import PrivateLink
lazy from kvstore.client.engine.watching.manager import WatchManager
lazy from kvstore.system.key_files import ClientKeys


class AsyncLowLevel(BaseLowLevel["AsyncClient"]):
    __slots__ = ()

    # -- for servers -----------------------------------------------------------------------------------

    def ask(self, call: Call, timeout_seconds: Seconds | None) -> asyncio.Future[Any]:
        """Sends any call soon, and returns a future of its result."""
        return self._client._ask(call, timeout_seconds)

    def submit(self, call: Call, timeout_seconds: Seconds | None) -> None:
        """Like ask(), for a call that has a callback. If this raises, the callback is not called.

        It is not for a client of under(): the keys of the call stay as they are.
        """
        self._client._submit(call, timeout_seconds)

    def flush_after(self, calls: int) -> None:
        """Sends calls whenever this many have gathered, and not only when the loop's iteration ends."""
        self._client._most_unsent = calls

    def use_door(self, door: socket.socket) -> None:
        """Connects to the first endpoint through the door of the node whose child this process is."""
        self._client._running_loop()
        engine = self._client._engine
        engine.wire.private = PrivateLink(door, self.links.configured[0], engine, self.pump_soon)

    def report(self, callers: list[ClientLoad], limits: list[Bound]) -> None:
        """Tells one node what this server's own clients do. The others learn that it is told elsewhere."""
        self._client._running_loop()
        for link in self.links.ready():
            if link.connection.is_introduced:
                self.links.tell(
                    link, encode_verb(REPORT, callers[:MAX_CLIENTS], limits[:MAX_REPORTED_LIMITS])
                )
                callers, limits = [], []
        self.pump_soon()  # sending may have used up the signal of an answer

    def pump_soon(self) -> None:
        """Lets the client do what is due. That is needed after a change to `watches`."""
        self._client._pump_soon()

    @property
    def keys(self) -> ClientKeys | None:
        """The client's credentials."""
        return self._client._keys

    @property
    def revision(self) -> int:
        """The highest revision of any linearizable answer so far."""
        return self._client._engine.core.revision

    @property
    def watches(self) -> WatchManager:
        return self._client._engine.watches

    # -- steps -----------------------------------------------------------------------------------------

    async def run[Result](self, steps: Steps[Result], timeout_seconds: Seconds | None = None) -> Result:
        """Carries out each step that the generator yields, and returns what it returns. See `steps.py`."""
        try:
            step = next(steps)
            while True:
                try:
                    outcome = await self._take(step, timeout_seconds)
                except BaseException as error:
                    step = steps.throw(error)
                else:
                    step = steps.send(outcome)
        except StopIteration as end:
            result: Result = end.value
            return result

    async def _take(self, step: Step, timeout_seconds: Seconds | None) -> Any:
        client = self._client
        match step:
            case Call() if step.endpoint:
                return await client._ask_node(step.endpoint, step, timeout_seconds)
            case Call():
                return await client._ask(step, timeout_seconds)
            case Ask():
                return await client._ask(*step)
            case Begin():
                return _quiet(client._ask_node(*step))
            case Send():
                return [_quiet(client._ask(call, step.timeout_seconds)) for call in step.calls]
            case Finish():
                return await asyncio.shield(step.begun)  # a cancelled caller may still need the outcome
            case Sleep():
                if step.seconds > 0:
                    await asyncio.sleep(step.seconds)
                return time.time()
            case Change():
                return await self.wait_for(step)
            case _:
                return await step.wait()

    async def wait_for(self, change: Change) -> bool:
        """Carries out one step `Change`."""
        try:
            async with self._watch_for(change) as watch:
                with suppress(TimeoutError):
                    async with asyncio.timeout(change.wait_seconds):
                        async for batch in watch:
                            if change.is_in(batch):
                                return True
                return False
        except Compacted:
            return False
        except Overloaded:  # no node has room for a watch: the caller looks again after a while
            await asyncio.sleep(min(AGAIN_SECONDS, change.wait_seconds))
            return False


def _quiet(asked: asyncio.Future[Any]) -> asyncio.Future[Any]:
    """Keeps asyncio from logging an error that nobody looks at."""
    asked.add_done_callback(lambda done: done.cancelled() or done.exception())
    return asked
