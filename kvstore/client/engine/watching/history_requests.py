"""The calls that watches make: for pages of history, and for a node's status or a user's rights.

After the loss of a node, all its watches need the history at once: a thundering herd. So a concurrency limit
defers further pages, first in, first out.

A watch may have moved on when its answer comes. So each call carries the watch's `attempt` as a generation
number, and an answer to an earlier attempt never reaches the watch.

May know: watches, calls, the core that sends them, and time as it is passed in; nothing of streams. What an
answer means for its watch is decided in `manager.py`.
"""

from collections.abc import Callable, Sequence
from typing import Final

from kvstore import errors, protocol
from kvstore.client.engine.core import ClientCore
from kvstore.client.engine.watching.watch import ClusterWatch, Watch, WatchPhase
from kvstore.client.ops.call import Call
from kvstore.client.ops.kv import history_call, status_call

HISTORY_BYTES: Final = 1 << 20  # the size of one page of history
# How long a watch "from now on" waits for a leader. Then it begins at the node's own revision.
LEADER_WAIT_SECONDS: Final = 2.0
# The most calls in flight. Thousands of watches may need the history at once. Without a limit their calls
# would be refused or expire, and each such watch would start over at another node.
MAX_ASKED: Final = 256
POLL_SECONDS_PER_WATCH: Final = 0.001  # the pause between polls grows by this for each polling watch
MAX_POLL_SECONDS: Final = 2.0
POLLING_SECONDS: Final = 10.0  # how long a watch polls before it asks for a stream again


class HistoryRequests:
    """Owned by the manager. Each call belongs to one attempt of its watch."""

    def __init__(
        self,
        core: ClientCore,
        has_room: Callable[[int], bool],
        on_failure: Callable[[Watch, Exception], None],
    ) -> None:
        """Given the pages in flight, `has_room` tells whether there is memory for one more."""
        self._core = core
        self._has_room = has_room
        self._on_failure = on_failure  # the core takes no call
        self._answers: list[tuple[Watch, int, Call]] = []
        self._asked = 0  # calls that are in flight, or whose answers were not taken yet
        self.deferred: dict[Watch, tuple[int, Call]] = {}  # these wait for memory, or for fewer in flight

    @property
    def is_busy(self) -> bool:
        return self._asked >= MAX_ASKED

    def forget(self, watch: Watch) -> None:
        self.deferred.pop(watch, None)

    def ask_history(self, watch: Watch, now: float) -> None:
        """Asks for the next page of history, or for the node's status if this is a watch of the cluster."""
        assert watch.subscriber is not None, f"history wanted while {watch.phase.value}"
        watch.phase, watch.is_asking_progress = WatchPhase.HISTORY, False
        watch.attempt += 1
        if isinstance(watch, ClusterWatch):
            watch.wants_status = False
            self._ask(watch, status_call(), now)
            return
        leaderless_since = watch.leaderless_since.get(watch.subscriber.link.endpoint, now)
        # A watch "from now on" needs a linearizable read, since a lagging node would name a past revision.
        is_linearizable = not watch.next_revision and now - leaderless_since < LEADER_WAIT_SECONDS
        self._ask_page(watch, now, is_linearizable=is_linearizable)

    def ask_rights(self, watch: Watch, now: float) -> None:
        """Asks whether the user may read the range. A node sends no stream messages to a user who may not.

        The answer is linearizable, because this node may not know the user's latest rights yet.
        """
        assert watch.subscriber is not None, "a stream has a watch that is on no node"
        call = history_call(watch.key, watch.range_end, 0, 0, is_full=watch.is_full, is_tree=watch.is_tree)
        call.kind = protocol.READ
        self._ask(watch, call, now)

    def poll(self, watch: Watch, now: float) -> None:
        """Polls the history. The read is linearizable, since no heartbeats would reveal a cut-off node."""
        watch.attempt += 1
        watch.polled_at = float("inf")
        self._ask_page(watch, now, is_linearizable=True)

    def poll_due(self, polling: Sequence[Watch], now: float) -> None:
        pause_seconds = min(len(polling) * POLL_SECONDS_PER_WATCH, MAX_POLL_SECONDS)
        for watch in polling:
            if now < watch.polled_at + pause_seconds:
                continue
            if now - watch.unassigned_since < POLLING_SECONDS:
                self.poll(watch, now)
            else:
                watch.phase, watch.unassigned_since = WatchPhase.UNASSIGNED, now

    def dispatch(self, on_answer: Callable[[Watch, Call, float], None], now: float) -> None:
        """Passes on the answers that are not out of date, and then sends the calls that have room now."""
        while self._answers:
            answers, self._answers = self._answers, []
            self._asked -= len(answers)
            for watch, attempt, call in answers:
                if watch.attempt == attempt:
                    on_answer(watch, call, now)
        while self.deferred and not self.is_busy and self._has_room(self._asked):
            watch = next(iter(self.deferred))
            attempt, call = self.deferred.pop(watch)
            if watch.attempt == attempt:
                self._ask(watch, call, now)

    def _ask_page(self, watch: Watch, now: float, *, is_linearizable: bool) -> None:
        span = watch.key, watch.range_end, watch.next_revision
        call = history_call(*span, HISTORY_BYTES, is_full=watch.is_full, is_tree=watch.is_tree)
        if is_linearizable:
            call.kind = protocol.READ
        lacks_room = watch.next_revision and (self.deferred or not self._has_room(self._asked))
        if lacks_room or self.is_busy:
            self.deferred[watch] = watch.attempt, call
        else:
            self._ask(watch, call, now)

    def _ask(self, watch: Watch, call: Call, now: float) -> None:
        """Sends a call to the watch's node, or to any node if the watch is polling."""
        call.pinned = None if watch.subscriber is None else watch.subscriber.link
        link = call.pinned or self._core.links.for_reads()
        call.deadline = now + watch.page_seconds + (0.0 if link is None else 2 * link.health.lag_seconds(now))
        attempt = watch.attempt
        # The callback runs inside the core, so it only stores the answer.
        call.callback = lambda answered: self._answers.append((watch, attempt, answered))
        try:
            self._core.submit(call, now)
            self._asked += 1
        except errors.AssentError as error:
            self._on_failure(watch, error)
