"""Polls the status of all nodes of a cluster, and remembers the last hour.

Knows a client and two clocks. Each request costs some processor time, here and at the nodes. So it polls
every few seconds, and each second only while somebody wants to see the answers.
"""

import asyncio
import time
from collections import defaultdict, deque
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from typing import Final

from kvstore.client import AssentError, AsyncClient, ClusterMismatch, NodeStatus
from kvstore.http.monitor.observation_types import Happening, SeenNode
from kvstore.http.monitor.problems import is_heard, leader_of
from kvstore.http.monitor.rates import LastMinute, LostLately, Rates

PERIOD_SECONDS: Final = 5.0  # between polls while nobody views the web UI
FRESH_SECONDS: Final = 0.9  # a viewer sees answers that are not much older than this
ANSWER_SECONDS: Final = 1.0  # how long a node may take to answer, unless the first one has just been slow
LISTEN_SECONDS: Final = 2.0  # from an answer of the first endpoint to the next question
ASK_AGAIN_SECONDS: Final = 0.25
ANSWER_TIMEOUT_SECONDS: Final = 10.0
KEPT_COMMITS: Final = 4  # how many polls' commit indexes are kept


class Observer:
    """One per process. The health checks are about the node at the first endpoint."""

    def __init__(
        self,
        client: AsyncClient,
        endpoints: Sequence[str],
        *,
        now: Callable[[], float] = time.monotonic,
        unix_time: Callable[[], float] = time.time,
    ) -> None:
        self._client = client
        self._endpoints = endpoints
        self._now = now
        self._unix_time = unix_time
        self._seen: dict[str, SeenNode] = {}  # by name: all that have answered, and the members they named
        self._names: dict[str, str] = {}  # by endpoint: the node that answered there last
        self._syncs: defaultdict[str, LastMinute] = defaultdict(LastMinute)  # by name
        self._losses: defaultdict[str, LostLately] = defaultdict(LostLately)  # by name
        self._commits: deque[tuple[float, int]] = deque(maxlen=KEPT_COMMITS)  # when known, and up to where
        self._looking: asyncio.Task[None] | None = None
        self._looked_at = float("-inf")  # when the latest poll began
        self._has_looked = False
        self._stranger: ClusterMismatch | None = None  # met in the latest poll
        self._replaced_by: ClusterMismatch | None = None  # met in a poll that no node of the cluster answered
        # Since when the node at the first endpoint has owed an answer. None: it answered the latest request.
        self._silent_since: float | None = float("-inf")
        self._lag_seconds = 0.0  # how long its last two answers took at least; 0 unless both were slow
        self.has_heard_own = False  # whether the node at the first endpoint has ever answered
        self.timeline = Timeline()
        self.rates = Rates()

    @property
    def nodes(self) -> list[SeenNode]:
        """All members, and other nodes that answer. Empty before all were asked."""
        if not self._has_looked:
            return []
        return list(self._seen.values()) or [SeenNode("", endpoint) for endpoint in self._endpoints]

    @property
    def watched_since(self) -> float | None:
        return self.timeline.watched_since

    async def run(self) -> None:
        """Polls the nodes periodically, until it is cancelled.

        Raises ClusterMismatch once only another cluster answers, as after a restore. Going on would report
        nodes as silent that serve.
        """
        await asyncio.gather(self._ask_now_and_then(), self._listen())

    async def _listen(self) -> None:
        """Keeps a request open to the first endpoint most of the time, so a busy node has time to answer."""
        former_seconds = 0.0
        while True:
            asked_at = self._now()
            is_heard = await self.ask_own(ANSWER_TIMEOUT_SECONDS) is not None
            seconds = self._now() - asked_at
            seconds = seconds if is_heard and seconds > ANSWER_SECONDS / 2 else 0.0
            self._lag_seconds, former_seconds = min(seconds, former_seconds), seconds  # one stall is no lag
            await asyncio.sleep(LISTEN_SECONDS if is_heard else ASK_AGAIN_SECONDS)

    async def _ask_now_and_then(self) -> None:
        while True:
            await self._look()
            if self._replaced_by is not None:
                raise self._replaced_by
            is_heard = bool(self._commits)  # otherwise the nodes may be starting
            await asyncio.sleep(PERIOD_SECONDS if is_heard else FRESH_SECONDS)

    async def attend(self) -> None:
        """Polls the nodes again, unless their answers are fresh. Waits for the poll only if they are old."""
        age_seconds = self._now() - self._looked_at
        if age_seconds >= FRESH_SECONDS:
            looking = self._look()
            if age_seconds >= 2 * FRESH_SECONDS:
                await asyncio.wait([looking], timeout=ANSWER_SECONDS if self._lag_seconds else None)

    def silent_seconds(self) -> float:
        """Returns how long the node at the first endpoint has owed an answer; 0: it owes none."""
        return 0.0 if self._silent_since is None else self._now() - self._silent_since

    async def ask_own(self, seconds: float = ANSWER_SECONDS) -> NodeStatus | None:
        """Asks the node at the first endpoint. None: it does not answer."""
        if self._silent_since is None:
            self._silent_since = self._now()
        status = await _answer(self._client.status(self._endpoints[0], timeout_seconds=seconds))
        if status is not None:
            self._silent_since = None
            self.has_heard_own = True
        return status

    def committed(self, before_seconds: float) -> int | None:
        """Returns the commit index as of at least `before_seconds` ago, or None if it is unknown."""
        latest = self._now() - before_seconds
        return next((index for at, index in reversed(self._commits) if at <= latest), None)

    # -- one poll of all nodes -------------------------------------------------------------------------

    def _look(self) -> asyncio.Task[None]:
        """Starts a poll, or returns the one that is under way."""
        if self._looking is None or self._looking.done():
            self._looked_at = self._now()
            self._looking = asyncio.create_task(self._ask_all())
        return self._looking

    async def _ask_all(self) -> None:
        before, self._stranger = dict(self._seen), None
        asked: set[str] = set()
        while new := {
            endpoint: name for endpoint, name in self._questions().items() if endpoint not in asked
        }:
            asked.update(new)
            await asyncio.gather(*(self._ask(endpoint, name) for endpoint, name in new.items()))
            self._follow_members()
        self._has_looked = True
        heard = [node for node in self._seen.values() if node.answer_seconds is not None]
        statuses = [node.status for node in heard if node.status]
        if statuses:
            self._commits.append((self._now(), max(status.commit_index for status in statuses)))
        self._replaced_by = None if statuses else self._stranger
        now = self._unix_time()
        self.rates.note([(before[node.name], node) for node in heard if node.name in before], now)
        self.timeline.note(present_happenings(self.nodes, now), now)
        self.timeline.note_restarts(heard, now)
        if (leader := leader_of(heard, now)) is not None:
            self.timeline.note_voters(leader.members, now)

    def _questions(self) -> dict[str, str]:
        """Returns the endpoints to ask, each with the name of the node expected there; empty if unknown."""
        found = {node.endpoint: name for name, node in self._seen.items() if node.endpoint}
        for endpoint in self._endpoints:
            if self._names.get(endpoint) not in self._seen:
                found.setdefault(endpoint, "")
        return found

    async def _ask(self, endpoint: str, expected: str) -> None:
        began_at = self._now()
        extra_seconds = 2 * self._lag_seconds
        seconds = ANSWER_SECONDS + extra_seconds
        asked = asyncio.ensure_future(self._client.metrics(endpoint, timeout_seconds=seconds))
        # If the server stops before this is awaited, asyncio would log its failure as an error.
        asked.add_done_callback(lambda done: done.cancelled() or done.exception())
        status = None
        try:
            status = await self._client.status(endpoint, timeout_seconds=seconds)
        except AssentError as error:
            self._stranger = error if isinstance(error, ClusterMismatch) else self._stranger
        answered_at, answer_seconds = self._unix_time(), self._now() - began_at
        metrics = await _answer(asked) or {}
        if expected and (status is None or status.node != expected):
            self._seen[expected] = self._seen[expected]._replace(answer_seconds=None)
        if status is None:
            return
        name = self._names[endpoint] = status.node
        syncs = metrics.get("wal_sync_seconds")
        sync_seconds = self._syncs[name].note(syncs, answered_at) if syncs else None
        lost_share = None
        if "tcp_sent_segments_total" in metrics:  # on Linux
            counts = metrics["tcp_sent_segments_total"], metrics["tcp_resent_segments_total"]
            lost_share = self._losses[name].note(*counts, answered_at)
        measured = round(answer_seconds, 6), sync_seconds, lost_share, extra_seconds
        self._seen[name] = SeenNode(name, endpoint, status, metrics, answered_at, *measured)

    def _follow_members(self) -> None:
        """Adds members that other nodes reported, and forgets silent nodes that are no longer members."""
        heard = [
            node.status for node in self._seen.values() if node.status and node.answer_seconds is not None
        ]
        if not heard:
            return
        newest = max(heard, key=lambda status: (status.term, status.role == "leader", status.commit_index))
        endpoints = {
            name: endpoint
            for status in (*heard, newest)
            for name, endpoint in status.ways(self._seen[status.node].endpoint).items()
            if name != status.node
        }
        for name in newest.members:
            node = self._seen.get(name) or SeenNode(name, endpoints.get(name, ""))
            if node.answer_seconds is None:  # it may have moved
                node = node._replace(endpoint=endpoints.get(name) or node.endpoint)
            self._seen[name] = node
        for name, node in list(self._seen.items()):
            if name not in newest.members and node.answer_seconds is None:
                del self._seen[name]
                self._syncs.pop(name, None)
                self._losses.pop(name, None)


async def _answer[Answer](asked: Awaitable[Answer]) -> Answer | None:
    try:
        return await asked
    except AssentError:
        return None


# -- recent events ---------------------------------------------------------------------------------------
#
# What began and ended in a cluster in the last hour. Pure: the time is passed in.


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
    """Yields the leader, the silent nodes and the active alarms."""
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
