"""`Client.lowlevel`: the runner of steps, and what else Assent's own recipes need of a client.

May know: the client's private members, the steps and the clock. It is not for users, and may change in any
release.
"""

import time
from collections.abc import Iterator
from typing import Any

from kvstore.client.arguments import Seconds
from kvstore.client.common.lowlevel import BaseLowLevel
from kvstore.client.ops.call import Call
from kvstore.client.steps import AGAIN_SECONDS, Ask, Begin, Change, Finish, Send, Sleep, Step, Steps
from kvstore.errors import Compacted, Overloaded
lazy from kvstore.client.blocking.client import Client  # noqa: F401 - a base class names it
lazy from kvstore.client.ops.paging import Pager
lazy from kvstore.client.range_results import RangeResult


class LowLevel(BaseLowLevel["Client"]):
    __slots__ = ()

    def run[Result](self, steps: Steps[Result], timeout_seconds: Seconds | None = None) -> Result:
        """Carries out each step that the generator yields, and returns what it returns. See `steps.py`."""
        try:
            step = next(steps)
            while True:
                try:
                    outcome = self._take(step, timeout_seconds)
                except BaseException as error:
                    step = steps.throw(error)
                else:
                    step = steps.send(outcome)
        except StopIteration as end:
            result: Result = end.value
            return result

    def _take(self, step: Step, timeout_seconds: Seconds | None) -> Any:
        client = self._client
        match step:
            case Call() if step.endpoint:
                return client._ask_node(step.endpoint, step, timeout_seconds)
            case Call():
                return client._ask(step, timeout_seconds)
            case Ask():
                return client._ask(*step)
            case Begin():
                return client._begin_at_node(*step)
            case Send():
                return client._begin_all(*step)
            case Finish():
                return step.begun()
            case Sleep():
                if step.seconds > 0:
                    time.sleep(step.seconds)
                return time.time()
            case Change():
                return self.wait_for(step)
            case _:
                return step.block()

    def pages(self, pager: Pager) -> Iterator[RangeResult]:
        """As Client.pages(), for any ranges."""
        return self._client._pages_of(pager, None)

    def wait_for(self, change: Change) -> bool:
        """Carries out one step `Change`."""
        try:
            with self._watch_for(change) as watch:
                ends_at = time.monotonic() + change.wait_seconds
                while (batch := watch.next(max(0.0, ends_at - time.monotonic()))) is not None:
                    if change.is_in(batch):
                        return True
                return False
        except Compacted:
            return False
        except Overloaded:  # no node has room for a watch: the caller looks again after a while
            time.sleep(min(AGAIN_SECONDS, change.wait_seconds))
            return False
