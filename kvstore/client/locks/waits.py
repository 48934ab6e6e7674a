"""What a caller holds while it waits for something else. It cannot look at `lost` meanwhile, so its wait must
not succeed after an outage has taken any of that.

May know: origins, and the holders and shared holds to which they lead; no request to the cluster.
"""

import threading

from kvstore.client.errors import NotHeld
from kvstore.client.locks.blocks import Origin, origins


class OuterHolds:
    """What the caller holds when it begins to wait for `name`."""

    def __init__(self, origin: Origin, name: bytes) -> None:
        self._name = name
        caller, tasks = origin.caller, (None, origin.task)
        self._own = [
            each
            for each in origins()
            if each.hold is not None
            and each.caller is caller
            and each.task in tasks
            and each.hold.shared.is_held
        ]
        self._losses = {each.hold.shared.lost for each in self._own}

    def check_blocks(self) -> None:
        """Raises NotHeld if an outage has taken the hold of a block around the wait."""
        self._check(is_over=False)

    def check_all(self) -> None:
        """Also checks what the caller has only acquired. Call it when the wait has succeeded: by then, a
        thread to which the caller has handed a hold has entered or released it."""
        self._check(is_over=True)

    def _check(self, *, is_over: bool) -> None:
        if not any(lost.is_set() for lost in self._losses):
            return  # a batch may hold thousands of jobs, and each step of a wait comes here
        for each in self._own:
            shared = each.hold.shared
            # Runs and parties are not patient, and do not count: nobody would repeat a run that ended here.
            is_taken = shared.lost.is_set() and shared.contender.is_patient and not shared.is_taken_away
            if is_taken and (is_over or each.site is not None) and self._is_relied_on(each):
                raise NotHeld(shared.contender.key, "was lost during a wait of its holder")

    def _is_relied_on(self, origin: Origin) -> bool:
        if (holders := origin.holders()) is None:  # it is released
            return False
        blocks = holders.blocks.of(origin.hold)
        if origin.site is not None:  # a loss cancels the task of an `async with` anyway
            return isinstance(origin.caller, threading.Thread) and any(
                each.origin is origin for each in blocks
            )
        # A dispatcher hands on its jobs, and its earlier slots of the semaphore that it waits for.
        return not blocks and holders.terms.kind != "claim" and holders.terms.name != self._name
