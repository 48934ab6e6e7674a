"""Reads the long turns and the causes of elections from the logs of nodes that ran as timed_node.py."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import NamedTuple

from bench.large.timed_node import LONG_TURN_SECONDS

_ROLE = re.compile(r"^(\S+Z) .* role=(\S+) term=(\d+) leader=", re.MULTILINE)
_START = re.compile(r"^(\S+Z) .* event=starting ", re.MULTILINE)
_TURN = re.compile(r"^(\S+Z) .* event=long_turn seconds=(\S+) processor=(\S+) sync=(\S+)$", re.MULTILINE)
_LOOK_BACK = 3  # election timeouts: a follower waits for up to two, and a leader checks its quorum once more


class Role(NamedTuple):
    began_at: float
    node: str
    name: str
    term: int


class Turn(NamedTuple):
    ended_at: float
    node: str
    seconds: float
    processor_seconds: float
    sync_seconds: float

    @property
    def began_at(self) -> float:
        return self.ended_at - self.seconds

    def __str__(self) -> str:
        parts = f"{self.processor_seconds:.2f} s of processor time and {self.sync_seconds:.2f} s in syncs"
        return f"{self.node} had a turn of {self.seconds:.2f} s, with {parts}"


@dataclass(slots=True)
class Logs:
    """The changes of role and the turns that were long on the clock, of all nodes in the order of time."""

    roles: list[Role] = field(default_factory=list)
    turns: list[Turn] = field(default_factory=list)

    @classmethod
    def parse(cls, texts: Mapping[str, str]) -> Logs:
        logs = cls()
        for node, text in texts.items():
            logs.roles += [Role(_time(at), node, "starting", 0) for at in _START.findall(text)]
            logs.roles += [Role(_time(at), node, name, int(term)) for at, name, term in _ROLE.findall(text)]
            logs.turns += [Turn(_time(at), node, *map(float, times)) for at, *times in _TURN.findall(text)]
        logs.roles.sort(key=lambda role: role.began_at)
        logs.turns.sort()
        return logs

    def long_turns(self, *, of_leader: bool) -> list[Turn]:
        """Returns the turns with much processor time in which a node led, or those in which it did not."""
        long = [turn for turn in self.turns if turn.processor_seconds > LONG_TURN_SECONDS]
        return [turn for turn in long if self._has_led(turn) == of_leader]

    def elections(self, timeout_seconds: float) -> Iterator[str]:
        """Yields a sentence with the cause of each term after that of the first leader."""
        leaders = {role.term: role for role in self.roles if role.name == "leader"}
        for term in sorted({role.term for role in self.roles if leaders and role.term > min(leaders)}):
            began_at = min(role.began_at for role in self.roles if role.term == term)
            cause = f"nobody won term {term - 1}"
            if term - 1 in leaders:
                cause = self._why_deposed(leaders[term - 1], began_at, timeout_seconds)
            yield f"term {term} began at {datetime.fromtimestamp(began_at, UTC):%H:%M:%S} UTC: {cause}"

    def _has_led(self, turn: Turn) -> bool:
        own = [role for role in self.roles if role.node == turn.node and role.began_at <= turn.ended_at]
        before = [role for role in own if role.began_at <= turn.began_at]
        return any(role.name == "leader" for role in own[max(0, len(before) - 1) :])

    def _why_deposed(self, leader: Role, next_term_at: float, timeout_seconds: float) -> str:
        later = (role for role in self.roles if role.node == leader.node and role.began_at > leader.began_at)
        end = next(later, None)
        cause, until = f"the leader {leader.node} was not heard", next_term_at
        if end is not None and end.term == leader.term:
            cause, until = f"the leader {leader.node} stepped down", min(until, end.began_at)
        since = until - _LOOK_BACK * timeout_seconds
        near = [turn for turn in self.turns if turn.ended_at > since and turn.began_at < until]
        longest = {turn.node: turn for turn in sorted(near, key=lambda turn: turn.seconds)}
        found = "; ".join(str(turn) for _, turn in sorted(longest.items()))
        return f"{cause}; {found or 'no node had a long turn, so suspect a stall of the machine'}"


def _time(stamp: str) -> float:
    return datetime.fromisoformat(stamp).timestamp()
