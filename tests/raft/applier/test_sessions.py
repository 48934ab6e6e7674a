"""Which forwarded commands reach the machine. All replicas must decide that alike."""

from __future__ import annotations

from raft.applier import sessions
from raft.applier.sessions import SessionRestorer, Sessions
from raft.envelope import FORMAT, HEAD, MARK, opening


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
