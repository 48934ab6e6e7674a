"""Which forwarded commands reach the machine. All replicas must decide that alike."""

from unittest.mock import Mock

import pytest

from raft.applier import sessions
from raft.applier.sessions import Session, SessionRestorer, Sessions
from raft.core.errors import Outdated
from raft.envelope import FORMAT, HEAD, MARK, opening, stamped


def command(session_id: int, number: int) -> bytes:
    """It follows the command of the number before, and its body is its number."""
    return HEAD.pack(MARK, FORMAT, 0, session_id, number, number - 1, 1) + b"%d" % number


def test_a_command_that_overtakes_a_lost_one_waits_until_both_are_sent_again() -> None:
    kept = Sessions(0)
    kept.unwrap(1, opening(b"a"))
    bodies = [kept.unwrap(index, command(1, number)) for index, number in enumerate([1, 3, 2, 2, 3], 2)]
    assert bodies == [b"1", None, b"2", None, b"3"]


def test_a_replica_from_a_snapshot_evicts_the_same_session_as_one_from_the_log(monkeypatch) -> None:
    monkeypatch.setattr(sessions, "MAX_SESSIONS", 2)
    replicas = [Sessions(0)]
    for index, body in enumerate([opening(b"busy"), opening(b"idle"), command(1, 1)], 1):
        replicas[0].unwrap(index, body)
    restorer = SessionRestorer(None, 0, replicas.append)
    restorer.feed(replicas[0].encode())
    restorer.finish()
    later = [opening(b"new"), command(1, 2), command(2, 1)]
    applied = [[each.unwrap(index, body) for index, body in enumerate(later, 4)] for each in replicas]
    assert applied == [[None, b"2", None]] * 2


def restored(snapshot: bytes, version: int = 0, step: int = 1000) -> tuple[Sessions, bytes]:
    """The sessions of a snapshot that comes in parts of `step` bytes, and what the machine gets of it."""
    found, machine = [], Mock()
    restorer = SessionRestorer(machine, version, found.append)
    for start in range(0, len(snapshot), step):
        restorer.feed(snapshot[start : start + step])
    restorer.finish()
    machine.finish.assert_called_once()
    return found[0], b"".join(call.args[0] for call in machine.feed.call_args_list)


def test_envelopes_keep_their_bytes() -> None:
    """Logs and peers of other releases have them."""
    begin, zeros = "c1a55e47d093b6f2 01", "00" * 8
    assert opening(b"n") == bytes.fromhex(f"{begin} 00000000 {zeros} {1:016x} {zeros} {zeros}") + b"n"
    assert stamped(b"x", 3) == bytes.fromhex(f"{begin} 00000003 {zeros * 4}") + b"x"
    assert stamped(b"x", 0) == b"x"


@pytest.mark.parametrize("body", [None, b"", bytes(100), MARK, opening(b"")[:-1]])
def test_what_is_no_envelope_reaches_the_machine_as_it_is(body: bytes | None) -> None:
    kept = Sessions(0)
    assert (kept.unwrap(1, body), kept.encode()) == (body, b"")


def test_a_session_is_opened_once_and_lets_no_older_command_through() -> None:
    kept = Sessions(0)
    for index, name in enumerate([b"run b", b"run a", b"run c", b"run b"], 1):
        assert kept.unwrap(index, opening(name)) is None
    assert [kept.id_of(b"run " + name) for name in (b"a", b"b", b"c", b"d")] == [2, 1, 3, 0]
    # Number and the one before it. The sender has given up those between, or has their answers.
    sent = [(1000, 0), (1000, 0), (999, 0), (1002, 1001), (1001, 1000), (1005, 3)]
    bodies = [HEAD.pack(MARK, FORMAT, 0, 1, *each, 7) for each in sent]
    assert [kept.unwrap(index, body) for index, body in enumerate(bodies, 5)] == [b"", *[None] * 3, b"", b""]
    assert {index: rest for index, (_, *rest) in kept.senders.items()} == {
        5: [1000, 7],
        9: [1001, 7],
        10: [1005, 7],
    }


def test_the_format_has_128_sessions() -> None:
    kept = Sessions(0)
    for index in range(1, 131):
        kept.unwrap(index, opening(b"%d" % index))
    assert list(kept.by_id) == list(range(3, 131))


def test_answers_are_kept_until_their_sender_has_them() -> None:
    session = Session(b"a", 1)
    for number, oldest, left in [(1, 1, [1]), (2, 1, [1, 2]), (3, 2, [2, 3]), (4, 4, [4]), (5, 6, [])]:
        session.keep(number, bytes(101), oldest)
        assert [number for number, _ in session.answers] == left


@pytest.mark.parametrize("size", [0, 77, 1024 - 64])
def test_a_session_keeps_a_mebibyte_of_answers_however_many_have_passed(size: int) -> None:
    """Each counts with 64 bytes more than it has."""
    session = Session(b"a", 1)
    for number in range(20_000):
        session.keep(number, bytes(size), 0)
    assert len(session.answers) == 2**20 // (size + 64) and session.answers[-1][0] == 19_999
    assert session.answer_bytes == len(session.answers) * (size + 64)


@pytest.mark.parametrize("step", [1, 5, 13, 1000])
@pytest.mark.parametrize("state", [b"", b"a state that is longer than a head", MARK[:3], MARK + b"x"])
@pytest.mark.parametrize("has_sessions", [False, True])
def test_a_snapshot_is_divided_alike_however_it_is_cut(has_sessions: bool, state: bytes, step: int) -> None:
    kept = Sessions(0)
    if has_sessions:
        kept.unwrap(1, opening(b"a"))
        kept.unwrap(2, command(1, 1))
        kept.by_id[1].keep(1, b"answer", 1)
    found, fed = restored(kept.encode() + state, step=step)
    assert (found.by_id, fed) == (kept.by_id, state)


def test_a_newer_command_version_is_refused_in_a_log_and_in_a_snapshot() -> None:
    kept = Sessions(1000)
    assert [kept.unwrap(1, stamped(b"x", version)) for version in (999, 1000, 5)] == [b"x"] * 3
    with pytest.raises(Outdated, match="command_version 1001"):
        kept.unwrap(4, stamped(b"x", 1001))
    assert restored(kept.encode(), 1000)[0].encode() == kept.encode()
    with pytest.raises(Outdated, match="command_version 1000"):
        restored(kept.encode(), 999)


@pytest.mark.parametrize("form", [FORMAT - 1, FORMAT + 1])
def test_another_format_is_refused_in_a_log_and_in_a_snapshot(form: int) -> None:
    kept = Sessions(0)
    kept.unwrap(1, opening(b"a"))
    entry, snapshot = (MARK + bytes([form]) + each[9:] for each in (command(1, 1), kept.encode()))
    with pytest.raises(Outdated, match=f"format {form}"):
        kept.unwrap(2, entry)
    with pytest.raises(Outdated, match=f"format {form}"):
        restored(snapshot)
