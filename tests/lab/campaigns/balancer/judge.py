"""Judges one program's notes of one fault, beside its rival's and the store's history. Knows no process."""

from itertools import pairwise
from typing import NamedTuple

from tests.lab.notes import complaints_of_notes, of_kind

# The longest delay behind round robin. The manual says "about 6 s" of Python.
CLIENTS = {"python": 7.0, "node": 5.0, "example": 5.0}
RANDOM_SECONDS = 30.0


class Result(NamedTuple):
    client: str
    is_random: bool
    delay_seconds: float
    has_kept_lock: bool
    complaints: list[str]


def longest_gap(notes, began, ended):
    times = [began, *sorted(each["at"] for each in notes if began < each["at"] < ended), ended]
    return max(later - earlier for earlier, later in pairwise(times))


def wrong_events(notes):
    """Each event has the next version of the followed key. A program that starts again begins anywhere."""
    last = None
    for each in notes:
        if each["kind"] == "start":
            last = None
        elif each["kind"] == "event":
            if last is not None and each["version"] != last + 1:
                yield f"version {each['version']} came after {last}"
            last = each["version"]


def judge(client, setup, notes, rival, history, began, ended):
    """The fault came at `began`. At `ended`, the programs were told to give up their locks."""
    acknowledged = [each for each in of_kind("write", notes) if each["outcome"] == "ok"]
    delay = max(longest_gap(each, began, ended) for each in (acknowledged, of_kind("event", notes)))
    losses = of_kind("lost", notes) + of_kind("start", notes)[1:]
    has_kept_lock = not losses and all(each["at"] > ended for each in rival)
    complaints = [each for found in complaints_of_notes(history, notes + rival).values() for each in found]
    complaints += wrong_events(notes)
    if delay > (RANDOM_SECONDS if setup.is_random else CLIENTS[client]):
        complaints.append(f"it was not served for {delay:.1f} s")
    if not has_kept_lock and not setup.is_random:
        complaints.append("it lost its lock")
    if not rival:
        complaints.append("its rival never got the lock")
    named = [f"{client} ({setup.name}): {each}" for each in complaints]
    return Result(client, setup.is_random, delay, has_kept_lock, named)
