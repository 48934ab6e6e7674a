"""Notes: what a program in any language prints of its work, one JSON object for each line of its log.

Such a program cannot use the `Notebook` of records.py. `evidence_of` turns its notes into the same records,
so that the lab's judge applies. It knows two kinds of note:

- `write` has a `key`, the `number` that was put, and the `outcome`, such as "ok". A key has one writer, whose
  numbers rise.
- `work` has the `token` of a lock, and a time `at` which the program worked under it.

A history is a list of the store's events, as a witness has noted them: `key`, `value` and `revision`.
"""

import json
import math
import os
import time
from collections import defaultdict
from collections.abc import Collection, Iterator
from pathlib import Path

lazy from tests.lab import judge
lazy from tests.lab.records import Call, Hold, Round
lazy from tests.simulator.history import Seen

MAY_COME_LATE = ("outcome_unknown", "timeout")


def note(kind: str, **fields: object) -> None:
    os.write(1, json.dumps({"kind": kind, "at": time.monotonic(), **fields}).encode() + b"\n")


def read_notes(log: Path, host: str) -> list[dict]:
    lines = log.read_text().split("\n")[:-1]  # the last one may be incomplete
    return [{"host": host, **json.loads(line)} for line in lines if line.startswith('{"kind"')]


def of_kind(kind: str, notes: list[dict]) -> list[dict]:
    return [each for each in notes if each["kind"] == kind]


def evidence_of(
    history: list[dict], notes: list[dict], paused_tokens: Collection[int] = ()
) -> judge.Evidence:
    """The contents have only the noted keys, and a revision for each of their events.

    A holder that was paused may work on for a moment, so its token gives no record.
    """
    writes = _last_of_each_write(notes)
    keys = {key for key, _ in writes}
    contents, revisions = [{}], {}
    for revision, event in enumerate((each for each in history if each["key"] in keys), 1):
        key, number = event["key"], int(event["value"])
        record = key.encode(), f"{key}={number}".encode(), 0, revision  # no two keys may share a value
        contents.append(contents[-1] | {record[0]: record})
        revisions[key, number] = revision
    found = Round()
    for (key, number), outcome in writes.items():
        seen = Seen("", "put", key.encode(), 0.0, f"{key}={number}".encode())
        seen.returned, seen.revision = 0.0 if outcome == "ok" else math.inf, revisions.get((key, number), 0)
        found.calls.append(Call(seen))
    times = defaultdict(list)
    for each in of_kind("work", notes):
        if each["token"] not in paused_tokens:
            times[each["token"], each["host"]].append(each["at"])
    for (token, host), at in times.items():
        found.holds.append(Hold("lock", b"the lock", token, host, min(at), min(at), [(min(at), max(at))]))
    return judge.Evidence(b"", 0, contents, found)


def _last_of_each_write(notes: list[dict]) -> dict[tuple[str, int], str]:
    """A program that may be ended notes a write before it sends it, too. Returns the outcomes."""
    return {(each["key"], each["number"]): each["outcome"] for each in of_kind("write", notes)}


def late_writes(history: list[dict], notes: list[dict]) -> Iterator[str]:
    """No older write replaces an acknowledged value, unless its outcome was unknown."""
    outcomes = _last_of_each_write(notes)
    newest = {key: 0 for key, _ in outcomes}  # of the acknowledged values so far
    for event in history:
        if (key := event["key"]) in newest:
            outcome = outcomes.get((key, number := int(event["value"])))
            if number < newest[key] and outcome not in MAY_COME_LATE:
                yield f"{key}: {number} replaced the acknowledged {newest[key]} at {event['revision']}"
            if outcome == "ok":
                newest[key] = max(newest[key], number)


def complaints_of_notes(
    history: list[dict], notes: list[dict], paused_tokens: Collection[int] = ()
) -> dict[str, list[str]]:
    """Returns the complaints of each check for which notes are enough. All holds must be of one lock."""
    evidence = evidence_of(history, notes, paused_tokens)
    found = {name: judge.CHECKS[name](evidence) for name in ("nothing lost", "exactly once", "one holder")}
    return found | {"late writes": list(late_writes(history, notes))}
