"""What began and ended in a cluster in the last hour. Pure: the time is passed in."""

from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from kvstore.http.monitor.observation_types import Happening, SeenNode
from kvstore.http.monitor.problems import is_heard

KEPT_SECONDS: Final = 3600.0
MAX_ENDED: Final = 500


class Timeline:
    """Keeps all ongoing happenings and the newest of those that have ended. Owned by the observer."""

    def __init__(self) -> None:
        self._lasting: dict[tuple[str, ...], Happening] = {}
        self._ended: deque[Happening] = deque(maxlen=MAX_ENDED)  # in the order of their ends
        self._voters: set[str] = set()
        self._turns: dict[str, float] = {}  # of each node's loop, since its process started
        self.watched_since: float | None = None  # what lasted then may have begun earlier

    def __iter__(self) -> Iterator[Happening]:
        yield from self._ended
        yield from self._lasting.values()

    def note(self, present: Iterable[Happening], now: float) -> None:
        """Records the current happenings. Any that is no longer among them has ended."""
        self.watched_since = self.watched_since or now
        found = {_identity(each): each for each in present}
        for key in [key for key in self._lasting if key not in found]:
            self._ended.append(self._lasting.pop(key)._replace(ended_at=now))
        for key, each in found.items():
            known = self._lasting.get(key)
            self._lasting[key] = each if known is None else each._replace(began_at=known.began_at)
        while self._ended and (self._ended[0].ended_at or now) < now - KEPT_SECONDS:
            self._ended.popleft()

    def note_voters(self, members: Mapping[str, str], now: float) -> None:
        """Records changes in the leader's list of voters. A spare may have replaced a voter unnoticed."""
        voters = {name for name, role in members.items() if role == "voter"}
        new, former = sorted(voters - self._voters), sorted(self._voters - voters)
        if self._voters and (new or former):
            is_one_for_one = len(new) == len(former) == 1
            says = [f"{new[0]} took the place of {former[0]}"] if is_one_for_one else []
            says = says or [f"{name} votes now" for name in new] + [
                f"{name} votes no more" for name in former
            ]
            self._ended.append(Happening("voters", "", ", ".join(says), now, now))
        self._voters = voters

    def note_restarts(self, nodes: Iterable[SeenNode], now: float) -> None:
        """A restart may be too short for a node to count as silent. But its counters begin anew."""
        for node in nodes:
            if "loop_turn_seconds" not in node.metrics:
                continue
            turns = sum(node.metrics["loop_turn_seconds"][:-1])
            if turns < self._turns.get(node.name, 0):
                self._ended.append(Happening("restarted", node.name, "", now, now))
            self._turns[node.name] = turns


def _identity(happening: Happening) -> tuple[str, ...]:
    """The text of an alarm may change while it lasts. A leader that is elected again is a new one."""
    return happening[:3] if happening.kind == "leader" else happening[:2]


def present_happenings(nodes: Sequence[SeenNode], now: float) -> Iterator[Happening]:
    """Yields who leads, who is silent, and which alarms there are."""
    heard = [node.status for node in nodes if node.status and is_heard(node, now)]
    led = max((status for status in heard if status.leader), key=lambda status: status.term, default=None)
    if led is not None and led.leader is not None:
        yield Happening("leader", led.leader, f"term {led.term}", now)
    for node in nodes:
        if not is_heard(node, now):
            yield Happening("silent", node.name or node.endpoint, "", node.answered_at or now)
    for status in heard:
        for alarm in status.alarms:
            yield Happening(alarm.name, alarm.subject, alarm.text, alarm.since)
