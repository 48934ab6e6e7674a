"""What one guard tells another, and the entry by which a leader has all of them compare their states. Pure.

Release 0.6 passes over both without a word. An account travels as a report of a version that no fingerprint
has, and the entry is a command of a session that never exists.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import msgpack

from raft.core.entries import Index
from raft.core.messages import StateReport
from raft.envelope import FORMAT, HEAD, MARK
from raft.guard.machine import MARK_BYTES
from raft.guard.record import Fingerprint, Record

VERSION: Final = (1 << 32) + 1  # the versions of fingerprints have 32 bits
COMPARE: Final = HEAD.pack(MARK, FORMAT, 0, (1 << 64) - 1, 0, 0, 0)
TOLD_MARKS: Final = 1 << 18  # the latest; so an account has about a megabyte at most


class Account(NamedTuple):
    places: frozenset[str]  # those that the sender's program knows
    wanted_index: Index  # it asks for the receiver's record from here on. 0: this is an answer
    doubted_index: Index  # it had a shortage here, and waits for a quorum. 0: it has none
    record: Record  # empty in a question

    def report(self) -> StateReport:
        record, seen = self.record, self.record.fingerprint
        fingerprint = None if seen is None else (seen.at, _text(seen.places), seen.value)
        head = _text(self.places), self.wanted_index, self.doubted_index
        return StateReport(VERSION, msgpack.packb((*head, record.first_index, record.marks, fingerprint)))


def account_of(report: StateReport) -> Account | None:
    """Returns None unless the report holds an account. It may hold anything."""
    try:
        fields = msgpack.unpackb(report.pairs)
    except ValueError:
        return None
    match fields:
        case [str(places), int(wanted), int(doubted), int(first), bytes(marks), seen] if (
            first > 0 and len(marks) % MARK_BYTES == 0
        ):
            record = Record(first, bytearray(marks))
            match seen:
                case [int(at), str(counted), int(value)]:
                    record.fingerprint = Fingerprint(at, _places(counted), value)
            return Account(_places(places), wanted, doubted, record)
    return None


def _text(places: frozenset[str]) -> str:
    return "\0".join(sorted(places))


def _places(text: str) -> frozenset[str]:
    return frozenset(filter(None, text.split("\0")))
