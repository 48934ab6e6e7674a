"""What the consumer of a watch gets: pages of history and messages of streams become batches in its queue.

Pages and messages overlap, so whatever lies below the watch's `next_revision` is dropped as a duplicate. A
slow consumer can put no back pressure on a stream that others share. So its queue is bounded, and a full
watch ignores the stream, and reads the rest from the history later. Neither loses nor repeats an event.

May know: watches, batches and pages; no node, no connection and no time. Whether a message continues a stream
is decided in `manager.py`.
"""

from collections import Counter
from collections.abc import Callable

from kvstore.client.engine.watching.watch import (
    MAX_BATCHES,
    MAX_WATCH_BYTES,
    PAGE_SECONDS,
    Watch,
    WatchPhase,
    size_bytes_of,
)
from kvstore.client.results import History, WatchBatch
from kvstore.protocol.watch import StreamHeader


class WatchQueues:
    """Fills the queues of one client's watches, and tracks which of them have a batch."""

    def __init__(self, counters: Counter[str], on_fed: Callable[[], None]) -> None:
        self._counters = counters
        self._on_fed = on_fed
        self._fed: dict[Watch, None] = {}  # an ordered set that includes every live watch with a batch

    def nonempty(self) -> list[Watch]:
        """Returns the watches that have a batch and have not ended, without visiting the idle ones."""
        self._fed = {watch: None for watch in self._fed if watch.queue}
        return list(self._fed)

    def note_fed(self, watch: Watch) -> None:
        if not self._fed:
            self._on_fed()
        self._fed[watch] = None

    def forget(self, watch: Watch) -> None:
        self._fed.pop(watch, None)

    def take_page(self, watch: Watch, page: History) -> None:
        """Queues the new part of a page of history, and notes where the stream goes on."""
        watch.page_seconds = PAGE_SECONDS
        watch.failed.clear()
        watch.refused.clear()
        is_first, watch.is_established = not watch.is_established, True
        was_empty = not watch.queue
        watch.store_revision = max(watch.store_revision, page.revision)
        for batch in page.batches:
            if batch.revision >= watch.next_revision:
                self._put_wanted(watch, batch)
                watch.next_revision = batch.revision + 1
        if not page.more:
            watch.is_rewound = False
            has_news = page.revision >= watch.next_revision
            if has_news:
                watch.next_revision = page.revision + 1
            if watch.is_progress_asked or (has_news and watch.wants_progress):
                self._put_progress(watch)
        watch.epoch, watch.sequence = page.epoch, page.sequence
        if is_first or (was_empty and watch.queue):
            watch.on_ready()

    def take_message(self, watch: Watch, header: StreamHeader, batches: list[WatchBatch]) -> None:
        """Queues the new part of a message that continues the watch's stream without a gap."""
        _, sequence, revision = header
        first_revision = watch.next_revision
        watch.sequence = sequence
        watch.store_revision = max(watch.store_revision, revision)
        queued = len(watch.queue)
        for batch in batches:
            if batch.revision >= first_revision:
                self._put_wanted(watch, batch)
        watch.next_revision = revision + 1  # set last, or an interrupt could make the watch skip a batch
        if watch.wants_progress and len(watch.queue) == queued:  # a heartbeat, or only unwanted events
            self._put_progress(watch)

    def keep(self, watch: Watch, header: StreamHeader, batches: list[WatchBatch]) -> None:
        """Buffers a stream's message that arrives while the history is being read.

        If the buffer is full, the message is dropped. The resulting gap makes the watch read the history
        again.
        """
        size_bytes = sum(map(size_bytes_of, batches))
        if len(watch.buffer) < MAX_BATCHES and watch.buffered_bytes + size_bytes <= MAX_WATCH_BYTES:
            watch.buffer.append((header, batches))
            watch.buffered_bytes += size_bytes

    def fill(self, watch: Watch) -> None:
        """Marks a watch as full: its stream is ignored until the consumer has taken most of the queue."""
        self._counters["watch_overflows"] += 1
        watch.phase = WatchPhase.FULL
        watch.buffer.clear()
        watch.buffered_bytes = 0

    def _put_wanted(self, watch: Watch, batch: WatchBatch) -> None:
        wanted = watch.wanted(batch)
        if wanted.events:
            self.put(watch, wanted)

    def _put_progress(self, watch: Watch) -> None:
        """Queues a batch without events, after all events up to its revision."""
        watch.is_progress_asked = False
        # A watch may begin with a future revision. Its progress is never above the revision of the store.
        self.put(watch, WatchBatch(min(watch.next_revision - 1, watch.store_revision), []))

    def put(self, watch: Watch, batch: WatchBatch) -> None:
        self.note_fed(watch)
        watch.queue.append(batch)
        watch.queued_bytes += size_bytes_of(batch)
