"""A revision that changed very many keys is read from the history step by step, as if in one."""

from collections.abc import Callable, Iterator
from typing import Any

import msgpack
import pytest

from kvstore import protocol
from kvstore.protocol import COMPACTED, PREV_KV, prefix_range
from kvstore.protocol.watch import stream_topic
from kvstore.store.change_history import STEP_VERSIONS
from kvstore.store.versions import with_previous
from raft.state_machine import restore_all
from tests.unit.kvstore.state_machine.machine_log import Log

KEYS = 8000
DELETED_AT = KEYS + 2
ALL = b"\0", b"\0"
SUBSCRIBE = b"\x01"


@pytest.fixture(scope="module")
def full() -> Log:
    """Many puts, and a delete of all of them."""
    log = Log()
    log.apply(*[protocol.put_body(0, 0, 0, b"k%05d" % number, b"%d" % number) for number in range(KEYS)])
    log.delete(b"k", b"l")
    return log


def begun(log: Log, key: bytes = b"\0", range_end: bytes = b"\0", flags: int = PREV_KV) -> Iterator[Any]:
    read = protocol.watch_history_body(key, range_end, start_revision=DELETED_AT, flags=flags)
    [answer] = log.machine.begin_query([read])
    assert not isinstance(answer, bytes)
    return answer


def result_of(steps: Iterator[Any]) -> list[Any]:
    found: list[Any] = msgpack.unpackb(next(answer for answer in steps if answer is not None))
    return found


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize("flags", [0, PREV_KV])
@pytest.mark.parametrize("is_last", [True, False])
@pytest.mark.parametrize("prefix", [b"", b"k", b"k012", b"none"])
def test_a_page_in_steps_is_the_page_in_one(
    full: Log, prefix: bytes, is_last: bool, flags: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    log = Log(max_scanned_versions=KEYS)  # a page in one step would go on behind that revision
    restore_all(log.machine, full.machine.snapshot())
    if not is_last:
        log.put(b"later")
    span = prefix_range(prefix) if prefix else ALL
    in_steps = list(begun(log, *span, flags))
    assert in_steps[:-1] == [None] * (KEYS // STEP_VERSIONS + 1)
    monkeypatch.setattr("kvstore.state_machine.watch_history_reads.STEP_VERSIONS", KEYS)
    assert list(begun(log, *span, flags)) == in_steps[-1:]


def test_no_step_looks_at_more_than_some_thousand_events(full: Log, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each of six watchers had the leader busy for a tenth of a second, and a slower one for a quarter."""
    looked_at = [0]

    def counted(events: list[Any], *others: Any) -> Any:
        looked_at[-1] += len(events)
        return with_previous(events, *others)

    monkeypatch.setattr("kvstore.state_machine.watch_history_reads.with_previous", counted)
    for _ in begun(full):
        looked_at.append(0)
    assert looked_at[0] == 0, "many may wait behind their first step"
    assert sum(looked_at) == KEYS and max(looked_at) <= STEP_VERSIONS


def test_records_that_were_replaced_have_one_bound_for_all_steps(
    full: Log, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("kvstore.state_machine.watch_history_reads.MAX_PREVIOUS_BYTES", 50_000)
    [[revision, events]] = result_of(begun(full))[5]
    told = [event for event in events if event[7] is not None]
    assert (revision, len(events)) == (DELETED_AT, KEYS)
    assert told == events[: len(told)] and 5000 < len(told) < 6000


def compacted_before(log: Log) -> None:
    log.machine.store.compact(DELETED_AT - 1)


def compacted_there(log: Log) -> None:
    log.machine.store.compact(DELETED_AT)


def compacted_behind(log: Log) -> None:
    log.put(b"later")
    log.machine.store.compact(DELETED_AT + 1)


def restored_later(log: Log) -> None:
    """A state that knows nothing of that revision any more."""
    other = Log()
    other.apply(*[protocol.put_body(0, 0, 0, b"k", b"v") for _ in range(DELETED_AT + 10)])
    other.machine.store.compact(DELETED_AT + 5)
    restore_all(log.machine, other.machine.snapshot())


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize(
    ("happens", "tells_previous"),
    [(compacted_before, True), (compacted_there, False), (compacted_behind, None), (restored_later, None)],
)
@pytest.mark.parametrize("after", [1, 3])
def test_what_is_given_up_between_the_steps(
    full: Log, after: int, happens: Callable[[Log], None], tells_previous: bool | None
) -> None:
    """All events of a revision tell what was there before, or none does; None: the revision is gone."""
    log = Log()
    restore_all(log.machine, full.machine.snapshot())
    steps = begun(log)
    assert [next(steps) for _ in range(after)] == [None] * after
    happens(log)
    while log.machine.store.is_sweeping:
        log.machine.tidy()
    result = result_of(steps)
    if tells_previous is None:
        assert result[0] == COMPACTED
    else:
        [[revision, events]] = result[5]
        assert (revision, len(events)) == (DELETED_AT, KEYS)
        assert {event[7] is not None for event in events} == {tells_previous}


@pytest.mark.parametrize("after", [2, 3])
def test_a_compaction_past_a_revision_that_was_the_oldest_already_is_noticed(full: Log, after: int) -> None:
    """The events were taken out of the list that was being read, and the watcher went on behind them."""
    log = Log()
    restore_all(log.machine, full.machine.snapshot())
    compacted_there(log)
    steps = begun(log)
    assert [next(steps) for _ in range(after)] == [None] * after
    compacted_behind(log)
    while log.machine.store.is_sweeping:
        log.machine.tidy()
    assert result_of(steps)[0] == COMPACTED


def test_a_page_ends_before_a_long_revision(full: Log) -> None:
    """That one came with what was before it, in one step."""
    read = protocol.watch_history_body(*ALL, start_revision=DELETED_AT - 2, flags=PREV_KV)
    _, revision, _, _, more, pages = full.ask(read)
    assert (revision, more) == (DELETED_AT, True)
    assert [(number, len(events)) for number, events in pages] == [(DELETED_AT - 2, 1), (DELETED_AT - 1, 1)]


def test_a_page_is_as_of_its_second_step(full: Log) -> None:
    """What is written meanwhile comes by the stream, whose place the page names."""
    log = Log()
    restore_all(log.machine, full.machine.snapshot())
    hub = log.machine.watch_hub
    hub.subscribed([SUBSCRIBE + stream_topic(*ALL, is_full=True)])
    steps = begun(log)
    next(steps)
    log.put(b"k")
    epoch, sequence = hub.position(*ALL, is_full=True)
    next(steps)
    log.put(b"k")
    assert hub.position(*ALL, is_full=True) == (epoch, sequence + 1)
    assert result_of(steps)[1:5] == [DELETED_AT + 1, epoch, sequence, True]
