"""The state of watches: each watch with its queue, and the connections and streams that watches share.

A program may have thousands of watches, so they are multiplexed: a `Subscriber` is one connection to a node,
and a `Stream` one topic on it, which all watches of that range share.

A watch must survive its node. So its cursor is `next_revision`, which means the same on every node: all
wanted events below it were queued. Its `epoch` and `sequence` hold only for the present stream.

May know: topics, batches and the core's links; no socket and no time. Which node a watch goes to is decided
in `node_choice.py`.
"""

import os
from collections import deque
from collections.abc import Callable
from enum import Enum
from typing import Final

from kvstore import errors, protocol
from kvstore.client.engine.routing.pool import Link
from kvstore.client.fork import OfOneProcess
from kvstore.client.ops import kv
from kvstore.client.ops.tree import tree_path
from kvstore.client.results import NodeStatus, WatchBatch
from kvstore.protocol import CLUSTER_TOPIC, EVENT_DELETE, EVENT_PUT, watch
from kvstore.protocol.key_paths import below, is_tree_range
from kvstore.protocol.watch import ClusterEvent, StreamHeader
lazy from kvstore.client.ops.namespace import Part

MAX_BATCHES: Final = 1024  # in the queue of a watch; what comes then is read from the history later
MAX_WATCH_BYTES: Final = 16 << 20  # the same limit in bytes
PAGE_SECONDS: Final = 2.0  # how long a page of history may take
MAX_PAGE_SECONDS: Final = 64.0  # a page has a whole revision, of megabytes; a dead node shows by silence
# A healthy node is silent for a second at most. A node that stalls again and again delivers seconds late,
# even if no single silence is long enough to leave it.
STALL_SECONDS: Final = 1.25
MAX_STALLS: Final = 3  # in a row, each within STALLS_APART_SECONDS of the last
STALLS_APART_SECONDS: Final = 5.0
DOUBT_SECONDS: Final = 0.3  # how long the first message of a stream may take, until the cluster is asked why
_MAX_UNSENT: Final = 65_536  # frames of a channel. A lost subscription shows as silence, and is repeated
_EVENT_BYTES: Final = 160  # roughly what an event takes in memory, beside key and value
_REMOVED: Final = "removed"  # final, because no other member ever gets the name
_ROLE_AFTER: Final = {  # the events that change the members
    "member_added": "learner",
    "member_promoted": "voter",
    "member_demoted": "learner",
    "member_removed": _REMOVED,
}


class WatchPhase(Enum):
    UNASSIGNED = "unassigned"  # on no node
    SUBSCRIBING = "subscribing"  # waits for the first message of the stream
    HISTORY = "history"  # waits for a page of history, and keeps the messages of the stream meanwhile
    STREAMING = "streaming"
    POLLING = "polling"  # no node has room for its stream, so it reads the history again and again
    FULL = "full"  # its consumer is behind, so it ignores the stream
    ENDED = "ended"


class Watch:
    """One watched range. Owned by the manager; its consumer takes batches with WatchManager.take()."""

    def __init__(
        self,
        key: bytes,
        range_end: bytes,
        start_revision: int,
        *,
        progress: bool,
        previous: bool = False,
        puts: bool = True,
        deletes: bool = True,
        stamps: bool = False,
    ) -> None:
        if not (puts or deletes):
            raise ValueError("a watch without puts and without deletes has nothing to tell")
        self.key = key
        self.range_end = range_end
        self.is_full = previous  # its events include the key's previous state
        self.wants_stamps = stamps  # its consumer fetches them
        self.part: Part | None = None  # of the store, if its consumer knows no other keys
        self.topic = watch.stream_topic(key, range_end, is_full=previous, is_tree=self.is_tree)
        self._unwanted = None if puts and deletes else EVENT_DELETE if puts else EVENT_PUT
        self.phase = WatchPhase.UNASSIGNED
        self.is_established = False  # the first page of history came: from here on nothing is missed
        self.is_continuation = False  # of an established watch, and so it is not refused for lack of room
        self.error: Exception | None = None  # why it ENDED; None if it was cancelled
        self.queue: deque[WatchBatch] = deque()
        self.queued_bytes = 0
        self.is_rewound = False  # it lost its queue for lack of memory, and takes a page at a time
        # The lowest revision that is not queued yet. 0 means now, until the first page of history has come.
        self.next_revision = start_revision
        self.store_revision = 0  # the highest that a node has reported
        self.wants_progress = progress
        self.is_progress_asked = False  # one batch without events is to come, as soon as possible
        self.is_asking_progress = False  # its stream had no gap when the page in flight was asked for
        self.on_ready: Callable[[], None] = tell_nobody  # called when a batch or the end has come
        self.subscriber: Subscriber | None = None
        self.epoch = 0
        self.sequence = 0  # of the last message of the stream that was seen, or that the history included
        self.buffer: list[tuple[StreamHeader, list[WatchBatch]]] = []  # messages that came while in HISTORY
        self.buffered_bytes = 0
        self.attempt = 0  # answers to earlier attempts are ignored
        self.page_seconds = PAGE_SECONDS  # timeout of the next page; longer after one that came too late
        self.failed: set[str] = set()  # endpoints that did not serve it since the last success
        # Endpoints that answer and still cannot serve it, and why: their history begins too late, or they
        # have no room for another stream.
        self.refused: dict[str, errors.Compacted | errors.Overloaded] = {}
        self.leaderless_since: dict[str, float] = {}  # by endpoint: when the node first knew no leader
        self.unassigned_since = 0.0  # when it last began to look for a node
        self.polled_at = 0.0  # while POLLING: when its last page came; infinite while one is on its way

    @property
    def is_tree(self) -> bool:
        """Tells whether its stream is that of a tree, which leaves out the neighbours in the range."""
        return False

    @property
    def revision(self) -> int:
        """The consumer has taken all events up to this revision. A watch from the next one on misses
        nothing."""
        if not self.queue:
            return max(self.next_revision, 1) - 1
        first = self.queue[0]
        # A batch without events comes after all events up to its revision, so these were taken.
        return first.revision - bool(first.events)

    def forget_node(self, now: float) -> None:
        """Keeps only the queue, and derives from it where to go on. A batch is queued before it counts."""
        if self.queue:
            self.next_revision = max(self.next_revision, self.queue[-1].revision + 1)
        if self.key and not self.next_revision:
            self.is_established = False  # its first page was not taken to the end
        self.queued_bytes = sum(map(size_bytes_of, self.queue))
        self.subscriber, self.buffer, self.buffered_bytes = None, [], 0
        self.attempt += 1
        self.phase, self.unassigned_since = WatchPhase.FULL if self.has_enough else WatchPhase.UNASSIGNED, now

    def lengthen_page_deadline(self) -> None:
        self.page_seconds = min(2 * self.page_seconds, MAX_PAGE_SECONDS)

    def take_all(self, most_bytes: int) -> list[WatchBatch]:
        """Empties the queue, unless it is larger, or Watches.take() would have more to do than that."""
        if self.queued_bytes > most_bytes or self.phase is WatchPhase.FULL or self.part is not None:
            return []
        batches = list(self.queue)
        self.queue.clear()
        self.queued_bytes = 0
        return batches

    def leave_out_own_key(self) -> None:
        """Narrows a tree to the keys below its path. Called while the watch is on no node."""
        self.key, self.range_end = below(self.key)
        self.topic = watch.stream_topic(self.key, self.range_end, is_full=self.is_full, is_tree=self.is_tree)

    def move_to(self, part: Part) -> None:
        """Maps the watched range into a part of the store. Called before the watch is started."""
        self.part = part
        self.key, self.range_end = part.span(self.key, self.range_end)
        self.topic = watch.stream_topic(self.key, self.range_end, is_full=self.is_full, is_tree=self.is_tree)

    def wanted(self, batch: WatchBatch) -> WatchBatch:
        """Returns the batch without the events that the consumer does not want."""
        if self._unwanted is None:
            return batch
        return WatchBatch(batch.revision, [event for event in batch.events if event.type != self._unwanted])

    @property
    def has_enough(self) -> bool:
        if self.is_rewound:
            return bool(self.queue)
        return len(self.queue) >= MAX_BATCHES or self.queued_bytes >= MAX_WATCH_BYTES


def tell_nobody() -> None:
    pass


class ClusterWatch(Watch):
    """A watch of the cluster itself: its leader, its members and their health.

    It has no history. Instead, each node that it goes to is asked for its status. The consumer is told the
    difference between the members there and those that it was last told of.

    A change of members is held until the node has reported how far its log is committed. So a watch that
    moves knows whether the next node lags behind what the consumer was told.
    """

    def __init__(self) -> None:
        super().__init__(b"", b"", 0, progress=False)
        self.topic = CLUSTER_TOPIC
        self.events: deque[ClusterEvent] = deque()  # not taken yet; MAX_BATCHES at most, the latest ones
        self.wants_status = False  # the node is to be asked for its status, once more if it was asked before
        self._held: deque[ClusterEvent] = deque(maxlen=MAX_BATCHES)  # a change of members, and what came next
        self._members: dict[
            str, str
        ] = {}  # role by name, as the consumer knows them; empty until a node reports them
        self._told_index = 0  # no change of members that the consumer was told of is behind this log index
        self._is_compared = False  # the members of the present node were compared with _members
        self._leader: ClusterEvent | None = None  # the last event about the leader
        self._unhealthy: set[str] = set()
        self._unconfirmed: set[str] = set()  # those that the present node has not called unhealthy yet

    def begin_at_node(self, other: ClusterWatch | None) -> None:
        """Starts at another node, which sends its known state when the stream begins. A watch that joins a
        stream later copies that state from `other`, which is already on it."""
        self.wants_status = True
        self._is_compared = False
        self._unconfirmed = set(self._unhealthy)
        if other is not None:
            term = 0 if other._leader is None else other._leader.term
            known = [] if other._leader is None else [other._leader]
            for node in sorted(other._unhealthy - other._unconfirmed):
                known.append(ClusterEvent("member_unhealthy", term, node))
            for event in (*known, *other._held):
                if event.name not in _ROLE_AFTER:  # the status tells the members
                    self.hear(event)

    def hear(self, event: ClusterEvent) -> None:
        if event.name in _ROLE_AFTER:
            self.wants_status = True
            self._held.append(event)
        elif event.name != "heartbeat":
            if self._held:
                self._held.append(event)
            else:
                self._tell(event)
        elif not self._held:
            # A node begins with all that is known. So a member that it has not named by now is healthy again.
            for node in sorted(self._unconfirmed):
                self._tell(ClusterEvent("member_healthy", event.term, node))

    def compare(self, status: NodeStatus) -> None:
        """Takes the status of the present node. Emits the held events, and changes missed during the move."""
        members = status.watched_members
        if status.applied_index < self._told_index or not members:
            self.wants_status = True  # the node lags: it is asked again after its next message
            return
        held, self._held = self._held, deque(maxlen=MAX_BATCHES)
        # Before the first comparison, a node may repeat known changes. The members include them.
        has_repeated = not self._is_compared and bool(self._members)
        for event in held:
            if not (has_repeated and event.name in _ROLE_AFTER):
                self._tell(event)
        if not self._members:
            self._members = dict(members)
        else:
            for node in sorted(self._members.keys() - members.keys()):
                self._tell(ClusterEvent("member_removed", status.term, node))
            for node, role in sorted(members.items()):
                self._tell(ClusterEvent("member_added", status.term, node))
                name = "member_promoted" if role == "voter" else "member_demoted"
                self._tell(ClusterEvent(name, status.term, node))
        self._told_index = max(self._told_index, status.commit_index)
        self._is_compared = True

    def _tell(self, event: ClusterEvent) -> None:
        if not self._is_news(event):
            return
        while len(self.events) >= MAX_BATCHES:
            self.events.popleft()
        self.events.append(event)
        self.on_ready()

    def _is_news(self, event: ClusterEvent) -> bool:
        if event.name in ("leader_elected", "leader_lost"):
            before, self._leader = self._leader, event
            if before is not None and (event.term < before.term or event == before):
                self._leader = before  # from a node that lags, or repeated at the beginning
                return False
            # A term may pass without a leader. A second leader_lost is not news.
            return before is None or not before.name == event.name == "leader_lost"
        if event.name in _ROLE_AFTER and not self._changes_members(event):
            return False
        if event.name in ("member_unhealthy", "member_healthy", "member_removed"):
            self._unconfirmed.discard(event.node)
        if event.name == "member_unhealthy":
            if event.node in self._unhealthy:
                return False
            self._unhealthy.add(event.node)
        elif event.name in ("member_healthy", "member_removed"):
            self._unhealthy.discard(event.node)
        return True

    def _changes_members(self, event: ClusterEvent) -> bool:
        if not self._members:
            return True  # no node has reported them yet
        before, after = self._members.get(event.node), _ROLE_AFTER[event.name]
        if before in (after, _REMOVED) or (before is not None and event.name == "member_added"):
            return False
        self._members[event.node] = after
        return True


class Stream:
    """A topic that one or more watches of this client follow at one node."""

    __slots__ = ("ask_at", "heard_at", "is_live", "watches")

    def __init__(self, now: float) -> None:
        self.watches: list[Watch] = []
        self.is_live = False  # True once a message came: the subscription works
        self.heard_at = now
        # When to ask whether the user may read the range at all, unless a message comes before.
        self.ask_at = now + DOUBT_SECONDS


class Subscriber:
    """A connection to a watch port, or a channel to it. Closed with its last watch, unless it lingers."""

    def __init__(self, connection: int, link: Link, now: float) -> None:
        self.connection = connection
        self.has_ended = False  # it takes no new watch
        self.has_served = False  # a former stream got a message, and no long silence has followed
        self.hears_users = False
        self.link = link
        self.may_linger = True  # False once a stream has ended that forbids it
        self.name_topic = b""  # by which it has named itself, if it has
        self.pulse_topic = b""  # under which it has asked for pulses, which it does once; empty: not yet
        self.surplus = 0  # what pulses have cost beyond heartbeats, counted in positions; never negative
        self.refusal = ""  # why its node last refused a stream
        self.streams: dict[bytes, Stream] = {}  # by topic; never one without watches
        self.opened_at = now
        self.stalls, self.stalled_at = 0, float("-inf")  # how many in a row, and when the last one began
        self.heard_at = now  # when the last message of any stream came
        self.revision = 0  # the highest that such a message has named
        self.awaited_revision, self.awaited_since = 0, now  # one that the cluster had at that time
        self.watch_id = link.watch_id  # of the node that it is meant for
        self.id_topic = b""  # under which that node has yet to show itself; until then no message counts
        # Of a channel:
        self.head = b""  # precedes each frame; empty: this is no channel
        self.taken = self.unreported_bytes = 0  # frames in all, and bytes since the last report
        self.unsent: deque[bytes] = deque(maxlen=_MAX_UNSENT)  # the connection took no more
        self.trial: Subscriber | None = None  # an attempt to reach the watch port after all

    def note_silence(self, now: float) -> None:
        """Counts the present silence, once, if it is a stall."""
        if now - self.heard_at > STALL_SECONDS and self.stalled_at != self.heard_at:
            self.stalls = self.stalls + 1 if self.heard_at - self.stalled_at < STALLS_APART_SECONDS else 1
            self.stalled_at = self.heard_at

    def silence_seconds(self) -> float:
        """Returns how long the present silence may last, before the watches look for another node."""
        keeps_stalling = self.stalls >= MAX_STALLS and self.stalled_at == self.heard_at
        return STALL_SECONDS if keeps_stalling else protocol.WATCH_SILENCE_SECONDS

    def behind_seconds(self, known_revision: int, now: float) -> float:
        """Takes a revision that the cluster has. Returns for how long the node has lacked such a one."""
        if not self.revision or self.revision >= self.awaited_revision:
            self.awaited_revision, self.awaited_since = known_revision, now
        return now - self.awaited_since


def size_bytes_of(batch: WatchBatch) -> int:
    size_bytes = _EVENT_BYTES
    for event in batch.events:
        size_bytes += len(event.key) + len(event.value) + _EVENT_BYTES
        if event.previous is not None:
            size_bytes += len(event.previous.key) + len(event.previous.value) + _EVENT_BYTES
    return size_bytes


class TreeWatch(Watch):
    """A watch of a path and all keys below it.

    Between "/a" and "/a/" there are keys such as "/a-b". The stream of a tree leaves them out.
    """

    def __init__(self, path: str | bytes, start_revision: int, **options: bool) -> None:
        kv.check_revision("start_revision", start_revision)
        root = tree_path(path)
        key, end = below(root)
        if len(root) == protocol.MAX_KEY_BYTES:
            end = b""  # no key is long enough to be below it
        super().__init__(root or key, end, start_revision, **options)

    @property
    def is_tree(self) -> bool:
        return is_tree_range(self.key, self.range_end)


class BaseWatch(OfOneProcess):
    """What the watches that a program gets from either client have in common."""

    _CALLS_BACK: Final = "this watch calls a function with all that comes, so nobody else can read it"

    _watch: Watch
    _process_id = 0  # of the process that made it: a forked child cannot read it

    def _check_process(self) -> None:
        """Must run before taking a client's lock, which in a forked child guards another engine."""
        if self._process_id != os.getpid():
            raise errors.ClientClosed(
                "this watch belongs to the process that made it: begin another one after the fork"
            )

    def _is_running_here(self) -> bool:
        return self._process_id == os.getpid() and self._watch.phase is not WatchPhase.ENDED
