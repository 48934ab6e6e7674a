"""Tunnels to nodes that this client cannot connect to: channels through a node that it does reach.

Behind a load balancer, NAT or a forwarded port, the address that the leader advertises may be out of reach.
So the client falls back on a relay, and multiplexes a connection to the leader inside the one that it has.

- A *relayed link* is a link like any other, whose connection is a channel inside that of its *relay link*. So
  it is probed, judged and lost as the others are, and no retry needs a rule of its own.
- The direct way comes first, and is tried again while a relayed link is in use. It counts only if the right
  node of the right cluster answers there: an advertised address may mean something else on the client's
  machine.
- An endpoint may be a load balancer. While no leader is found, a new connection may reach a better node.

May know: links, calls, and time as it is passed in.
"""

from collections.abc import Container, Iterator, Mapping
from typing import Final

from kvstore.client.engine import timeouts
from kvstore.client.engine.routing.link import Link, LinkState
from kvstore.protocol.channels import node_endpoint
lazy from kvstore.client.engine.routing.pool import LinkPool
lazy from kvstore.client.ops.call import Call
lazy from kvstore.client.results import NodeStatus

MAX_NODES: Final = 64
MAX_HANG_UPS: Final = 5


class RelayedLinks:
    """Chooses between the direct way to a node and a relayed one. Owned by the pool."""

    def __init__(self, links: LinkPool) -> None:
        self._links = links
        self.advertised: dict[str, str] = {}  # client endpoints by node, as the members report them
        self.leader: str | None = None  # the name of the last leader that a node reported
        # This client has needed a relayed link. So endpoints at which no member ever answered prove nothing.
        self.needs_relay = False
        self._by_node: dict[str, Link] = {}
        self._rotation = 0  # among the relay links

    def learn(self, link: Link, status: NodeStatus, now: float) -> None:
        """Takes a member's answer to a probe."""
        self.note_members(status.members, {**status.peers, status.node: status.client_endpoint})
        if status.leader is not None and status.term >= self._links.leader_term:
            self.leader = status.leader
        self.needs_relay |= link.is_relayed
        link.watch_id, link.stalls, link.hang_ups = status.watch_id, 0, 0
        link.is_advertised = (
            link.endpoint == status.client_endpoint and link.endpoint not in status.peers.values()
        )

    def note_members(self, members: Container[str], endpoints: Mapping[str, str]) -> None:
        """Takes the client endpoints of some members. One that is not known is empty."""
        known = {node: endpoint for node, endpoint in self.advertised.items() if node in members}
        known.update((node, endpoint) for node, endpoint in endpoints.items() if endpoint)
        if len(known) <= MAX_NODES:
            self.advertised = known

    def name_at(self, endpoint: str) -> str:
        """Returns the only member that advertises this endpoint, or nothing."""
        names = [node for node, advertised in self.advertised.items() if advertised == endpoint]
        return names[0] if len(names) == 1 else ""

    # -- the two ways ----------------------------------------------------------------------------------

    def direct(self, node: str) -> Link | None:
        """The link to the endpoint that this node advertises. Another node may answer there."""
        endpoint = self.advertised.get(node)
        return self._links.find(endpoint) if endpoint and self._links.is_usable(endpoint) else None

    def ready(self, node: str) -> Link | None:
        """A link at which this node answers, a direct one if there is one."""
        found = [link for link in self._links.all if link.node == node and link.state is LinkState.READY]
        return min(found, key=lambda link: (not link.is_member, link.is_relayed), default=None)

    def link_to(self, node: str) -> Link | None:
        """The relayed link to a node, which may be closed. None if no node that answers could carry it."""
        if node not in self._by_node:
            if len(self._by_node) >= MAX_NODES:
                self._forget_unused()
            if not self._relay_links(node) or len(self._by_node) >= MAX_NODES:
                return None
            link = self._by_node[node] = Link(node_endpoint(node))
            link.node, link.is_relayed = node, True
            link.banned_until = float("inf")  # only this class opens it
            self._links.all.append(link)
        return self._by_node[node]

    def _forget_unused(self) -> None:
        for node, link in list(self._by_node.items()):
            if link.state is LinkState.CLOSED and link is not self._links.believed_leader:
                self._links.all.remove(self._by_node.pop(node))

    def _relay_links(self, node: str) -> list[Link]:
        return [link for link in self._links.ready() if link.watch_id and link.node != node]

    def _open(self, node: str, now: float) -> bool:
        """Opens the relayed link to a node, through each relay link in turn. Returns whether it is open."""
        link, relay_links = self.link_to(node), self._relay_links(node)
        if link is not None and link.state is LinkState.CLOSED and relay_links:
            self._rotation += 1
            self._links.counters["detours_opened"] += 1
            self._links.open(link, now, relay_links[self._rotation % len(relay_links)])
        return link is not None and link.state is not LinkState.CLOSED

    def _is_worth_waiting(self, direct: Link | None, now: float) -> bool:
        """Tells whether a direct attempt is young enough. In a crowd, a relayed link would only add to the
        work."""
        if direct is None or direct.state is not LinkState.OPENING or direct.connection.refused:
            return False
        if direct.connection.connected_at is not None:
            return (
                now - direct.connection.connected_at < timeouts.SILENT_SECONDS + self._links.margin.for_all()
            )
        if self.needs_relay and direct.node is None:
            return False
        slowest = max((link.connection.delay_seconds(now) for link in self._links.ready()), default=0.0)
        extra_seconds = timeouts.CROWD_FACTOR * slowest + self._links.margin.for_all()
        return now - direct.connection.opened_at < timeouts.DIRECT_SECONDS + extra_seconds

    def try_direct(self, now: float) -> None:
        """Tries the direct way now and then, to each node that is reached by a relayed link."""
        for node, link in self._by_node.items():
            if link.state is LinkState.READY and link.connection.take_retry(now):
                direct = self.direct(node)
                if direct is not None and direct.state is LinkState.READY and direct.may_probe(now):
                    self._links.probe(direct, now)  # it was too slow
                self._dial(direct, now)

    def _dial(self, link: Link | None, now: float) -> None:
        """Connects, in place of an attempt that has failed or is old: the kernel waits ever longer."""
        if link is None:
            return
        is_old = link.connection.refused or now - link.connection.opened_at >= timeouts.DIRECT_AGAIN_SECONDS
        if link.is_connecting and is_old:
            self._links.close(link)
        if link.state is LinkState.CLOSED and now >= link.banned_until:
            self._links.open(link, now)

    # -- the leader ------------------------------------------------------------------------------------

    def seek_leader(self, now: float) -> float:
        """A step of the search: opens a relayed link to the leader if the direct way does not work.

        Returns in how many seconds the next step should come at the latest.
        """
        if self.leader is None or not self._relay_links(self.leader):
            return float("inf")
        in_use = self._links.leader()
        if in_use is not None and in_use is self.ready(self.leader):
            return float("inf")
        believed = self._links.believed_leader
        is_direct = believed is not None and not believed.is_relayed
        if not self._is_worth_waiting(believed if is_direct else self.direct(self.leader), now):
            link = self.link_to(self.leader)
            if link is not None and now - link.connection.opened_at >= timeouts.RELAY_AGAIN_SECONDS:
                self._open(self.leader, now)
        return timeouts.DIRECT_SECONDS if is_direct else timeouts.MAX_SEARCH_SECONDS

    def may_redial(self, link: Link) -> bool:
        """Tells whether a new connection may reach another node, and the end of this one loses no answer."""
        carried = (each for each in self._by_node.values() if each.connection.relay_link is link)
        is_used = link.pending or any(each.pending for each in carried)
        own = self._links.configured
        # Among several endpoints, one that never answered is probably that of a node, and others are tried.
        # But in a key file, a balancer is followed by the members' endpoints, which may all be out of reach.
        is_only_hope = link.endpoint == own[0] and (len(own) == 1 or self._is_nobody_reached())
        may_be_balancer = (
            link.endpoint in own and not link.is_advertised and (is_only_hope or link.node is not None)
        )
        return may_be_balancer and not (link.connection.refused or is_used)

    def has_carried_answers(self, link: Link, now: float) -> bool:
        """Tells whether another node has lately served a call, such as a renewal, through this link."""
        carried = (each for each in self._by_node.values() if each.connection.relay_link is link)
        return any(now - each.health.served_at < timeouts.BUSY_SECONDS for each in carried)

    def _is_nobody_reached(self) -> bool:
        """Tells whether all of the client's endpoints were tried, and no node has ever accepted it."""
        own = self._links.all[: len(self._links.configured)]
        is_tried = all(link.state is not LinkState.CLOSED or link.connection.refused for link in own)
        return (
            self._links.cluster_id is None
            and is_tried
            and all(link.connection.connected_at is None for link in own)
        )

    def to_redial(self, now: float) -> Iterator[tuple[Link, bool]]:
        """Yields the links that may be to a load balancer, and have been of no use to this search. With each
        comes whether its connection may only be slow, which counts once in a search."""
        links = self._links
        is_long = links.search.seconds(now) >= timeouts.SILENT_SECONDS + links.margin.for_all()
        for link in links.all[: len(links.configured)]:
            if link.state is LinkState.READY:
                is_silent = len(link.connection.open_probes) > 2  # for about a second
                is_old = now - link.connection.opened_at >= timeouts.SILENT_SECONDS
                overtime_seconds = now - link.connection.kept_until  # since its extra time has ended
                if (is_long or is_silent) and is_old and overtime_seconds >= 0 and self.may_redial(link):
                    yield link, is_silent and overtime_seconds > links.search.seconds(now)
            elif is_long and self.gives_up_opening(link, now):
                yield link, True
        for link in links.all:
            if self.is_stuck(link, now):
                yield link, True

    def is_stuck(self, link: Link, now: float) -> bool:
        """Even an advertised endpoint may be a forwarder, which has swallowed this handshake."""
        is_old = now - link.connection.opened_at >= timeouts.BUSY_SECONDS
        return link.is_connecting and is_old and not link.connection.refused

    def gives_up_opening(self, link: Link, now: float) -> bool:
        """Decides that a load balancer may have chosen a node that hangs.

        A handshake may just be slow, so each further attempt has twice the time.
        """
        seconds = timeouts.SILENT_SECONDS * (2 << link.stalls) + self._links.margin.for_all()
        is_late = link.is_connecting and now - link.connection.opened_at >= seconds
        is_given_up = is_late and self.may_redial(link)
        link.stalls = min(link.stalls + is_given_up, 2)
        return is_given_up

    def tries_again(self, link: Link) -> bool:
        """Decides that a load balancer, which has hung up, may have chosen a node that is down.

        It matters for calls that wait for this link alone: they would fail, though they were never sent.
        """
        is_early = link.state is LinkState.OPENING and bool(link.waiting) and self.may_redial(link)
        link.hang_ups = link.hang_ups + 1 if is_early and link.hang_ups < MAX_HANG_UPS else 0
        return link.hang_ups > 0

    # -- calls for one node ----------------------------------------------------------------------------

    def route_for(self, call: Call, now: float) -> Link | Exception | None:
        """Returns the link for a call that names its node, or why there is none. None: it has to wait.

        If the caller gave an endpoint, `call.pinned` is its link, which gets the call when all else fails.
        """
        links, node = self._links, call.node
        if (link := self.ready(node)) is not None:
            return link
        is_alone = links.first_ready() is None
        if call.pinned is not None and not self._relay_links(node) and not (is_alone and self.needs_relay):
            return call.pinned
        direct = call.pinned or self.direct(node)
        if direct is not None and not call.tried_direct:
            call.tried_direct = True
            self._dial(direct, now)
        if is_alone or self._is_worth_waiting(direct, now):
            return None
        relayed = self._by_node.get(node)
        if relayed is not None and relayed.state is LinkState.OPENING:
            return None
        if call.relays_tried < len(self._relay_links(node)) and self._open(node, now):
            call.relays_tried += 1
            return None
        return call.pinned or self._why_not(node, direct, now)

    def _why_not(self, node: str, direct: Link | None, now: float) -> Exception | None:
        """No relayed link leads to a node. Returns None while the direct way may still open."""
        if direct is None:
            return self._links.unreachable(node_endpoint(node))
        is_hopeless = self.needs_relay and now - direct.connection.opened_at > timeouts.SILENT_SECONDS
        if direct.state is LinkState.OPENING and not direct.connection.refused and not is_hopeless:
            return None
        mismatch = self._links.mismatch
        if mismatch is not None and mismatch.endpoint == direct.endpoint and now < direct.banned_until:
            return mismatch
        return self._links.unreachable(direct.endpoint)
