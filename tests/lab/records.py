"""What clients write down while they work, and the judge reads afterwards: one JSON document for each line.

Knows the fields of an operation, of a watch and of what a client holds; nothing of clients or nodes. A line
is written before a call and another one after it, so the calls of a client that was killed are known, too.
All times are those of CLOCK_MONOTONIC, which the processes of one machine share.
"""

import itertools
import json
import math
import os
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from kvstore.client import KeyValue
from kvstore.client.results import Event
from tests.simulator.history import Seen
from tests.unit.watching.validators import Recorded

NO, MAYBE = "no", "maybe"  # whether a call that failed may have had an effect


@dataclass(slots=True)
class Call:
    """One request: what the history knows of it, and how it failed if it did."""

    seen: Seen
    is_local: bool = False  # it asked for what one node has
    is_etcd: bool = False  # it went to a proxy
    is_json: bool = field(default=False, kw_only=True)
    error: str = ""
    applied: str = ""  # of one that failed: NO or MAYBE
    message: str = ""


@dataclass(slots=True)
class Hold:
    """A lock, a job or a leased key that a client had, and when it could be sure of it."""

    kind: str  # "lock", "job" or "lease"
    name: bytes  # of the lock, or the key that was put with the lease
    token: int  # of the lock, or the id of the lease
    client: str
    called: float
    acquired: float
    claims: list[tuple[float, float]] = field(default_factory=list)  # (from, until), as the client was told
    refused: list[float] = field(default_factory=list)  # when a write that it guards came back refused
    given_up: float = math.inf  # when its client began to give it back
    lost: float = math.inf  # when its client saw that it was lost

    def until(self) -> float:
        """When it could end first, by the client's last claim."""
        return min(self.given_up, max((until for _, until in self.claims), default=-math.inf))


@dataclass(slots=True)
class Silence:
    """A watch that requires a leader was open and heard nothing, though its proxy answered at these times."""

    name: str
    glances: list[float] = field(default_factory=list)


@dataclass(slots=True)
class Round:
    """All that the clients wrote down in one round."""

    calls: list[Call] = field(default_factory=list)
    watches: list[Recorded] = field(default_factory=list)
    heard_out: list[bool] = field(default_factory=list)  # of each watch: had it time to hear of everything?
    # Of each watch, by its name: when it began (with revision 0), and when the events of each revision came.
    arrivals: dict[str, list[tuple[float, int]]] = field(default_factory=dict)
    holds: list[Hold] = field(default_factory=list)
    silences: list[Silence] = field(default_factory=list)
    defects: list[str] = field(default_factory=list)  # errors of clients that no fault explains


class Notebook:
    """Owned by one life of a client process, for one round."""

    def __init__(self, path: Path) -> None:
        self._file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
        self._numbers = itertools.count(1)  # threads may share it

    def begin(self, what: str, /, **fields: Any) -> int:
        """Writes down the first line of something, and returns the number for all later ones."""
        number = next(self._numbers)
        self._write([number, what, fields])
        return number

    def add(self, number: int, what: str, /, **fields: Any) -> None:
        self._write([number, what, fields])

    def _write(self, line: list[Any]) -> None:
        # One write for each line: a client that is killed leaves no half of one behind whole lines.
        os.write(self._file, json.dumps(line, default=_text, separators=(",", ":")).encode() + b"\n")

    def close(self) -> None:
        os.close(self._file)


def write_changes(path: Path, changes: Iterable[tuple[int, bytes, Any]]) -> None:
    """What each revision did, for people who ask why a history was found wrong."""
    with path.open("w") as file:
        file.writelines(json.dumps(change, default=_text) + "\n" for change in changes)


def _text(value: Any) -> str:
    assert isinstance(value, bytes), f"{value!r} has no form in a history"
    return value.decode("latin-1")


# ---------------------------------------------------------------- reading them

_BYTES = ("key", "value", "range_end", "compared", "expected", "toggled")


def read_round(paths: Iterable[Path]) -> Round:
    """The records of all clients. Operations come in the order of their calls."""
    found = Round()
    for path in sorted(paths):
        _Reader(path.stem, found).read(path)
    found.calls.sort(key=lambda call: call.seen.called)
    return found


class _Reader:
    """Of one file."""

    def __init__(self, client: str, found: Round) -> None:
        self._client = client
        self._found = found
        self._calls: dict[int, Call] = {}
        self._watches: dict[int, int] = {}  # places in the list of watches
        self._holds: dict[int, Hold] = {}
        self._silences: dict[int, Silence] = {}

    def read(self, path: Path) -> None:
        for line in path.read_bytes().splitlines(keepends=True):
            if line.endswith(b"\n"):
                number, what, fields = json.loads(line)
                getattr(self, f"_on_{what}")(number, fields)

    def _on_call(self, number: int, fields: dict[str, Any]) -> None:
        is_local, is_etcd = fields.pop("is_local", False), fields.pop("is_etcd", False)
        is_json = fields.pop("is_json", False)
        self._calls[number] = call = Call(
            Seen(self._client, **_decoded(fields)), is_local, is_etcd, is_json=is_json
        )
        self._found.calls.append(call)

    def _on_answer(self, number: int, fields: dict[str, Any]) -> None:
        call = self._calls[number]
        for name, value in _decoded(fields).items():
            setattr(call.seen, name, value)

    def _on_failure(self, number: int, fields: dict[str, Any]) -> None:
        call = self._calls[number]
        call.error, call.applied, call.message = fields["error"], fields["applied"], fields["message"]

    def _on_defect(self, number: int, fields: dict[str, Any]) -> None:
        self._found.defects.append(f"{self._client}: {fields['what']}")

    def _on_watch(self, number: int, fields: dict[str, Any]) -> None:
        for name in ("key", "range_end", "path"):
            fields[name] = fields[name].encode("latin-1")
        self._watches[number] = len(self._found.watches)
        self._found.watches.append(Recorded(**fields))
        self._found.heard_out.append(False)

    def _on_registered(self, number: int, fields: dict[str, Any]) -> None:
        self._watch(number).registered = fields["revision"]
        self._arrived(number, fields, 0)

    def _on_batch(self, number: int, fields: dict[str, Any]) -> None:
        self._watch(number).note(fields["revision"], [_event(event) for event in fields["events"]])
        if fields["events"]:
            self._arrived(number, fields, fields["revision"])

    def _arrived(self, number: int, fields: dict[str, Any], revision: int) -> None:
        if "at" in fields:
            self._found.arrivals.setdefault(self._watch(number).name, []).append((fields["at"], revision))

    def _on_promise(self, number: int, fields: dict[str, Any]) -> None:
        self._watch(number).promise(fields["revision"])

    def _on_heard_out(self, number: int, fields: dict[str, Any]) -> None:
        self._found.heard_out[self._watches[number]] = True

    def _watch(self, number: int) -> Recorded:
        return self._found.watches[self._watches[number]]

    def _on_silence(self, number: int, fields: dict[str, Any]) -> None:
        self._silences[number] = silence = Silence(fields["name"])
        self._found.silences.append(silence)

    def _on_glance(self, number: int, fields: dict[str, Any]) -> None:
        self._silences[number].glances.append(fields["at"])

    def _on_hold(self, number: int, fields: dict[str, Any]) -> None:
        fields["name"] = fields["name"].encode("latin-1")
        self._holds[number] = hold = Hold(client=self._client, **fields)
        self._found.holds.append(hold)

    def _on_claim(self, number: int, fields: dict[str, Any]) -> None:
        self._holds[number].claims.append((fields["since"], fields["until"]))

    def _on_refused(self, number: int, fields: dict[str, Any]) -> None:
        self._holds[number].refused.append(fields["at"])

    def _on_lost(self, number: int, fields: dict[str, Any]) -> None:
        self._holds[number].lost = fields["at"]

    def _on_given_up(self, number: int, fields: dict[str, Any]) -> None:
        self._holds[number].given_up = fields["at"]


def _decoded(fields: dict[str, Any]) -> dict[str, Any]:
    for name in _BYTES:
        if isinstance(fields.get(name), str):
            fields[name] = fields[name].encode("latin-1")
    if "records" in fields:
        fields["records"] = [_record(record) for record in fields["records"]]
    return fields


def _record(record: Sequence[Any]) -> list[Any]:
    return [record[0].encode("latin-1"), record[1].encode("latin-1"), *record[2:]]


def _event(fields: Sequence[Any]) -> Event:
    kind, key, value, *numbers, previous = fields
    before = None if previous is None else KeyValue._make(_record(previous))
    return Event(kind, key.encode("latin-1"), value.encode("latin-1"), *numbers, before)


def outcomes(calls: Iterable[Call]) -> Counter[str]:
    """How many operations there were of each kind, and how many of them had no answer."""
    counts: Counter[str] = Counter()
    for call in calls:
        counts[call.seen.kind] += 1
        counts["all"] += 1
        counts["etcd"] += call.is_etcd and call.seen.is_done
        counts["json"] += call.is_json and call.seen.is_done
        counts["json refused"] += call.is_json and not call.seen.is_done and call.applied == NO
        counts["no leader"] += call.is_etcd and call.error == "NoLeader"
        if not call.seen.is_done:
            counts["refused" if call.applied == NO else "unknown"] += 1
    return counts
