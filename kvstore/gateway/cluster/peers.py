"""Which nodes this node is connected to, and what gateways tell each other about their nodes.

Knows configurations, endpoints and the actor that connects; knows nothing of requests. Members stay connected
while they are members. A node that is no member, and announces itself, is answered for a while. It may be:
- a member whose membership this node does not know yet (dissertation 4.1),
- a member of the cluster that this node waits to be added to,
- a removed member that has to learn of its removal.
"""

import logging
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from actors import Actor, Address, EndpointUnusable
from kvstore.protocol.admin import join_address, split_address
from kvstore.protocol.endpoints import parse_endpoint
from kvstore.protocol.member_notes import retired_among
from raft import Configuration
from raft.core.membership import PENDING, CorruptConfiguration
from raft.core.messages import Removed

log = logging.getLogger("assent.peers")

ANNOUNCE_SECONDS: Final = 1.0
# After a change of the members, announcements are sent more often, until all members have announced
# themselves or this time is over: a node that waits to be added does nothing before it gets one.
FREQUENT_ANNOUNCE_SECONDS: Final = 0.1
FREQUENT_FOR_SECONDS: Final = 5.0
MAX_GUESTS: Final = 16
GUEST_EXPIRY_SECONDS: Final = 10.0  # after the last announcement of a guest
REFUSED_SECONDS: Final = 3.0  # each announcement is refused again
SILENT_SECONDS: Final = 3.0  # without an announcement


@dataclass(slots=True)
class Announce:
    """gateway to the other nodes' gateways, each second: this node's endpoints and its cluster."""

    client_endpoint: str
    watch_endpoint: str
    peer_endpoint: str
    cluster_id: int


@dataclass(slots=True)
class StorageRefused:
    """gateway to the gateway of a node that has a member's name and another data directory: it is ignored."""

    known_storage_id: str


@dataclass(slots=True)
class MemberNews:
    """gateway to another member's gateway, when they connect and after a change: a committed configuration.

    A receiver that has a newer configuration answers with it. So index 0 asks for the receiver's.

    A node that was away has an old configuration, which may give the present leader another address or data
    directory. The node would then ignore the leader, or never reach it.
    """

    index: int
    configuration: bytes


class Peers:
    """This node's connections to members and guests, and when each was heard last. Owned by the gateway."""

    def __init__(self, host: Actor, announce: Announce, is_removed: Callable[[str], bool]) -> None:
        self.own = announce
        self._is_removed = is_removed  # whether a node's removal from the cluster is committed
        self.announced: dict[str, Announce] = {}  # the last announcement of each member and guest
        self.refused_by: dict[str, str] = {}  # the nodes that ignore this node, and why
        self._refused_at: dict[str, float] = {}  # when each of them said so last
        self._host = host
        self._members: frozenset[str] = frozenset()  # without this node
        self._heard_at: dict[str, float] = {}  # when each member was heard last, or became a member
        self._retired: frozenset[str] = frozenset()
        self._is_mute = False
        self.shunned: frozenset[str] = frozenset()
        self._index = 0  # of the configuration in force
        self.founding: str | None = None  # its id; None: the log has no founding yet
        # The newest configuration that another member has sent, and its index. Only its addresses count.
        self._news = 0, Configuration()
        self._addresses: Mapping[str, str] = {}  # of the configuration in force
        self._found: dict[str, str] = {}  # where members have answered a call. That counts above any address
        self._frequent_until = 0.0
        self._guests: dict[str, float] = {}  # connected nodes that are no members; when each was heard last
        self._unconnected: dict[str, str] = {}  # the addresses of members whose connection could not be made

    def follow(self, configuration: Configuration, index: int, now: float) -> None:
        """Connects to the members of a new configuration."""
        self._index = index
        self.founding = configuration.founding if index and configuration.founding != PENDING else None
        if not self._is_own(self._news[1]):
            self._news = 0, Configuration()
        self._frequent_until = now + FREQUENT_FOR_SECONDS
        self.refused_by.clear()  # the change may have let this node in; otherwise it is refused again
        self._retired = retired_among(configuration.addresses)
        members = configuration.members - {self._host.node} - self._retired
        before, self._addresses = self._addresses, configuration.addresses
        unchanged = {node for node in members if _place(before, node) == _place(self._addresses, node)}
        self._found = {node: endpoint for node, endpoint in self._found.items() if node in unchanged}
        for node in self._members - members:
            self._guests[node] = now  # it may still have to learn of its removal
        self._members = members
        self._heard_at = {node: self._heard_at.get(node, now) for node in members}
        for node in members:
            self._guests.pop(node, None)
        self._connect_members(configuration.addresses)
        self._forget(self.announced.keys() - members - self._guests.keys())
        self._mute_retired()

    def fall_silent(self) -> None:
        """Sends nothing to any node from now on. They would take it for the words of another node."""
        self._is_mute = True
        self._mute_retired()

    def shun(self, nodes: Iterable[str]) -> None:
        """Sends nothing to these nodes, so they get no vote, acknowledgement or entry."""
        self.shunned = frozenset(nodes)
        self._mute_retired()

    def _mute_retired(self) -> None:
        """One that announces itself is answered: it may have returned, and lead, while this node was away."""
        unspoken = self.audience() if self._is_mute else ()
        self._host.mute((self._retired - self._guests.keys()).union(unspoken, self.shunned))

    def visit(self, members: Mapping[str, str], now: float) -> None:
        """Connects to members of the cluster that this node waits to be added to, to announce itself.

        They can then report which node waits, and where. They are guests here, for as long as they answer.
        """
        for node, endpoint in members.items():
            if node not in {*self._members, self._host.node} and self._connect(node, endpoint):
                self._guests[node] = now

    def hear_news(self, node: str, news: MemberNews) -> None:
        """Connects to the present addresses of members, if another member knows them better.

        A node that waits to be added knows no members. It has no data that wrong addresses could harm.
        """
        if (not self._members or node in self._members) and news.index > max(self._index, self._news[0]):
            with suppress(CorruptConfiguration):
                if self._is_own(told := Configuration.decode(news.configuration)):
                    self._news = news.index, told
                    self._connect_members({})

    def _is_own(self, configuration: Configuration) -> bool:
        return self.founding in (None, configuration.founding)

    def find(self, endpoints: Mapping[str, str]) -> None:
        """Connects to members where they have answered a call, which needs no leader."""
        moved = {
            node: at
            for node, at in endpoints.items()
            if node in self._members and self._found.get(node) != at
        }
        if moved:
            self._found |= moved
            self._connect_members(self._addresses)

    def _connect_members(self, addresses: Mapping[str, str]) -> None:
        index, news = self._news
        if index > self._index:
            addresses = {**addresses, **news.addresses}
        for node in sorted(self._members & addresses.keys()):
            self._unconnected.pop(node, None)
            endpoint, storage_id = split_address(addresses[node])
            endpoint = self._found.get(node, endpoint)
            if not self._connect(node, endpoint, storage_id):
                self._unconnected[node] = join_address(endpoint, storage_id)

    def _connect_again(self) -> None:
        """The node may have descriptors again. A failure was logged the first time."""
        for node, address in list(self._unconnected.items()):
            with suppress(EndpointUnusable):
                if node in self._members:
                    self._host.connect_peer(node, *split_address(address))
                del self._unconnected[node]

    def _connect(self, node: str, endpoint: str, storage_id: int = 0) -> bool:
        try:
            self._host.connect_peer(node, endpoint, storage_id)
        except EndpointUnusable as error:
            log.error("event=member_unreachable node=%s reason=%s", node, error)
            return False
        return True

    def hear(self, node: str, announce: Announce, now: float) -> bool:
        """Notes an announcement. Returns False if an endpoint is malformed: clients would be sent there."""
        try:
            for endpoint in (announce.client_endpoint, announce.watch_endpoint, announce.peer_endpoint):
                parse_endpoint(endpoint)
        except ValueError:
            return False
        if node not in self._members:
            if node not in self._guests and len(self._guests) >= MAX_GUESTS:
                return True
            if not self._connect(node, announce.peer_endpoint):
                return True
            self._guests[node] = now
            self._mute_retired()
            if self._is_removed(node):
                # A removed voter campaigns, and is told by the nodes it asks. A removed learner never asks:
                # without this message it would serve old data forever.
                self._host.send(Address(node, "replication"), Removed(0))
        else:
            self._heard_at[node] = now
        self.announced[node] = announce
        return True

    def sweep(self, now: float) -> None:
        """Connects missing members, disconnects silent guests, and forgets refusals that are not repeated."""
        self._connect_again()
        for node in [node for node in self.refused_by if now - self._refused_at[node] > REFUSED_SECONDS]:
            del self.refused_by[node]
        silent = [node for node, heard_at in self._guests.items() if now - heard_at > GUEST_EXPIRY_SECONDS]
        for node in silent:
            del self._guests[node]
            self._host.disconnect_peer(node)
        self._forget(silent)
        self._mute_retired()

    def _forget(self, nodes: Iterable[str]) -> None:
        for node in nodes:
            self.announced.pop(node, None)
            self.refused_by.pop(node, None)

    def reachable(self, now: float) -> dict[str, int]:
        """Returns 1 for each member that has announced itself lately, and 0 for the others."""
        silent = self.silent(now)
        return {node: int(node not in silent) for node in sorted(self._members)}

    def silent(self, now: float) -> dict[str, float]:
        """The members that have not announced themselves lately, and for how many seconds."""
        silences = {node: now - heard_at for node, heard_at in self._heard_at.items()}
        return {node: seconds for node, seconds in silences.items() if seconds > SILENT_SECONDS}

    def audience(self) -> list[str]:
        """The nodes that get this node's announcements."""
        return sorted(self._members | self._guests.keys())

    def pause_seconds(self, now: float) -> float:
        """The time until the next announcement."""
        is_frequent = now < self._frequent_until and not self._members <= self.announced.keys()
        return FREQUENT_ANNOUNCE_SECONDS if is_frequent else ANNOUNCE_SECONDS

    def client_endpoint(self, node: str | None) -> str | None:
        if node == self._host.node:
            return self.own.client_endpoint
        announce = self.announced.get(node) if node is not None else None
        return announce.client_endpoint if announce is not None else None

    def member_endpoints(self) -> dict[str, str]:
        """The known client endpoints of the other members."""
        return {
            node: announce.client_endpoint
            for node, announce in self.announced.items()
            if node in self._members
        }

    def waiting(self) -> dict[str, str]:
        """The peer endpoints of nodes that wait to be added to this node's cluster."""
        guests = (self._guests.keys() & self.announced.keys()) - self._retired
        return {node: self.announced[node].peer_endpoint for node in guests if not self._is_removed(node)}

    def status(self) -> dict[str, object]:
        return {
            "client_endpoint": self.own.client_endpoint,
            "watch_endpoint": self.own.watch_endpoint,
            "peer_endpoint": self.own.peer_endpoint,
            "peers": self.member_endpoints(),
            "refused_by": self.refused_by,
        }

    def note_refusal(self, node: str, known_storage_id: str, now: float) -> None:
        """A member ignores this node, because it knows another data directory for this name."""
        if node not in self.audience():
            return
        self._refused_at[node] = now
        if node in self.refused_by:
            return
        name = self._host.node
        reason = f"it knows {name} with another data directory, {known_storage_id[:16]}"
        self.refused_by[node] = reason
        if not self._members:
            return  # it waits to be added, and its replication has logged what to do
        log.error(
            "event=refused_by node=%s reason=%r remedy=%r",
            node,
            reason,
            f"check that the volume of {name} is mounted, and start it on the directory that it had last. If "
            f"that is lost: `assent member replace {name}`",
        )


def _place(addresses: Mapping[str, str], node: str) -> tuple[str, int]:
    return split_address(addresses.get(node, ""))
