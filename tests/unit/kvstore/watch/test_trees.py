"""Streams of trees: "/a" and all keys below it, and nothing of "/a-b", which lies between both."""

import msgpack
import pytest

from kvstore import protocol
from kvstore.base.codes import TREE_ONLY
from kvstore.client.engine.watching.manager import WatchPhase
from kvstore.client.engine.watching.watch import TreeWatch
from kvstore.protocol import PREV_KV, watch
from kvstore.protocol.key_paths import tree_range
from kvstore.protocol.watch import stream_topic
from kvstore.state_machine import watch_history_reads
from tests.unit.kvstore.state_machine.machine_log import Log
from tests.unit.kvstore.watch.fed_hub import Hub, seen
from tests.unit.kvstore.watch.watch_desk import WatchDesk

A = tree_range(b"/a")
TREE = stream_topic(*A, is_tree=True)
RANGE = stream_topic(*A)  # of a client of release 0.1.0, which leaves out the neighbours itself
KEYS = [b"/a", b"/a-b", b"/a.", b"/a/", b"/a/b", b"/a/b/c", b"/a0", b"/ab"]
INSIDE = [b"/a", b"/a/", b"/a/b", b"/a/b/c"]


# ---------------------------------------------------------------- at the node


def test_a_tree_has_no_neighbours_and_its_range_has() -> None:
    hub = Hub()
    hub.subscribe(TREE, RANGE)
    frames = hub.put_each(*KEYS)
    assert [keys for _, _, keys in seen(frames, TREE)] == [[key] for key in INSIDE]
    assert [keys for _, _, keys in seen(frames, RANGE)] == [[key] for key in KEYS[:-2]]


@pytest.mark.parametrize("others", [0, 10, 100], ids=["fewer streams than keys", "more", "far more"])
def test_of_one_revision_a_tree_has_one_message_without_neighbours(others: int) -> None:
    hub = Hub()
    hub.put(*KEYS)
    hub.subscribe(TREE, RANGE, *[stream_topic(b"/other%d" % number, b"") for number in range(others)])
    frames = hub.delete(b"/", b"0")
    assert seen(frames, TREE) == [(1, 10, INSIDE)]
    assert seen(frames, RANGE) == [(1, 10, KEYS[:-2])]


@pytest.mark.parametrize("others", [0, 10, 100])
def test_a_revision_of_neighbours_alone_is_no_message(others: int) -> None:
    hub = Hub()
    hub.put(b"/a-b", b"/a.")
    hub.subscribe(TREE, *[stream_topic(b"/other%d" % number, b"") for number in range(others)])
    assert hub.delete(b"/", b"0") == []


def test_the_history_of_a_tree_goes_with_its_stream(monkeypatch: pytest.MonkeyPatch) -> None:
    """Also that of a revision with so many keys that its page is made in steps."""
    log = Log()
    full = stream_topic(*A, is_full=True, is_tree=True)
    log.machine.watch_hub.subscribed([b"\x01" + TREE, b"\x01" + full, b"\x01" + RANGE])
    for key in KEYS:
        log.put(key)
        log.machine.watch_hub.announcements()
    log.delete(b"/", b"0")
    for steps in (watch_history_reads.STEP_VERSIONS, 2):
        monkeypatch.setattr(watch_history_reads, "STEP_VERSIONS", steps)
        for flags in (0, PREV_KV):
            read = protocol.watch_history_body(*A, start_revision=2, flags=flags | TREE_ONLY)
            code, revision, epoch, sequence, more, revisions = log.ask(read)
            keys = [event[1] for _, events in revisions for event in events]
            assert (code, revision, more, keys) == (protocol.OK, 10, False, [*INSIDE, *INSIDE])
            place = log.machine.watch_hub.position(*A, is_full=bool(flags), is_tree=True)
            assert (epoch, sequence) == place != log.machine.watch_hub.position(*A)
            assert sequence == 5
    last = protocol.watch_history_body(*A, start_revision=10, flags=TREE_ONLY)
    [result] = log.machine.query([last])
    assert [event[1] for event in msgpack.unpackb(result)[5][0][1]] == INSIDE


@pytest.mark.parametrize(
    "span", [(b"/a", b""), (b"/a", b"/b"), (b"/a/", b"/a/0"), (b"/a", b"\x00"), (b"a", b"a0"), (b"/", b"/0")]
)
def test_what_is_no_tree_has_neither_stream_nor_history(span: tuple[bytes, bytes]) -> None:
    assert watch.parse_stream_topic(stream_topic(*span, is_tree=True)) is None
    read = protocol.watch_history_body(*span, start_revision=1, flags=TREE_ONLY)
    assert Log().ask(read)[0] == protocol.BAD_REQUEST


# ---------------------------------------------------------------- at the client


def keys_of(desk: WatchDesk, watch: TreeWatch) -> list[bytes]:
    batches = desk.taken(watch)
    assert all(batch.events for batch in batches)
    return [event.key for batch in batches for event in batch.events]


def watching(desk: WatchDesk, start_revision: int = 0) -> TreeWatch:
    watch = TreeWatch("/a", start_revision, progress=False)
    desk.watches.start(watch, desk.now)
    desk.run(0.3)
    assert watch.phase is WatchPhase.STREAMING
    return watch


def store_all(desk: WatchDesk) -> None:
    for key in KEYS:
        desk.store(key.decode())


def test_a_tree_is_watched_without_its_neighbours() -> None:
    desk = WatchDesk()
    store_all(desk)
    watch = watching(desk, 2)
    store_all(desk)
    assert keys_of(desk, watch) == INSIDE * 2
    [topics] = desk.wire.topics.values()
    assert topics == {TREE}
    assert desk.core.counters["watch_silences"] == 0
