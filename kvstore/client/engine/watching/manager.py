"""Watches: each one reads the history first and then a stream, so that it misses nothing.

A node publishes without waiting for its subscribers, and drops what they cannot take. So a watch is a
catch-up subscription, like the Clone pattern of the ZeroMQ guide, and sequence numbers reveal each gap.

A watch subscribes to a stream at a node, and waits for its first message. Then it asks the same node for the
history, and continues with the stream where the history ended. It goes back to the history after a gap, a new
epoch, silence or a lost connection. It can do so on any node, from the first revision that it has not seen.

So a consumer gets each revision once and in order, even if the publishing node drops messages, until the
history itself is compacted.

If no node has room for the stream of an established watch, as after the loss of one, it polls the history.

May know: the topics of streams, the core's links, and time as it is passed in; no socket. This file takes
each watch through its phases. `node_choice.py` chooses its node, `history_requests.py` makes its calls, and
`stream_health.py` judges its stream. `decoder.py` reads what nodes publish, and `queues.py` queues what a
consumer gets.
"""

from collections.abc import Callable
from typing import Final

from kvstore import errors, protocol
from kvstore.base.codes import USERS_TOPIC
from kvstore.client.engine.core import ClientCore
from kvstore.client.engine.routing.pool import Link
from kvstore.client.engine.timeouts import BUSY_SECONDS
from kvstore.client.engine.watching.decoder import StreamDecoder
from kvstore.client.engine.watching.history_requests import HistoryRequests
from kvstore.client.engine.watching.node_choice import ASK_AGAIN_SECONDS, OTHERS_SECONDS, choose_node
from kvstore.client.engine.watching.queues import WatchQueues
from kvstore.client.engine.watching.stream_health import (
    PROBE_EARLY_SECONDS,
    TICK_SECONDS,
    StreamHealth,
    StreamVerdict,
)
from kvstore.client.engine.watching.subscribers import Subscribers, SubscriberWire
from kvstore.client.engine.watching.watch import (
    MAX_BATCHES,
    MAX_WATCH_BYTES,
    ClusterWatch,
    Stream,
    Subscriber,
    Watch,
    WatchPhase,
    size_bytes_of,
)
from kvstore.client.ops.call import Call
from kvstore.client.results import History, NodeStatus, WatchBatch
from kvstore.protocol import CLUSTER_TOPIC
from kvstore.protocol.watch import ClusterEvent, StreamHeader

__all__ = ["MAX_BATCHES", "MAX_WATCH_BYTES", "SubscriberWire", "Watch", "WatchManager", "WatchPhase"]

RESUME_FRACTION: Final = 4  # a full watch resumes when its queue is down to a quarter of the limit
RETRY_SECONDS: Final = 0.05  # the pause between two searches for a node to serve a watch


class WatchManager:
    """All watches of one client. Owned by that client."""

    def __init__(
        self, core: ClientCore, wire: SubscriberWire, *, has_keys: bool = False, lingers: bool = False
    ) -> None:
        """With `lingers`, a connection stays open for a while after its last watch has ended.

        The client must then honour next_deadline() between calls too, so that the connection is closed in
        time: a node counts each connection as a watcher, and slows its streams accordingly.
        """
        self._core = core
        self._watches: dict[Watch, None] = {}  # an ordered set of the watches that have not ended
        self._nodeless: dict[Watch, None] = {}  # the watches that have no node at the moment
        self._subscribers = Subscribers(core.links, wire, lingers=lingers)
        self._queues = WatchQueues(core.counters, lambda: self.on_queue())
        self._decoder = StreamDecoder(
            core.counters,
            on_stream=self._on_stream,
            on_pulse=self._subscribers.weigh_pulse,
            on_refusal=self._on_refusal,
            on_cluster=self._on_cluster,
            on_users=self._on_users,
        )
        # Given the number of pages in flight, tells whether there is memory for one more page of history.
        self.has_room: Callable[[int], bool] = lambda pages: True
        self._requests = HistoryRequests(core, lambda pages: self.has_room(pages), self._end)
        self._health = StreamHealth(core.links, has_keys=has_keys)
        self.on_queue: Callable[[], None] = lambda: None  # called when with_queue() may have become non-empty
        self.setbacks = 0  # counts starts and rewinds of watches; between them, watches only advance
        self._tick_at: float | None = None
        # Called with the users' revision and a store revision, before the events up to that store revision.
        # Only root may set it. A notification may be lost.
        self.on_users: Callable[[int, int], None] | None = None
        self.counters = core.counters
        core.on_rejected = self._on_rejected
        core.on_channel = self._on_channel

    def active(self) -> list[Watch]:
        """Returns the watches that have not ended."""
        return list(self._watches)

    def with_queue(self) -> list[Watch]:
        """Returns the watches that have a batch and have not ended."""
        return self._queues.nonempty()

    def is_deferred(self, watch: Watch) -> bool:
        """Tells whether a watch waits for memory, or for fewer calls in flight, to read its history."""
        return watch in self._requests.deferred

    # -- consumers ---------------------------------------------------------------------------------------

    def start(self, watch: Watch, now: float) -> None:
        if not watch.key and not isinstance(watch, ClusterWatch):
            raise errors.EmptyKey("key is not provided")
        if protocol.range_is_inverted(watch.key, watch.range_end):
            raise errors.WatchRangeEmpty("watcher range is empty")
        self._watches[watch] = self._nodeless[watch] = None
        self.setbacks += 1
        watch.unassigned_since = now
        self._assign(watch, now)

    def adopt(self, watch: Watch, now: float) -> None:
        """Takes over a watch from an engine that an exception has left inconsistent."""
        if watch.phase is not WatchPhase.ENDED:
            watch.forget_node(now)
            self._watches[watch] = self._nodeless[watch] = None
            self._queues.note_fed(watch)
            self.setbacks += 1
            self._tick_at = now
        if watch.is_established or watch.phase is WatchPhase.ENDED:
            watch.on_ready()

    def take(self, watch: Watch, now: float) -> WatchBatch | None:
        """Returns the next batch, or None if there is none now."""
        if not watch.queue:
            return None
        batch = watch.queue.popleft()
        watch.queued_bytes = watch.queued_bytes - size_bytes_of(batch) if watch.queue else 0
        if watch.phase is WatchPhase.FULL:
            few = len(watch.queue) * RESUME_FRACTION <= MAX_BATCHES
            if few and watch.queued_bytes * RESUME_FRACTION <= MAX_WATCH_BYTES:
                self._resume(watch, now)
        return batch if watch.part is None else watch.part.shorten_batch(batch)

    def _resume(self, watch: Watch, now: float) -> None:
        if watch.subscriber is not None:
            self._requests.ask_history(watch, now)
        else:
            watch.phase = WatchPhase.UNASSIGNED
            watch.unassigned_since = now
            self._assign(watch, now)

    def rewind(self, watch: Watch) -> None:
        """Drops a watch's queue except for its first batch. The rest is read from the history later."""
        if len(watch.queue) > 1 and watch.phase is not WatchPhase.ENDED:
            first = watch.queue[0]
            watch.queue.clear()
            watch.queued_bytes, watch.next_revision = 0, first.revision + 1
            self._queues.put(watch, first)
            watch.attempt += 1  # ignore a page in flight, which starts after the dropped batches
            watch.is_rewound = True
            self.setbacks += 1
            self._queues.fill(watch)

    def leave_node(self, watch: Watch, now: float) -> None:
        """Moves a watch to another node, because its consumer knows that the current node lags."""
        if watch.subscriber is not None:
            self._move(watch, now)

    def remind(self) -> None:
        """Calls on_ready() of all watches again, as the tasks it started may have died with their loop."""
        for watch in list(self._watches):
            if watch.is_established:
                watch.on_ready()

    def request_progress(self, watch: Watch, now: float) -> None:
        """Asks for a progress notification, a batch without events.

        It is queued as soon as a node has reported up to which revision all events were seen.
        """
        watch.is_progress_asked = True
        if watch.phase is WatchPhase.STREAMING:
            self._requests.ask_history(watch, now)
            watch.is_asking_progress = True

    def cancel(self, watch: Watch) -> None:
        self._end(watch, None)

    def fail(self, watch: Watch, error: Exception) -> None:
        """Ends a watch whose consumer cannot take what is queued, even if it has ended already."""
        watch.next_revision = watch.revision + 1
        watch.queue.clear()
        self._end(watch, error)
        watch.error = error

    def close(self, error: Exception) -> None:
        for watch in list(self._watches):
            self._end(watch, error)

    def _end(self, watch: Watch, error: Exception | None) -> None:
        if watch.phase is WatchPhase.ENDED:
            return
        self._leave(watch, is_cancelled=error is None)
        watch.error = error
        watch.phase = WatchPhase.ENDED
        if error is None:
            watch.next_revision = watch.revision + 1  # a cancelled watch discards its queue
            watch.queue.clear()
        watch.on_ready()  # before the removal, so that adopt() repeats it after an interrupt
        self._watches.pop(watch, None)  # the watch may never have been started
        self._nodeless.pop(watch, None)
        self._queues.forget(watch)

    # -- nodes -------------------------------------------------------------------------------------------

    def _assign(self, watch: Watch, now: float) -> None:
        """Finds a node for a watch that has none. If no node can serve it, _tick() soon tries again."""
        link = choose_node(self._core, watch, now)
        if not isinstance(link, Link):
            if isinstance(link, errors.Overloaded) and (watch.is_established or watch.is_continuation):
                watch.phase, watch.unassigned_since = WatchPhase.POLLING, now
                self._requests.poll(watch, now)
            elif link is not None:
                self._end(watch, link)
            self._tick_at = min(self._tick_at or now + RETRY_SECONDS, now + RETRY_SECONDS)
            return
        if link.connection.too_old:
            self._end(watch, errors.UpgradeNeeded(link.connection.too_old))
            return
        subscriber = self._subscribers.of(link, now)
        if self.on_users is not None and not subscriber.hears_users:
            subscriber.hears_users = True
            self._subscribers.subscribe(subscriber, USERS_TOPIC)
        stream = subscriber.streams.get(watch.topic)
        if stream is None:
            stream = subscriber.streams[watch.topic] = Stream(now)
            self._subscribers.subscribe(subscriber, watch.topic)
            self._subscribers.ask_for_pulses_if_many(subscriber)
        if isinstance(watch, ClusterWatch):
            other = stream.watches[0] if stream.is_live else None
            assert other is None or isinstance(other, ClusterWatch), "the cluster's topic has a watch of keys"
            watch.begin_at_node(other)
        stream.watches.append(watch)
        watch.subscriber = subscriber
        self._nodeless.pop(watch, None)
        watch.phase = WatchPhase.SUBSCRIBING
        self._tick_at = self._tick_at or now + TICK_SECONDS
        if stream.is_live:
            self._requests.ask_history(watch, now)

    def _leave(self, watch: Watch, *, is_cancelled: bool = False) -> None:
        """Takes a watch off its node, and drops the state that belongs to that node's stream."""
        watch.attempt += 1
        self._requests.forget(watch)
        watch.buffer.clear()
        watch.buffered_bytes = 0
        subscriber, watch.subscriber = watch.subscriber, None
        watch.phase = WatchPhase.UNASSIGNED
        if subscriber is None:
            return
        self._nodeless[watch] = None
        stream = subscriber.streams[watch.topic]
        stream.watches.remove(watch)
        if not stream.watches:
            self._subscribers.drop_stream(subscriber, watch.topic, is_cancelled=is_cancelled)

    def _move(self, watch: Watch, now: float) -> None:
        """Moves a watch away from a node that fails to serve it.

        A watch with a full queue gets its new node only when its consumer has taken enough.
        """
        self.counters["watch_moves"] += 1
        was_full = watch.phase is WatchPhase.FULL
        if watch.subscriber is not None:
            watch.failed.add(watch.subscriber.link.endpoint)
        self._leave(watch)
        if was_full:
            watch.phase = WatchPhase.FULL
            return
        is_too_soon = now - watch.unassigned_since < RETRY_SECONDS
        watch.unassigned_since = now
        if is_too_soon:
            self._tick_at = min(self._tick_at or now + RETRY_SECONDS, now + RETRY_SECONDS)
        else:
            self._assign(watch, now)

    # -- history -----------------------------------------------------------------------------------------

    def _on_answer(self, watch: Watch, call: Call, now: float) -> None:
        if isinstance(call.error, errors.PermissionDenied) and watch.is_tree and not watch.is_established:
            self._narrow(watch, now)
        elif watch.phase is WatchPhase.HISTORY:
            self._on_history(watch, call, now)
        elif watch.phase is WatchPhase.SUBSCRIBING:
            self._on_rights(watch, call)
        elif watch.phase is WatchPhase.POLLING:
            self._on_poll(watch, call, now)

    def _on_history(self, watch: Watch, call: Call, now: float) -> None:
        assert watch.subscriber is not None, f"history answered while {watch.phase.value}"
        error = call.error
        if isinstance(error, errors.NoLeader):
            watch.leaderless_since.setdefault(watch.subscriber.link.endpoint, now)
        else:
            watch.leaderless_since.pop(watch.subscriber.link.endpoint, None)
        is_late = isinstance(error, errors.DeadlineExceeded)
        if is_late and all(
            link.health.is_slow(now) for link in (watch.subscriber.link, *self._core.links.ready())
        ):
            watch.lengthen_page_deadline()  # no other node would be quicker, and a move costs a handshake
            self._requests.ask_history(watch, now)
        elif isinstance(watch, ClusterWatch):
            if error is None:
                self._on_status(watch, call.value, now)
            else:
                self._move(watch, now)
        elif error is None:
            self._on_page(watch, call.value, now)
        elif isinstance(error, errors.Compacted) and watch.is_asking_progress:
            self._stream(watch, now)  # the next message shows whether the compaction dropped any events
        elif isinstance(error, errors.Compacted):
            # Each node keeps as much history as it has in memory, so another one may have more.
            watch.refused[watch.subscriber.link.endpoint] = error
            self._move(watch, now)
        elif self._outlives(watch, error):
            self._move(watch, now)

    def _outlives(self, watch: Watch, error: Exception) -> bool:
        """Handles the error of a history call. Returns True if a retry may succeed, else ends the watch."""
        if isinstance(error, errors.RequestFailed) and not isinstance(
            error, errors.TooLarge | errors.FutureRevision
        ):
            self._end(watch, error)
            return False
        if isinstance(error, errors.DeadlineExceeded):  # the node or the network is slow
            watch.lengthen_page_deadline()
        return True

    def _narrow(self, watch: Watch, now: float) -> None:
        """Retries a refused tree watch without the tree's own key, as the user may read only keys below."""
        self._leave(watch)
        watch.leave_out_own_key()
        self._assign(watch, now)
        if watch.phase is WatchPhase.SUBSCRIBING:
            self._requests.ask_rights(watch, now)  # at once: a node refuses a subscription only by silence

    def _on_rights(self, watch: Watch, call: Call) -> None:
        """Handles the answer of ask_rights(). Ends the watch if the user may not read the range.

        Otherwise it subscribes again, since the node now knows of the user's right.
        """
        subscriber = watch.subscriber
        assert subscriber is not None, "a stream has a watch that is on no node"
        if isinstance(call.error, errors.PermissionDenied):
            self._end(watch, call.error)
        elif call.error is None and subscriber.streams[watch.topic].watches[0] is watch:
            self._subscribers.unsubscribe(subscriber, watch.topic)
            self._subscribers.subscribe(subscriber, watch.topic)

    def _on_status(self, watch: ClusterWatch, status: NodeStatus, now: float) -> None:
        if watch.wants_status:
            self._requests.ask_history(watch, now)  # the members have changed since the node was asked
            return
        watch.failed.clear()
        watch.phase = WatchPhase.STREAMING
        watch.compare(status)
        if not watch.is_established:
            watch.is_established = True
            watch.on_ready()

    def _on_page(self, watch: Watch, page: History, now: float) -> None:
        self._queues.take_page(watch, page)
        if watch.has_enough:
            self._queues.fill(watch)
        elif page.more:
            self._requests.ask_history(watch, now)
        else:
            self._stream(watch, now)

    def _stream(self, watch: Watch, now: float) -> None:
        """Switches from the history to the stream, beginning with the messages that were buffered."""
        watch.phase = WatchPhase.STREAMING
        kept, watch.buffer = watch.buffer, []
        watch.buffered_bytes = 0
        for header, batches in kept:
            if watch.phase is WatchPhase.STREAMING:
                self._advance(watch, header, batches, now)
            elif watch.phase is WatchPhase.HISTORY:
                self._queues.keep(watch, header, batches)

    def _on_poll(self, watch: Watch, call: Call, now: float) -> None:
        watch.polled_at = now
        if call.error is not None:
            self._outlives(watch, call.error)
            return
        self._queues.take_page(watch, call.value)
        if watch.has_enough:
            self._queues.fill(watch)
        elif call.value.more:
            self._requests.poll(watch, now)

    # -- the stream --------------------------------------------------------------------------------------

    def _on_channel(self, connection: int, frame: bytes, now: float) -> None:
        if not frame:
            self.on_lost(connection, now)
        for parts in self._subscribers.messages_in(connection, frame):
            self.on_message(connection, parts, now)

    def _change_way(self, subscriber: Subscriber | None, now: float) -> None:
        """Moves watches between a node's watch port and a channel within its client connection.

        The node does not count as failed.
        """
        if subscriber is not None:
            subscriber.has_ended = True
            watches = [watch for stream in subscriber.streams.values() for watch in stream.watches]
            for watch in watches:
                was_full = watch.phase is WatchPhase.FULL
                self._leave(watch)
                watch.phase = WatchPhase.FULL if was_full else WatchPhase.UNASSIGNED
                watch.unassigned_since = now
            for watch in watches:
                if watch.phase is WatchPhase.UNASSIGNED:
                    self._assign(watch, now)

    def on_message(self, connection: int, parts: list[bytes], now: float) -> None:
        subscriber = self._subscribers.get(connection)
        if subscriber is not None and subscriber.id_topic:
            self._change_way(self._subscribers.identify(subscriber, parts, now), now)
        else:
            self._decoder.take(subscriber, parts, now)

    def _on_stream(self, stream: Stream, header: StreamHeader, batches: list[WatchBatch], now: float) -> None:
        for watch in list(stream.watches):
            if watch.phase is WatchPhase.STREAMING:
                self._advance(watch, header, batches, now)
            elif watch.phase is WatchPhase.SUBSCRIBING:
                self._requests.ask_history(watch, now)  # the history also has the events of this message
            elif watch.phase is WatchPhase.HISTORY:
                self._queues.keep(watch, header, batches)

    def _on_refusal(self, stream: Stream, now: float) -> None:
        """Moves the watches of a stream for which the node has no room."""
        self.counters["watch_refusals"] += 1
        for watch in list(stream.watches):
            assert watch.subscriber is not None, "a stream has a watch that is on no node"
            endpoint = watch.subscriber.link.endpoint
            text, why = f"{endpoint} takes no more watches", watch.subscriber.refusal
            watch.refused[endpoint] = (
                errors.Throttled(f"{why}, so {text}") if why else errors.Overloaded(text)
            )
            self._move(watch, now)

    def _on_users(self, users_revision: int, revision: int) -> None:
        if self.on_users is not None:
            self.on_users(users_revision, revision)

    def _on_cluster(self, stream: Stream, event: ClusterEvent, now: float) -> None:
        for watch in list(stream.watches):
            assert isinstance(watch, ClusterWatch), f"a watch of {watch.key!r} heard {event}"
            watch.hear(event)
            if watch.wants_status and watch.phase is not WatchPhase.HISTORY:
                self._requests.ask_history(watch, now)

    def _advance(self, watch: Watch, header: StreamHeader, batches: list[WatchBatch], now: float) -> None:
        """Takes a message of the stream, or goes back to the history if one is missing before it."""
        epoch, sequence, revision = header
        if epoch != watch.epoch:
            self.counters["watch_new_epochs"] += 1
            self._requests.ask_history(watch, now)
            return
        expected = watch.sequence + 1 if batches else watch.sequence
        if sequence > expected:
            self.counters["watch_gaps"] += 1
            self._requests.ask_history(watch, now)
            return
        if sequence < expected or revision < watch.next_revision:
            watch.sequence = max(watch.sequence, sequence)  # the history has already delivered this message
            return
        was_empty = not watch.queue
        self._queues.take_message(watch, header, batches)
        if watch.has_enough:
            self._queues.fill(watch)
        elif watch.is_progress_asked:  # a compaction made the last request for progress fail
            self.request_progress(watch, now)
        if was_empty and watch.queue:
            watch.on_ready()

    def _on_rejected(self) -> None:
        """Ends the watches that have no node, because no node accepts this client."""
        for watch in list(self._watches):
            if watch.subscriber is None:
                self._end(watch, self._core.links.rejection)

    def on_lost(self, connection: int, now: float) -> None:
        """A connection ended, or could not be made."""
        subscriber = self._subscribers.get(connection)
        if subscriber is not None and subscriber.id_topic:
            self._change_way(self._subscribers.give_up(subscriber, now), now)
        elif subscriber is not None:
            subscriber.has_ended = True
            for stream in list(subscriber.streams.values()):
                for watch in list(stream.watches):
                    self._move(watch, now)

    # -- time --------------------------------------------------------------------------------------------

    def next_deadline(self) -> float | None:
        return self._tick_at

    def on_time(self, now: float) -> None:
        """Takes pages of history, and looks for silent streams. Called whenever something has happened."""
        while self._core.ended_channels:
            self.on_lost(self._core.ended_channels.pop(), now)
        self._requests.dispatch(self._on_answer, now)
        if self._tick_at is not None and now >= self._tick_at:
            self._health.begin_check(now - self._tick_at)
            self._tick(now)

    def _tick(self, now: float) -> None:
        self._tick_at = now + TICK_SECONDS if self._watches or self._subscribers.all() else None
        self._core.links.ask_for_origin(now)
        for subscriber in self._subscribers.tick(now):
            self._change_way(subscriber, now)
        for link in self._subscribers.silent_links(now):
            self._core.failover.redial(link, now, may_be_slow=True)
        silent_links: dict[Link, float] = {}  # by how much the most silent stream of each is overdue
        for subscriber in self._subscribers.all():
            if self._health.is_behind(subscriber, self._core.revision, now):
                self._avoid(subscriber, now)
            for stream in self._health.suspects(subscriber, now):
                verdict, overdue_seconds = self._health.judge(subscriber, stream, now)
                if overdue_seconds > silent_links.get(subscriber.link, -PROBE_EARLY_SECONDS):
                    silent_links[subscriber.link] = overdue_seconds
                self._carry_out(verdict, subscriber, stream, now)
                if verdict is StreamVerdict.USE_CHANNEL:
                    break  # all its streams have left
        for link, overdue_seconds in silent_links.items():
            self._probe_nodes(link, overdue_seconds, now)
        self._requests.poll_due([watch for watch in self._nodeless if watch.phase is WatchPhase.POLLING], now)
        for watch in list(self._nodeless):
            if watch.phase is WatchPhase.UNASSIGNED:
                self._assign(watch, now)

    def _avoid(self, subscriber: Subscriber, now: float) -> None:
        """Moves the watches of keys off a node that lags."""
        subscriber.revision = 0  # reset, since the remaining cluster watches carry no revision
        for topic, stream in list(subscriber.streams.items()):
            for watch in list(stream.watches) if topic != CLUSTER_TOPIC else ():
                subscriber.link.avoided_until = now + BUSY_SECONDS
                self._move(watch, now)

    def _carry_out(self, verdict: StreamVerdict, subscriber: Subscriber, stream: Stream, now: float) -> None:
        if verdict is StreamVerdict.USE_CHANNEL:
            self.counters["watch_silences"] += 1
            self.on_lost(subscriber.connection, now)
        elif verdict is StreamVerdict.MOVE:
            self.counters["watch_silences"] += 1
            if self._subscribers.answers_only_probes(subscriber, now):
                self._core.failover.redial(subscriber.link, now)
            for watch in list(stream.watches):
                self._move(watch, now)
        elif verdict is StreamVerdict.ASK_RIGHTS and not self._requests.is_busy:
            stream.ask_at = now + 2 * (now - stream.heard_at)  # many clients may keep the node busy
            for watch in [each for each in stream.watches if not isinstance(each, ClusterWatch)]:
                self._requests.ask_rights(watch, now)

    def _probe_nodes(self, link: Link, overdue_seconds: float, now: float) -> None:
        """Finds out which nodes answer, and how quickly. A stream of `link` is silent, or soon will be."""
        links = self._core.links
        # A silent node may have left the cluster, and another one may have joined. A client that only watches
        # would never learn of it.
        links.learn_endpoints(now)
        links.probe_all(now, ASK_AGAIN_SECONDS)
        if not self._health.is_excused:  # otherwise the messages may only be unread
            self._core.failover.check_suspect(link, now)
            if overdue_seconds > 0:
                links.open_all(now)
            if 0 < overdue_seconds < OTHERS_SECONDS:
                self._tick_at = now + RETRY_SECONDS  # the watch moves as soon as another node has answered
