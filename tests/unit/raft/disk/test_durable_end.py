"""The file that tells how far the log was durable: a lost end is missed, and no sound log refused for it."""

from contextlib import suppress
from pathlib import Path
from random import Random

import pytest

from raft.core.entries import HardState, Recovered
from raft.disk.durable_end import DURABLE_END_NAME, PAGE_BYTES, Place, decode_page, encode_page
from raft.disk.segment import segment_name
from raft.disk.wal import WriteAheadLog
from raft.storage import CorruptLog
from tests.unit.raft.disk.simulated import PowerLoss, SimulatedDisk, compact_wholly
from tests.unit.raft.disk.wal_life import SEGMENT_BYTES, WAL, WHO, batch

DURABLE_END = WAL / DURABLE_END_NAME
SEGMENT = WAL / segment_name(1)
BODY = b"of a turn " * 30


def killed_after(turns: int, *, segment_bytes: int = 1 << 16) -> SimulatedDisk:
    """The disk of a process that was killed when it had acknowledged so many entries, one a turn."""
    disk = SimulatedDisk()
    live(disk, turns, segment_bytes=segment_bytes)
    disk.kill_process()
    return disk


def live(disk: SimulatedDisk, turns: int, *, segment_bytes: int = 1 << 16) -> WriteAheadLog:
    if SEGMENT not in disk.contents():
        WriteAheadLog.create(WAL, disk, WHO)
    log = WriteAheadLog(WAL, disk, WHO, segment_bytes=segment_bytes)
    first = log.load().last_index + 1
    for index in range(first, first + turns):
        log.append(HardState(1, "n1", 0), batch(index, BODY))
        log.sync()
        log.follow_up()
    return log


def start(contents: dict[Path, bytes]) -> Recovered:
    """Refuses without having changed anything."""
    disk = SimulatedDisk(contents)
    try:
        return WriteAheadLog(WAL, disk, WHO, segment_bytes=1 << 16).load()
    except CorruptLog:
        assert disk.contents() == contents
        raise


def ends(content: bytes) -> int:
    return len(content.rstrip(b"\0"))


def test_zeros_in_place_of_what_was_acknowledged_are_refused_wherever_they_begin() -> None:
    """The last turn alone, or many: a page that was zeroed, or a write that went astray."""
    short, whole = killed_after(2).contents(), killed_after(6).contents()
    segment = whole[SEGMENT]
    head, used = ends(short[SEGMENT]), ends(segment)
    for place in range(head, used, 32):
        with pytest.raises(
            CorruptLog, match=f"durable up to byte {used} of segment 1, log index 6"
        ) as caught:
            start({**whole, SEGMENT: segment[:place].ljust(len(segment), b"\0")})
        error = caught.value
        assert error.file == SEGMENT and head <= error.offset <= place and 3 <= error.index <= 6
        assert "add a new member" in str(error) and str(DURABLE_END) in str(error)


def test_an_older_copy_of_the_last_segment_is_refused() -> None:
    """It is whole in itself. So it is if the log went on from it, as an earlier version would have."""
    old = killed_after(3)
    whole = killed_after(6).contents()
    with pytest.raises(CorruptLog, match="the log ends here"):
        start({**whole, SEGMENT: old.contents()[SEGMENT]})
    log = live(old, 0)
    log.append(HardState(2, "n2", 0), batch(4, *[BODY] * 5, term=2))
    log.sync()
    log.follow_up()
    with pytest.raises(CorruptLog, match="other records stand here") as caught:
        start({**whole, SEGMENT: old.contents()[SEGMENT]})
    assert caught.value.index == 1


def test_a_durable_end_that_is_old_or_harmed_says_nothing_against_a_sound_log() -> None:
    """Whatever a loss of power leaves of it, or a disk that decays."""
    whole = killed_after(6).contents()
    expected = start(whole)
    good = whole[DURABLE_END]
    older = [killed_after(turns).contents()[DURABLE_END] for turns in range(6)]
    harmed = [b"", bytes(len(good)), good[:100], good[:PAGE_BYTES], good[PAGE_BYTES:], good + good]
    harmed += [good[:at] + bytes([good[at] ^ 1]) + good[at + 1 :] for at in (*range(40), *range(4096, 4136))]
    for content in older + harmed:
        assert start({**whole, DURABLE_END: content}) == expected
    without = {path: content for path, content in whole.items() if path != DURABLE_END}
    assert start(without) == expected


def test_a_torn_note_leaves_the_one_before_it() -> None:
    """Which misses all but the last turn."""
    disk = killed_after(6)
    whole, segment = disk.contents(), disk.contents()[SEGMENT]
    notes = [decode_page(whole[DURABLE_END][at : at + PAGE_BYTES]) for at in (0, PAGE_BYTES)]
    assert sorted(note.last_index for note in notes if note is not None) == [5, 6]
    assert None not in notes
    last = PAGE_BYTES * notes.index(max(note for note in notes if note is not None))
    torn = whole[DURABLE_END][:last] + bytes(PAGE_BYTES) + whole[DURABLE_END][last + PAGE_BYTES :]
    with pytest.raises(CorruptLog, match="log index 5"):
        start(
            {**whole, DURABLE_END: torn, SEGMENT: segment[: ends(segment) - 500].ljust(len(segment), b"\0")}
        )


def test_what_a_start_has_read_is_vouched_for_though_nothing_is_written() -> None:
    """A follower acknowledges it again; and a log of an earlier version has no durable end before."""
    whole = killed_after(6).contents()
    del whole[DURABLE_END]
    disk = SimulatedDisk(whole)
    live(disk, 0)
    disk.kill_process()
    found = disk.contents()
    segment = found[SEGMENT]
    with pytest.raises(CorruptLog, match="log index 6"):
        start({**found, SEGMENT: segment[: ends(segment) - 100].ljust(len(segment), b"\0")})


def test_the_power_goes_while_a_start_reads_what_a_killed_process_left() -> None:
    """What only the cache had is not vouched for before it is synced."""
    for number in range(20):
        log = live(disk := SimulatedDisk(), 3)
        log.append(None, batch(4, BODY))
        disk.fail_at(0, PowerLoss(), "fdatasync")
        with pytest.raises(PowerLoss):
            log.sync()
        disk.kill_process()
        disk.fail_at(number, PowerLoss())
        with suppress(PowerLoss):
            live(disk, 0)
        disk.write_out(DURABLE_END)
        disk.lose_power(False)
        assert WriteAheadLog(WAL, disk, WHO).load().last_index in (3, 4)


def test_a_tail_that_was_replaced_is_vouched_for_as_it_was_replaced_wherever_the_power_went() -> None:
    """A follower's log ends earlier than before, and is whole: what replaces a tail is one more record."""
    for number in range(60):
        for chance in (True, False, Random(number), Random(-number)):
            disk = SimulatedDisk()
            log, told = live(disk, 6), 6
            disk.fail_at(number, PowerLoss())
            with suppress(PowerLoss):
                for term in (2, 3, 4):
                    log.append(HardState(term, None, 0), batch(5 - term, b"instead", term=term))
                    log.sync()
                    told = 5 - term
                    log.follow_up()
                log.close()
            disk.lose_power(chance)
            found = WriteAheadLog(WAL, disk, WHO, segment_bytes=1 << 16).load().last_index
            assert found in {6: (6, 3), 3: (3, 2), 2: (2, 1), 1: (1,)}[told]


def test_a_durable_end_of_a_released_segment_says_nothing() -> None:
    """The power went before a later note was on the disk, and the log has moved on."""
    log = live(disk := SimulatedDisk(), 2, segment_bytes=SEGMENT_BYTES)
    old = disk.contents()[DURABLE_END]
    log.close()
    log = live(disk, 30, segment_bytes=SEGMENT_BYTES)
    log.begin_snapshot(30, 1, b"")
    log.commit_snapshot(replaces_log=False)
    compact_wholly(log, 30)
    disk.kill_process()
    whole = disk.contents()
    assert SEGMENT not in whole
    assert start({**whole, DURABLE_END: old}).last_index == start(whole).last_index == 32


def test_the_loss_of_a_segment_and_of_the_seal_before_it_is_noticed() -> None:
    """Nothing else is left that told of it."""
    whole = killed_after(30, segment_bytes=SEGMENT_BYTES).contents()
    *_, before, last = sorted(path for path in whole if path.suffix == ".wal")
    segment = whole[before]
    contents = {path: content for path, content in whole.items() if path != last}
    contents[before] = segment[: ends(segment) - 64].ljust(len(segment), b"\0")
    with pytest.raises(CorruptLog, match=f"of segment {int(last.stem)}, log index 30"):
        start(contents)


def test_without_room_for_it_a_log_goes_on_and_has_one_as_soon_as_there_is_some() -> None:
    whole = killed_after(3).contents()
    del whole[DURABLE_END]
    disk = SimulatedDisk(whole, capacity_bytes=sum(map(len, whole.values())) + 100)
    log = live(disk, 2)
    assert log.check_space().gave_up and decode_page(disk.contents()[DURABLE_END][:PAGE_BYTES]) is None
    disk.capacity_bytes = 1 << 40
    log.check_space()
    log.append(None, batch(6, BODY))
    log.sync()
    log.follow_up()
    assert decode_page(disk.contents()[DURABLE_END][:PAGE_BYTES]) is not None
    assert start(disk.contents()).last_index == 6


def test_a_page_is_believed_as_it_was_written_or_not_at_all() -> None:
    place = Place(7, 4096, 0xFFFFFFFF, 1 << 60)
    page = encode_page(*place)
    assert len(page) == PAGE_BYTES and decode_page(page) == place
    for at in range(36):
        for bit in range(8):
            assert decode_page(page[:at] + bytes([page[at] ^ 1 << bit]) + page[at + 1 :]) is None
    later = page[:8] + b"\2" + page[9:]
    assert decode_page(later) is None
