"""A client's connection pool and leader cache: the links to the nodes, and which of them gets a call.

Any node may name a leader, and a node that is cut off names an old one. Terms put these reports in order, so
the pool follows the report with the highest term. The nodes' answers also name the members, so one endpoint
is enough to discover the others.

- `leader_term` never falls. `believed_leader` is only a hint, which a refusal or a later probe corrects.
- A node gets no call before it has named its cluster. It does so in its answer to a probe, which is a request
  for its STATUS.
- A cluster is its id and its origin. Clusters that start from the same settings have the same id.
- A client connects to the leader only when a call needs it. Until then, a node that follows it answers reads.
- A node that cannot be connected to is reached through another one: see `relayed_links.py`.
- A connection that is given up for its silence may still answer: see `suspected.py`.

May know: endpoints, answers to STATUS, time as it is passed in, and a Wire; nothing of sockets, sessions or
what the calls say.
"""

import random
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final, Protocol

from kvstore import protocol
from kvstore.base.codes import CLIENTS
from kvstore.client.arguments import wrong
from kvstore.client.engine import timeouts
from kvstore.client.engine.routing.connection import Connection
from kvstore.client.engine.routing.leader_search import LeaderSearch
from kvstore.client.engine.routing.link import Link, LinkState
from kvstore.client.engine.routing.link_health import LinkVerdict
from kvstore.client.engine.routing.relayed_links import RelayedLinks
from kvstore.client.engine.routing.suspected import SuspectedConnections
from kvstore.client.errors import ClusterMismatch, KeyRefused
from kvstore.client.ops.call import FOR_ANY_NODE, Call
from kvstore.client.ops.upgrades import why_too_old
from kvstore.client.results import NodeStatus
from kvstore.errors import Unreachable
from kvstore.protocol.channels import NODE_SCHEME, request_head
from kvstore.protocol.clients import INTRODUCE, Program, encode_verb
from kvstore.protocol.endpoints import parse_endpoint, with_scheme
from kvstore.protocol.node_names import EXPECTED, is_name
from kvstore.system.this_system import IS_POSIX, require_posix
lazy from kvstore.client.engine.routing.key_file_endpoints import KeyFileEndpoints
lazy from kvstore.client.engine.wire.credentials import KeyRefusal

__all__ = ["MAX_LINKS", "Link", "LinkPool", "LinkState", "Wire"]

MAX_LINKS: Final = 32  # without relayed links
READ_ELSEWHERE_SECONDS: Final = 0.5  # if no leader is reached for longer, other nodes get the reads
_WITH_ORIGIN: Final = 4  # from this cluster version on, a status tells whether the cluster was restored


class Wire(Protocol):
    """Moves bytes. Each connection has a number of its own, which is never used twice."""

    def open(self, connection: int, endpoint: str) -> None: ...

    def close(self, connection: int) -> None: ...

    def prefetch_address(self, endpoint: str) -> None:
        """This endpoint may be opened later, when its host's name may be harder to look up."""
        ...

    def send(self, connection: int, frame: bytes) -> bool:
        """Returns False, and sends nothing, if the connection takes nothing now."""
        ...


def _check_transport(endpoint: str) -> None:
    if endpoint.startswith("ipc://"):
        require_posix(f"the endpoint {endpoint}", "Let the node listen at tcp://HOST:PORT, and name that")


def _lasting_origin(status: NodeStatus) -> int:
    """Returns 0 for a restored cluster, whose id is new, and whose origin changes at its revision bump."""
    return status.origin if status.cluster_version >= _WITH_ORIGIN and not status.replaced else 0


class LinkPool:
    """All links of a client. Owned by the core."""

    def __init__(self, endpoints: Sequence[str], wire: Wire, rng: random.Random) -> None:
        self.configured = tuple(dict.fromkeys(endpoints))
        if not self.configured or len(self.configured) > MAX_LINKS:
            raise ValueError(f"endpoints: expected 1 to {MAX_LINKS}, got {len(self.configured)}")
        for endpoint in self.configured:
            try:
                parse_endpoint(endpoint)
            except ValueError as error:
                raise ValueError(f"endpoints: {endpoint!r} {error}") from None
            _check_transport(endpoint)
        self.all = [Link(endpoint) for endpoint in self.configured]  # those of other endpoints come later
        self.by_connection: dict[int, Link] = {}
        self.believed_leader: Link | None = None  # may not be READY
        self.leader_term = 0  # highest term in which a leader was reported
        self.lost_term = 0  # that of the last leader that was lost; nodes that follow that one are of no use
        self._follower: Link | None = None  # gets all reads while it follows the leader
        self.reads_near = False  # linearizable reads go to near(), if there is one
        self.needs_leader = False  # a call needed the leader; the client stays connected to it from then on
        self.last_greeting = object()  # a new one whenever a node begins to serve: it may have other data
        self.cluster_id: str | None = None  # that of the first node that answered
        self.origin = 0  # tells that cluster from a twin, and from itself after a wipe. 0: not known
        self._awaits_origin = False  # the cluster was so new that it had none yet
        self._mismatch: tuple[str, str, str] | None = None  # endpoint, expected and found cluster
        self.local_error: str | None = None  # why this process itself cannot connect now
        self.why_unknown: Callable[[Sequence[str]], str | None] = lambda endpoints: None  # of their names
        self.key_file: KeyFileEndpoints | None = None  # if the client has its endpoints from there
        self.program: Program | None = None  # as which this client introduces itself
        self.counters: Counter[str] = Counter()
        self.margin = timeouts.TimeoutMargin()
        self.search = LeaderSearch(self)
        self.relayed = RelayedLinks(self)
        self.suspected = SuspectedConnections(self, wire)
        self._wire = wire
        self.rng = rng
        self._member_endpoints: dict[str, str] = {}  # client endpoints by node, as the nodes report them
        self._prefetched: set[str] = set()
        self._next_connection = 1
        self._next_request_id = 1
        self._near_due_at = 0.0  # when to ask the first endpoint again, if it does not serve

    def inherit(self, old: LinkPool) -> None:
        """Takes the settings of the links that these replace, and the members that they knew."""
        self.reads_near, self.program, self.key_file = old.reads_near, old.program, old.key_file
        self._member_endpoints = old._member_endpoints

    # -- who is there ----------------------------------------------------------------------------------

    def leader(self) -> Link | None:
        """The link to the leader, if it can be used."""
        link = self.believed_leader
        return link if link is not None and link.state is LinkState.READY else None

    def for_kind(self, kind: int) -> Link | None:
        """The link for calls of this kind."""
        if kind in FOR_ANY_NODE:
            return self.first_ready()
        return self.for_reads() if kind == protocol.READ else self.leader()

    def route(self, kind: int, now: float) -> Link | None:
        """Returns the link for calls of this kind, or None if they have to wait."""
        if kind == protocol.READ and self.prefers_near and (link := self.near(now)) is not None:
            return link
        link = self.for_kind(kind)
        if link is None and kind == protocol.READ:
            # Any node may reach a leader of which this client has not heard.
            is_overdue = self.search.seconds(now) > READ_ELSEWHERE_SECONDS
            return self.first_ready() if is_overdue else None
        return link

    def for_reads(self) -> Link | None:
        """The link for linearizable reads: to the leader, or to a node that follows it.

        Such a node asks the leader for the read index (dissertation 6.4). The leader itself needs one message
        less.
        """
        leader = self.leader()
        if leader is not None or self.leader_term == self.lost_term:
            return leader
        if self._follower is None or not self._follows_leader(self._follower):
            self._follower = next(filter(self._follows_leader, self.all), None)
        return self._follower

    @property
    def prefers_near(self) -> bool:
        """A relayed link to the leader passes through a node that can answer reads itself."""
        return self.reads_near or (self.believed_leader is not None and self.believed_leader.is_relayed)

    def near(self, now: float) -> Link | None:
        """The first of the client's own endpoints whose node follows the leader, and was not slow lately."""
        if self.leader_term != self.lost_term:
            for link in self.all[: len(self.configured)]:
                if now >= link.avoided_until and self._follows_leader(link):
                    return link
        return None

    def _follows_leader(self, link: Link) -> bool:
        is_ready = link.state is LinkState.READY and link.is_member and not link.is_relayed
        return is_ready and link.leader_term == self.leader_term

    def ready(self) -> Iterator[Link]:
        """Yields the links that can be used, in the order of the client's endpoints, but no relayed link."""
        return (
            link
            for link in self.all
            if link.state is LinkState.READY and link.is_member and not link.is_relayed
        )

    def first_ready(self) -> Link | None:
        """The link for calls that any node can answer."""
        return next(self.ready(), None)

    @property
    def cluster_name(self) -> str:
        """How a ClusterMismatch names this client's cluster beside another one of the same id."""
        return f"{self.cluster_id}-{self.origin}"

    @property
    def mismatch(self) -> ClusterMismatch | None:
        """The error for the last node found to be in another cluster. It is created anew each time, because a
        raised error holds its callers' frames."""
        return None if self._mismatch is None else ClusterMismatch(*self._mismatch)

    def is_replaced(self, now: float) -> bool:
        """Tells whether another cluster answers at most of the given endpoints at which this one has."""
        ours = [link for link in self.all[: len(self.configured)] if link.node is not None]
        return 2 * sum(now < link.banned_until and link.key_refusal is None for link in ours) > len(ours)

    @property
    def rejection(self) -> KeyRefused | ClusterMismatch | None:
        """The reason why running nodes reject this client, or None."""
        refusing = [link for link in self.all if link.key_refusal and self.is_representative(link)]
        if refusing:
            reason = next(link.key_refusal.reason for link in refusing if link.key_refusal is not None)
            return KeyRefused(tuple(link.endpoint for link in refusing), reason)
        witnesses = [link.endpoint for link in self.all if self.is_representative(link)]
        return self.mismatch if self._mismatch is not None and self._mismatch[0] in witnesses else None

    def unreachable(self, *endpoints: str) -> Unreachable:
        reason = self.local_error or self.why_unknown(endpoints)
        if reason is None and self.key_file is not None and self.cluster_id is None:
            reason = self.key_file.advice
        return Unreachable(endpoints, reason)

    def is_representative(self, link: Link) -> bool:
        """Tells whether the fate of this link says anything about the cluster."""
        return not link.is_relayed and (link.node is not None or not self.relayed.needs_relay)

    @property
    def is_rejected(self) -> bool:
        """Tells whether all nodes that can be reached have refused this client's key."""
        refused = [
            link.state is LinkState.CLOSED and link.key_refusal is not None and link.key_refusal.is_certain
            for link in self.all
            if not link.connection.refused and self.is_representative(link)
        ]
        return bool(refused) and all(refused)

    def find(self, endpoint: str) -> Link | None:
        """Returns the link of an endpoint, a new one if necessary, or None if there are too many."""
        for link in self.all:
            if link.endpoint == endpoint:
                return link
        if sum(not link.is_relayed for link in self.all) >= MAX_LINKS:
            self.counters["endpoints_ignored"] += 1
            return None
        link = Link(endpoint)
        self.all.append(link)
        return link

    def pin(self, endpoint: str) -> Link:
        """Returns the link for calls to this endpoint alone. Raises ValueError if it is invalid."""
        if not isinstance(endpoint, str):
            raise TypeError(wrong("endpoint", endpoint, "a str"))
        endpoint = with_scheme(endpoint)
        try:
            parse_endpoint(endpoint)
        except ValueError as error:
            raise ValueError(f"endpoint: {endpoint!r} {error}") from None
        _check_transport(endpoint)
        link = self.find(endpoint)
        if link is None:
            raise ValueError(f"endpoint: {endpoint!r} would be one more than {MAX_LINKS}")
        return link

    def pin_call(self, call: Call, endpoint: str) -> None:
        """Makes a call one for a single node. Raises ValueError if `endpoint` is invalid.

        One of the client's own endpoints means whichever node answers there. Any other that a member
        advertises means that member, and so does `node://` with its name.
        """
        if isinstance(endpoint, str) and endpoint.startswith(NODE_SCHEME):
            call.node = endpoint.removeprefix(NODE_SCHEME)
            if not is_name(call.node):
                raise ValueError(f"endpoint: {endpoint!r} names no node: expected {EXPECTED}")
            return
        link = call.pinned = self.pin(endpoint)
        if link.endpoint not in self.configured:
            call.node = self.relayed.name_at(link.endpoint)

    def _find_node(self, name: str | None, endpoint: str | None) -> Link | None:
        """Returns a link to a node that another node named. An endpoint that already leads to that node is
        better than the named one: there may be a proxy. If another node answers there, a relayed link
        helps."""
        ready = None if name is None else self.relayed.ready(name)
        if ready is not None and ready.is_member:
            return ready
        named = (link for link in self.all if link.node == name and name is not None and not link.is_relayed)
        link = next(named, None)
        if link is None and endpoint is not None and self.is_usable(endpoint):
            link = self.find(endpoint)
        if name is not None and (link is None or link.state is LinkState.READY):
            return self.relayed.link_to(name) or link
        return link

    def is_usable(self, endpoint: str) -> bool:
        try:
            place = parse_endpoint(endpoint)
            return not place.is_wildcard and (IS_POSIX or not place.path)
        except ValueError:
            self.counters["endpoints_ignored"] += 1
            return False

    # -- connections -----------------------------------------------------------------------------------

    def take_request_ids(self, count: int) -> int:
        first = self._next_request_id
        self._next_request_id = first + count
        return first

    def take_connection(self) -> int:
        """Returns a new number for a connection."""
        self._next_connection += 1
        return self._next_connection - 1

    def open(self, link: Link, now: float, relay_link: Link | None = None) -> None:
        assert link.state is LinkState.CLOSED, f"{link.endpoint} is {link.state.value}"
        if relay_link is not None and self.suspected.resume_channel(link, relay_link, now):
            self.probe(link, now)  # if the channel has lost a frame, this one ends it
            return
        number = self.take_connection()
        link.state, link.connection = LinkState.OPENING, Connection(number, now)
        self.by_connection[number] = link
        if relay_link is None:
            self.counters["connections_opened"] += 1
            self._wire.open(number, link.endpoint)
        else:
            link.connection.pass_through(relay_link, request_head(number, link.node or ""))
            link.health.heard_at = now
        self.probe(link, now)

    def on_connected(self, link: Link, now: float) -> None:
        link.connection.connected_at = link.health.heard_at = now
        link.key_refusal = None
        if not link.connection.open_probes and link.state is LinkState.OPENING:
            self.probe(link, now)  # the wire took none before: it did not know the host's address

    def on_key_refused(self, link: Link, refusal: KeyRefusal, now: float) -> None:
        """Leaves the node alone for a moment."""
        self.suspected.close_of(link)
        link.banned_until = now + timeouts.KEY_REFUSED_SECONDS * self.rng.uniform(0.75, 1.25)
        # A client that was connected to the cluster has its key. So its nodes may only have been busy.
        link.key_refusal = refusal._replace(is_certain=refusal.is_certain or self.cluster_id is None)

    def close(self, link: Link) -> None:
        """Closes the connection of a link that has no pending calls."""
        if link.state is LinkState.CLOSED:
            return
        assert not (link.pending or link.long_polls), f"calls are pending on {link.endpoint}"
        if link is self.leader():
            self.lost_term = self.leader_term
        if link.connection.number not in self.suspected.by_connection:
            if link.connection.relay_link is None:
                self._wire.close(link.connection.number)
            else:
                self.send(link, b"")
        del self.by_connection[link.connection.number]
        link.connection.end()
        link.state = LinkState.CLOSED
        link.reclaim_at = None

    def send(self, link: Link, frame: bytes) -> bool:
        return self._wire.send(link.connection.outlet, link.connection.head + frame)

    def probe(self, link: Link, now: float) -> None:
        """Asks for the node's STATUS. The answer comes to on_status()."""
        request_id = self.take_request_ids(1)
        frame = protocol.encode_request(protocol.STATUS, request_id, timeouts.PROBE_TIMEOUT_MILLISECONDS, [])
        if self.send(link, frame):
            link.connection.add_probe(request_id, now)
            link.probed_at = now

    def tell(self, link: Link, body: bytes) -> bool:
        """Sends a request of kind CLIENTS that gets no answer. Returns whether it has left."""
        return self.send(link, protocol.encode_request(CLIENTS, self.take_request_ids(1), 0, [body]))

    # -- what the nodes say ----------------------------------------------------------------------------

    def on_status(self, link: Link, status: NodeStatus, now: float) -> bool:
        """Takes a node's answer to a probe. Returns False for another cluster, whose link must be closed."""
        self.suspected.close_of(link)
        link.connection.too_old = why_too_old(status)
        link.is_member = status.member not in ("waiting", "removed") and status.fenced is None
        if not link.is_member:
            self.mark_out_of_service(link, status)
            if self.cluster_id in (None, status.cluster_id):
                self._add_members(status.peers)  # it may know who continues its cluster
            return True
        self.cluster_id, origin = self.cluster_id or status.cluster_id, _lasting_origin(status)
        if self.cluster_id != status.cluster_id:
            self._ban(link, self.cluster_id, status.cluster_id, now)
            return False
        if self.origin and not origin:  # the node has applied too little to show that it is no twin's
            self.mark_out_of_service(link, status)
            return True
        if self.origin not in (0, origin):
            self._ban(link, self.cluster_name, f"{status.cluster_id}-{origin}", now)
            return False
        self.origin = origin
        self._awaits_origin = (
            not (origin or status.replaced) and status.newest_cluster_version >= _WITH_ORIGIN
        )
        if link.state is not LinkState.READY:
            self._on_greeting(link, now)
        link.state = LinkState.READY
        link.node = status.node
        link.watch_endpoint = status.watch_endpoint
        self.relayed.learn(link, status, now)
        if not (link.connection.is_introduced or link.connection.too_old) and self.program is not None:
            link.connection.is_introduced = self.tell(link, encode_verb(INTRODUCE, self.program))
        link.leader_term = status.term if status.leader is not None else 0
        self._learn_members(status)
        self._learn_leader(link, status, now)
        return True

    def _ban(self, link: Link, own: str, found: str, now: float) -> None:
        self.counters["cluster_mismatch"] += 1
        self._mismatch = link.endpoint, own, found
        link.banned_until = now + timeouts.BAN_SECONDS

    def ask_for_origin(self, now: float, *, is_urgent: bool = False) -> None:
        """Probes a new cluster again. The pauses double, since a missing member delays its origin."""
        if not self._awaits_origin or (link := self.for_reads()) is None or not link.may_probe(now):
            return
        if is_urgent or now - link.probed_at > link.probed_at - (link.connection.connected_at or 0.0):
            self.probe(link, now)

    def _on_greeting(self, link: Link, now: float) -> None:
        self.last_greeting, connection = object(), link.connection
        if connection.connected_at is not None:
            connection.greeting_seconds = min(now - connection.connected_at, timeouts.MAX_DELAY_SECONDS)
            connection.keep_longer(link.health.lag_seconds(now), now)
            if self.relayed.needs_relay:
                self.search.hurry(now)  # it may carry the relayed link to the leader

    def _learn_leader(self, link: Link, status: NodeStatus, now: float) -> None:
        if status.term < self.leader_term:
            return
        if status.role == "leader":
            self.follow(self._other_way_to_leader(link, now) or link, status.term, now)
        elif status.leader is None:
            if link is self.believed_leader:
                self.forget_leader()
        elif status.term > self.leader_term or self.leader() in (None, link):
            named = self._find_node(status.leader, status.leader_client)
            if named is not None and named is not link:
                self.follow(named, status.term, now)

    def _other_way_to_leader(self, link: Link, now: float) -> Link | None:
        """Returns the link to the leader if it works, and reaches this link's node by another endpoint.

        A relayed link yields to the direct one, unless only the direct one is slow.
        """
        leader = self.leader()
        if leader is None or leader.node != link.node:
            return None
        if leader.is_relayed:
            return leader if link.health.is_slow(now) and not leader.health.is_slow(now) else None
        is_owing = leader.pending or leader.health.silent_seconds(now)
        return None if is_owing and now - leader.health.heard_at > timeouts.RECLAIM_SECONDS else leader

    def _learn_members(self, status: NodeStatus) -> None:
        if status.role == "leader" and status.term >= self.leader_term:
            self.set_members(status.peers)
        else:
            self._add_members(status.peers)
        self._prefetch_members()
        if self.key_file is not None:
            members = filter(self.is_usable, filter(None, (status.client_endpoint, *status.peers.values())))
            self.key_file.learn([each.endpoint for each in self.ready()], list(members))

    def set_members(self, endpoints: Mapping[str, str]) -> None:
        """Takes the members that the leader names, and forgets all others. An endpoint is empty if the leader
        does not know it yet."""
        if len(endpoints) <= 2 * MAX_LINKS:
            known = {
                node: endpoint or self._member_endpoints.get(node, "") for node, endpoint in endpoints.items()
            }
            self._member_endpoints = {node: endpoint for node, endpoint in known.items() if endpoint}

    def _add_members(self, endpoints: Mapping[str, str]) -> None:
        """Takes members that another node names, which may not know all."""
        if len(self._member_endpoints) + len(endpoints) <= 2 * MAX_LINKS:
            self._member_endpoints.update(endpoints)

    def _prefetch_members(self) -> None:
        """The client connects to other nodes only when it has lost one, perhaps together with the name
        server."""
        known = {*self.configured, *self._member_endpoints.values()}
        for endpoint in known - self._prefetched:
            self._wire.prefetch_address(endpoint)
        self._prefetched = known

    def mark_out_of_service(self, link: Link, status: NodeStatus | None = None) -> None:
        """Keeps a link for pinned calls only: its node answers, but serves nobody."""
        link.is_member = False
        if status is not None:
            link.state = LinkState.READY
            link.node = status.node
        if self.believed_leader is link:
            self.forget_leader()

    def on_hint(self, refusing: Link, name: str | None, endpoint: str | None, now: float) -> bool:
        """Takes a refusal that may name the leader. Returns True if there is now another node to ask."""
        if self.believed_leader is not refusing and self.leader() is not None:
            return True  # the refused calls were sent before another leader was found
        if self.believed_leader is refusing:
            self.forget_leader()
        self.relayed.leader = name or self.relayed.leader
        named = self._find_node(name, endpoint)
        if named is None or named is refusing:
            return False
        self.follow(named, self.leader_term, now)
        return True

    def follow(self, link: Link, term: int, now: float) -> None:
        """Treats the node of this link as the leader."""
        self.leader_term = term
        self.believed_leader = link
        if self.needs_leader and link.state is LinkState.CLOSED and now >= link.banned_until:
            self.open(link, now)

    def forget_leader(self) -> None:
        """Forgets the presumed leader, which turned out not to lead."""
        self.believed_leader = None
        self.lost_term = self.leader_term

    def connect_to_leader(self, now: float) -> None:
        """Connects to the leader, as soon as it is known, and to each later one."""
        self.needs_leader = True
        if self.believed_leader is not None:
            self.follow(self.believed_leader, self.leader_term, now)

    # -- which links are worth having ------------------------------------------------------------------

    def open_next(self, now: float) -> None:
        """Opens the closed link that was not tried for the longest time."""
        closed = [link for link in self.all if link.state is LinkState.CLOSED and now >= link.banned_until]
        if closed:
            self.open(min(closed, key=lambda link: link.probed_at), now)

    def learn_endpoints(self, now: float) -> None:
        """Adds links to the members that this client was not given, because its own nodes do not serve it."""
        stored = () if self.key_file is None else self.key_file.read_again(now)
        for endpoint in (*self._member_endpoints.values(), *stored):
            if self.is_usable(endpoint):
                self.find(endpoint)

    def open_all(self, now: float) -> None:
        if self.search.seconds(now) > timeouts.LEARN_AFTER_SECONDS:
            self.learn_endpoints(now)
        for link in self.all:
            if link.state is LinkState.CLOSED and now >= link.banned_until:
                self.open(link, now)

    def probe_others(self, now: float, wait_seconds: float) -> None:
        """Probes all connected nodes, except those that were probed within the last `wait_seconds`.

        Connects to one more, unless two can be asked: a third one would know no more.
        """
        if sum(1 for _ in self.ready()) < 2:
            self.open_next(now)
        self.probe_all(now, wait_seconds)

    def probe_all(self, now: float, wait_seconds: float) -> None:
        for link in self.all:
            if now - link.probed_at >= wait_seconds and link.may_probe(now):
                self.probe(link, now)

    def refresh(self, now: float) -> None:
        """Probes the leader now and then, to learn of members that came or went."""
        link = self.for_reads()
        if link is not None and now - link.probed_at > timeouts.REFRESH_SECONDS and link.may_probe(now):
            self.probe(link, now)
        self.ask_for_origin(now)
        self.relayed.try_direct(now)
        first = self.all[0]
        if self.prefers_near and now >= self._near_due_at and not self._follows_leader(first):
            self._near_due_at = now + timeouts.ASK_NEAR_SECONDS  # it may be back, or know the new leader
            if first.state is LinkState.CLOSED and now >= first.banned_until:
                self.open(first, now)
            elif first.may_probe(now):
                self.probe(first, now)

    def close_duplicates(self) -> None:
        """Closes second links to the same node, which a search opens when nodes name each other's endpoints
        differently from the client. A relayed link is such a link once the direct way is open."""
        seen: set[str | None] = set()
        relayed = [link for link in self.all if link.is_relayed and link is not self.believed_leader]
        for link in (*sorted(self.ready(), key=lambda link: link is not self.believed_leader), *relayed):
            if link.node in seen and not (
                link.pending or link.long_polls or link.waiting or link.connection.channels
            ):
                self.close(link)
            seen.add(link.node)

    def judge(self, link: Link, now: float) -> LinkVerdict:
        """Decides what to do with a link that owes answers, and changes nothing."""
        if link.state is not LinkState.READY:
            return link.health.judge_greeting(now)
        if link.reclaim_at is not None and now >= link.reclaim_at:
            return LinkVerdict.RECLAIM
        others = (other.health for other in self.ready() if other is not link)
        others_answer = any(now - other.heard_at < timeouts.SILENT_SECONDS for other in others)
        return link.health.judge_answers(now, self.margin, others_answer=others_answer)
