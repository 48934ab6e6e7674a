"""Gateways that run in worker processes, and the home gateway that connects them to the node's other actors.

Clients connect to the workers. The home gateway runs in the node's own process and has no clients. It talks
to the other nodes, transfers leadership at a stop, and hands each answer of replication and applier to the
worker whose ticket it has: these two actors know only one gateway. Knows neither processes nor sockets.
"""

from __future__ import annotations

from dataclasses import astuple, dataclass, replace
from typing import Any, Final

from actors import Address, Codec
from kvstore.errors import AssentError
from kvstore.gateway.allowed_public_keys import KnownKeys
from kvstore.gateway.gateway_actor import GatewayActor
from kvstore.gateway.metrics import total
from kvstore.gateway.node_gateway import NodeGateway
from kvstore.gateway.peers import Announce, StorageRefused
from kvstore.gateway.pending_requests import PendingFrames
from kvstore.gateway.space_alarm import SpaceNotice
from raft.actor_messages import (
    Abandoned,
    Applied,
    ChangeRefused,
    ConfigurationChanged,
    LeadershipTransferred,
    MembershipChanged,
    NodeFenced,
    Refused,
    RoleChanged,
    SpaceChanged,
    StateSize,
    StatusReport,
)
from raft.snapshot_actor_messages import (
    SnapshotClosed,
    SnapshotData,
    SnapshotGone,
    SnapshotOpened,
    SnapshotPending,
)

# The tickets of worker n begin at n << TICKET_BITS: at a million a second they last for nine years.
TICKET_BITS: Final = 48
# Messages between processes may be lost, so a worker asks again and again for the node's state.
ASK_SECONDS: Final = 1.0
# A worker hangs if it has not asked for this long, though its process exists.
MOST_SILENT_SECONDS: Final = 10
# The actors that a worker writes to, and their names in the node's own process.
HOME: Final = "home"
AT_HOME: Final = {"replication": "replication", "applier": "applier", HOME: "gateway"}
FIRST_TAG: Final = 192  # these messages never leave the node, so their tags may change at any time

_NEWS: Final = frozenset({RoleChanged, MembershipChanged, NodeFenced, SpaceChanged, StateSize, KnownKeys})
_ANSWERS: Final = frozenset(
    {StatusReport, ConfigurationChanged, LeadershipTransferred, ChangeRefused}
    | {SnapshotClosed, SnapshotData, SnapshotGone, SnapshotOpened, SnapshotPending}
)
_FROM_OTHERS: Final = (Announce, StorageRefused, SpaceNotice)


@dataclass(slots=True)
class AskNews:
    """worker to home, each second: asks for the node's state, but not for the keys that it knows already."""

    users_revision: int = 0  # as in the KnownKeys that it has


@dataclass(slots=True)
class Measured:
    """worker to home, each second: its measurements since its start, by series name."""

    series: dict[str, Any]


@dataclass(slots=True)
class Overheard:
    """home to workers: a message from another node's gateway."""

    node: str
    said: Announce | StorageRefused | SpaceNotice


@dataclass(slots=True)
class ProcessEnded:
    """Posted to the home gateway when a worker's process has ended."""

    name: str
    pid: int
    exit_code: int  # negative: the number of the signal that ended it


class GatewayLost(AssentError):
    """A worker has failed, and its clients with it. The node ends, so that it is restarted as a whole."""

    __slots__ = ()

    def __init__(self, name: str, how: str) -> None:
        super().__init__(f"{name} {how}, and so the node ends")


def register_worker_messages(codec: Codec) -> None:
    codec.register(FIRST_TAG, AskNews)
    codec.register(FIRST_TAG + 1, Overheard, encode=_overheard_fields, decode=_overheard_of_fields)
    codec.register(FIRST_TAG + 2, KnownKeys)
    codec.register(FIRST_TAG + 3, Measured)


def _overheard_fields(message: Overheard) -> tuple[Any, ...]:
    return message.node, _FROM_OTHERS.index(type(message.said)), *astuple(message.said)


def _overheard_of_fields(node: str, kind: int, *fields: Any) -> Overheard:
    return Overheard(node, _FROM_OTHERS[kind](*fields))


def worker_name(number: int) -> str:
    """Returns the actor name of the worker with this number. Numbers begin at 1."""
    return f"gateway-{number}"


class HomeGateway(NodeGateway):
    """The gateway in the node's own process, if there are workers. It has no clients."""

    def __init__(self, **about: Any) -> None:
        super().__init__(**about)
        self._news: dict[type, object] = {}  # by kind: the last message on the node's state
        # By worker: the seconds since it asked last. They are counted while this process runs, so that a
        # worker does not seem silent after the machine was suspended.
        self._silent_seconds: dict[str, int] = {}
        self._count_at = 0.0
        # By worker. All of them answer METRICS with these, so that no counter ever seems to fall.
        self._measured_by: dict[str, dict[str, Any]] = {}

    def on_deadline(self) -> None:
        super().on_deadline()
        now = self.now()
        if now < self._count_at:
            return
        self._count_at = now + 1.0
        for worker, seconds in self._silent_seconds.items():
            if seconds >= MOST_SILENT_SECONDS:
                raise GatewayLost(worker, f"has said nothing for {seconds} s")
            self._silent_seconds[worker] = seconds + 1

    def receive(self, batch: list[tuple[Address, object]]) -> None:
        own: list[tuple[Address, object]] = []
        for sender, message in batch:
            kind = type(message)
            if kind is Applied:
                self._forward_results(sender, message, own)  # type: ignore[arg-type]
            elif isinstance(message, Refused | Abandoned):
                self._forward_refusals(sender, message, own)
            elif kind in _ANSWERS and message.ticket >> TICKET_BITS > 0:  # type: ignore[attr-defined]
                self._forward_answer(message)
            elif isinstance(message, AskNews):
                self._tell_state(sender.actor, message)
            elif isinstance(message, Measured):
                self._measured_by[sender.actor] = message.series
            elif isinstance(message, ProcessEnded):
                code = message.exit_code
                how = f"signal {-code}" if code < 0 else f"code {code}"
                raise GatewayLost(message.name, f"(pid={message.pid}) ended with {how}")
            else:
                self._forward_news(sender, message)
                own.append((sender, message))
        if own:
            super().receive(own)

    def _forward_results(self, sender: Address, message: Applied, own: list[tuple[Address, object]]) -> None:
        shares: dict[int, list[tuple[int, int, int, bytes]]] = {}
        for part in message.slices:
            shares.setdefault(part[0] >> TICKET_BITS, []).append(part)
        for number, slices in shares.items():
            if number > 0:
                self.send_local(worker_name(number), Applied(slices))
            else:
                own.append((sender, Applied(slices)))

    def _forward_refusals(
        self, sender: Address, message: Refused | Abandoned, own: list[tuple[Address, object]]
    ) -> None:
        shares: dict[int, list[int]] = {}
        for ticket in message.tickets:
            shares.setdefault(ticket >> TICKET_BITS, []).append(ticket)
        for number, tickets in shares.items():
            share = replace(message, tickets=tickets)
            if number > 0:
                self.send_local(worker_name(number), share)
            else:
                own.append((sender, share))

    def _forward_answer(self, message: Any) -> None:
        if type(message) is StatusReport:
            message.fields.update(self._own_figures())  # only this process knows the figures of all
            if message.metrics is not None:
                message.metrics = total((message.metrics, self._measured()))
        self.send_local(worker_name(message.ticket >> TICKET_BITS), message)

    def _measured(self) -> dict[str, Any]:
        return total((super()._measured(), *self._measured_by.values()))

    def _tell_state(self, worker: str, asked: AskNews) -> None:
        self._silent_seconds[worker] = 0
        others = [Overheard(node, said) for node, said in self._peers.announced.items()]
        for news in (*self._news.values(), *others):
            if not isinstance(news, KnownKeys) or news.users_revision != asked.users_revision:
                self.send_local(worker, news)

    def _forward_news(self, sender: Address, message: object) -> None:
        if type(message) in _NEWS:
            self._news[type(message)] = message
        elif isinstance(message, _FROM_OTHERS):
            message = Overheard(sender.node, message)
        else:
            return
        for worker in self._silent_seconds:
            self.send_local(worker, message)


class WorkerGateway(GatewayActor):
    """The gateway in a worker process. It has clients, but no connection to other nodes."""

    def __init__(self, number: int, **about: Any) -> None:
        super().__init__(vitals=dict, **about)
        self._pending = PendingFrames(number << TICKET_BITS)
        self._known: dict[type, object] = {}  # by kind: the last message on the node's state
        self._ask_at = 0.0

    def on_deadline(self) -> None:
        super().on_deadline()
        now = self.now()
        if now >= self._ask_at:
            self._ask_at = now + ASK_SECONDS / 2  # deadlines are at most a second apart
            keys = self._known.get(KnownKeys)
            self.send_local(HOME, AskNews(keys.users_revision if isinstance(keys, KnownKeys) else 0))
            self.send_local(HOME, Measured(self._measured_here()))

    def _measured(self) -> dict[str, Any]:
        """Returns nothing: the home gateway adds the measurements of all processes."""
        return {}

    def may_stop(self) -> bool:
        """False while an answer may still be on its way here from the node's own process."""
        return not self._pending

    def receive(self, batch: list[tuple[Address, object]]) -> None:
        heard: list[tuple[Address, object]] = []
        for sender, message in batch:
            if isinstance(message, Overheard):
                heard.append((Address(message.node, self.name), message.said))
            elif type(message) not in _NEWS:
                heard.append((sender, message))
            elif self._known.get(type(message)) != message:
                self._known[type(message)] = message
                heard.append((sender, message))
        if heard:
            super().receive(heard)
