"""The gateway of a node: beside serving clients, it speaks for its node to the other nodes.

It announces the node's endpoints, disk space and memory, passes on news of the members, compares versions and
clocks, raises alarms, and hands leadership over before the node stops. Knows the members and the clock, and
nothing of requests.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Any

from actors import Address
from kvstore.gateway.alarm_list import DAY_SECONDS, Alarms, View, causes
from kvstore.gateway.clocks import ClockReading, Clocks
from kvstore.gateway.cluster_version import ClusterVersion, KnownVersion, VersionApplied, drop_older_log
from kvstore.gateway.founder_checks import Founders, founders_at
from kvstore.gateway.gateway_actor import GatewayActor
from kvstore.gateway.memory_alarm import MemoryJudge, MemoryNotice
from kvstore.gateway.peers import Announce, MemberNews, StorageRefused
from kvstore.gateway.pending_requests import HANDOVER_TICKET
from kvstore.gateway.session_names import SessionNames
from kvstore.protocol.history import version_bodies
from kvstore.protocol.member_notes import is_auto, note_of
from kvstore.protocol_codes import CLUSTER_VERSION
from kvstore.seeds.hello import Hello, Introduction, State, in_order
from kvstore.seeds.member import Facts, Held, Member, Seeding
from kvstore.seeds.neighbours import MOST_WAYS
from raft.actor_messages import (
    ChangeRefused,
    LeadershipTransferred,
    MembershipChanged,
    Propose,
    Refused,
    RoleChanged,
    SpaceChanged,
    StatesDiffer,
    StateSize,
    TransferLeadership,
)

NOTES_VERSION = 4  # the cluster version from which all members know the notes in their addresses
FRESH_SECONDS = 0.2  # older alarms are recomputed, so that a client that was just refused sees the reason


class NodeGateway(GatewayActor):
    """One per node."""

    def __init__(
        self,
        *,
        is_open: bool = False,
        spare_after_seconds: float = 0.0,
        unix_time: Callable[[], float] = lambda: 0.0,
        clocks: Clocks | None = None,
        hosts: Mapping[str, str] = MappingProxyType({}),
        seeding: Seeding | None = None,
        **others: Any,
    ) -> None:
        """With `is_open`, other machines reach the node without a key. `unix_time` is for alarms. Without
        `clocks`, it never raises the cluster version.

        A node that waits to be added announces itself to the `hosts`: members with their peer endpoints.
        """
        super().__init__(**others)
        self._hosts = hosts
        self._seeding = seeding
        self._own_ways = deque[str](maxlen=MOST_WAYS)  # the addresses at which this node has reached itself
        self._memory_judge = MemoryJudge()
        self._memory_notice = MemoryNotice(is_low=False, is_full=False)  # the last one
        self._committed = MemberNews(0, b"")  # the last configuration that was known to be committed
        self._handlers[Held] = self._on_held
        self._is_open = is_open
        self._spare_after_seconds = spare_after_seconds
        self._unix_time = unix_time
        self._alarms = Alarms(unix_time)
        self._looked_at = 0.0  # for alarms
        self._differing: list[str] = []  # members whose state differs from this node's
        self._member_news: MemberNews | None = None  # for the other members; None: none is committed
        self._is_handing_over: bool | None = None  # None: the node was not told to stop
        self._handlers[StatesDiffer] = self._on_states_differ
        self._version = ClusterVersion(self._tell)
        self._clocks = clocks
        self._session_names = None if clocks is None else SessionNames()
        self._handlers[VersionApplied] = self._on_version_applied

    def on_start(self) -> None:
        self._peers.visit(self._hosts, self.now())
        own = self._peers.own
        hello = Hello(self.node, own.peer_endpoint, State.WELL, own.cluster_id, self._storage_id)
        self._member = Member(self, hello, self._seeding)
        super().on_start()
        self._handlers[StateSize] = self._on_state_size
        self.membership.mends = self._member.mends

    # -- announcements and alarms ----------------------------------------------------------------------

    def _tend(self, now: float) -> None:
        super()._tend(now)
        for peer in self._peers.audience():
            self.send(Address(peer, self.name), self._peers.own)
        self._announce_space()
        self._judge_memory(repeats=True)
        self._call_seeds(now)
        self._look_for_alarms(now)
        if self._is_leader:
            self.membership.note_storages(self._known_storage)
        self._version.tend(frozenset(self._peers.audience()), now)
        self._compare_clocks(sorted(self._other_members()))
        self._raise_version()

    def _known_storage(self, node: str) -> int:
        return self._storage_id if node == self.node else self.storage_of(node)

    def _on_space_changed(self, message: SpaceChanged) -> None:
        super()._on_space_changed(message)
        self._announce_space()

    def _announce_space(self) -> None:
        self._tell(self._peers.audience(), self._space_alarm.take_notice())

    def _on_state_size(self, message: StateSize) -> None:
        self._space_alarm.note_size(message)
        self._judge_memory(repeats=False)

    def _judge_memory(self, *, repeats: bool) -> None:
        if (memory := self._overview.sources.memory) is None:
            return
        notice = self._memory_judge.judge(*memory())
        if self._fence is not None:  # the others go on without this node
            notice = MemoryNotice(is_low=False, is_full=False)
        if notice != self._memory_notice or (repeats and (notice.is_low or notice.is_full)):
            self._memory_notice = notice
            self._space_alarm.note_memory(self.node, notice, self.now())
            self._tell(self._peers.audience(), notice)

    def _tell(self, nodes: list[str], message: object | None) -> None:
        """Sends a frame of its own: a node that does not know a message drops the whole frame."""
        if message is not None:
            self.flush()
            for node in nodes:
                self.send(Address(node, self.name), message)
            self.flush()

    def _on_states_differ(self, message: StatesDiffer) -> None:
        self._differing = message.nodes

    def _look_for_alarms(self, now: float) -> None:
        extra = self._extra_learners()
        view = View(
            self.node,
            self.membership.role_of(self.node),
            self.membership.configuration,
            self._leader_id,
            silent={name: seconds for name, seconds in self._peers.silent(now).items() if name not in extra},
            spares=[name for name, role in self.membership.members().items() if role == "spare"]
            + [name for name in extra if name not in self._peers.silent(now)],
            waiting=self._member.waiting(),
            strangers=self._member.strangers(),
            spare_after_seconds=self._spare_after_seconds,
            differing=self._differing,
            refused_by=self._peers.refused_by,
            fenced="" if self._fence is None else self._fence.reason,
            low_on_space=self._space_alarm.low_nodes(),
            exceeded_quota_bytes=self._space_alarm.exceeded_quota_bytes(),
            low_on_memory=self._space_alarm.low_on_memory(),
            is_open=self._is_open,
            has_keys=self._guard is not None,
            nearly_full=self._overview.nearly_full(now),
            clock_offsets_ms=self._clock_offsets_ms(),
            is_time_doubtful=self._overview.sources.is_time_doubtful(),
            has_unconfirmed_users=self._overview.sources.has_unconfirmed_users(),
            source_trouble=self._overview.sources.source_trouble(),
            founders=self._founders(now),
            time_text=self._overview.sources.time_text,
            certificate_seconds={
                file: expiry - self._unix_time()
                for file, expiry in self._overview.sources.certificate_expiries().items()
            },
        )
        self._looked_at = now
        self._alarms.judge(causes(view), now)

    def _own_figures(self) -> dict[str, object]:
        if self.now() - self._looked_at >= FRESH_SECONDS:
            self._look_for_alarms(self.now())
        notes = {name: note_of(address) for name, address in self.membership.configuration.addresses.items()}
        return {
            **super()._own_figures(),
            "alarms": self._alarms.listed(),
            "has_seeds": self._seeding is not None,
            "voters_wanted": self.membership.wanted_voters,
            "retired": in_order(self.membership.retired),
            "incoming": in_order(self.membership.configuration.incoming),
            "outgoing": in_order(self.membership.configuration.retiring),
            "rebuilding": [name for name, note in notes.items() if note.rebuilding],
            "rebuilt_at": {
                name: note.rebuilt_at
                for name, note in notes.items()
                if note.rebuilt_at and self._unix_time() - note.rebuilt_at < DAY_SECONDS
            },
            "newest_cluster_version": CLUSTER_VERSION,
            "clock_offsets_ms": self._clock_offsets_ms(),
        }

    # -- the seeds -------------------------------------------------------------------------------------

    def receive_calls(self, batch: list[tuple[Address, object]]) -> None:
        for _, message in batch:
            if type(message) is Introduction and self._member.neighbours.meet(message, self.now()):
                continue
            if type(message) is not Hello or not self._member.neighbours.hear(message, self.now()):
                self.counters["malformed_hello"] += 1
            elif message.endpoint == self._peers.own.peer_endpoint and message.called not in self._own_ways:
                self._own_ways.append(message.called)

    def _call_seeds(self, now: float) -> None:
        configuration = self.membership.configuration
        if not self.membership.is_known:
            return  # it has just started, and would pass for empty
        facts = Facts(
            configuration,
            self._committed.index,
            self._committed.configuration,
            self._leader_id,
            is_fenced=self._fence is not None,
            is_complete=not self._peers.silent(now),
            knows_notes=self._version.applied >= NOTES_VERSION or bool(self.membership.wanted_voters),
            differing=self._differing,
            unix_seconds=int(self._unix_time()),
        )
        if (heard := self._member.tend(facts, now)) is None:
            return
        self.hand_over("replication", heard)
        if self._member.is_copy:
            self._peers.fall_silent()
        members = self._member.members_heard(configuration)
        self._peers.find({each.name: each.endpoint for each in members if each.has_seeds and each.is_reached})
        for each in self._member.heard_of_cluster():
            self._peers.hear_news(each.name, MemberNews(each.committed_index, each.committed))

    def _founders(self, now: float) -> Founders:
        if self._seeding is None or self._seeding.no_founding:
            return Founders()
        if self._seeding.founders or not self._member.neighbours.is_list:
            return Founders(self._seeding.founders)
        heard = {each.name for each in self._member.members_heard(self.membership.configuration)}
        # A node that misses nobody does not call its own endpoint, so it gets no answer from there.
        at_seeds = self._member.neighbours.at_seeds(now)
        for seed, addresses in self._seeding.look_up(False).items():
            if {self._peers.own.peer_endpoint, *self._own_ways}.intersection(addresses):
                at_seeds[seed] = [self.node]
        return founders_at(at_seeds, are_all_heard=self._other_members() <= heard)

    def _on_held(self, message: Held) -> None:
        self._member.holds = message.holds

    def _extra_learners(self) -> list[str]:
        """The learners that the cluster promotes or retires by itself. Nobody is woken if they go."""
        now = self.membership.configuration
        free = now.learners - now.incoming - self.membership.retired
        found = (name for name in sorted(free) if self._member.mends)
        return [
            name
            for name in found
            if is_auto(now.addresses.get(name, "")) and len(now.voters) >= self.membership.wanted_voters
        ]

    # -- news of the members ---------------------------------------------------------------------------

    def _on_membership_changed(self, message: MembershipChanged) -> None:
        super()._on_membership_changed(message)
        self._member_news = MemberNews(message.index, message.configuration) if message.is_committed else None
        self._committed = self._member_news or MemberNews(message.committed_index, message.committed)
        self._space_alarm.follow(self.membership.configuration)
        self._tell(self._peers.audience(), self._member_news)
        if self._clocks is not None:
            now = self.membership.configuration
            self._clocks.follow(now.members, now.electorate - {self.node})
        self._raise_version()

    def peer_found(self, node: str) -> None:
        # A node that waits to be added connects to this one when it gets this.
        self.send(Address(node, self.name), self._peers.own)
        self._tell([node], self._member_news)
        self._version.note_connection(node)

    def _other_members(self) -> frozenset[str]:
        return self.membership.configuration.members - {self.node} - self.membership.retired

    def _hear(self, node: str, message: object) -> None:
        if type(message) is KnownVersion:
            self._version.hear(node, message)
            self._compare_clocks([node])
            self._raise_version()
        elif type(message) is MemoryNotice:
            if node in self.membership.configuration.members:
                self._space_alarm.note_memory(node, message, self.now())
        elif type(message) is ClockReading:
            if self._clocks is not None and node in self._peers.audience():
                self._tell([node], self._clocks.hear(node, message))
        elif type(message) is not MemberNews:
            super()._hear(node, message)
        elif self._member_news is not None and message.index < self._member_news.index:
            self._tell([node], self._member_news)
        else:
            self._peers.hear_news(node, message)

    def receive_refused(self, batch: list[tuple[Address, object]]) -> None:
        """Answers nodes that have a member's name and another data directory. Only their news is heard: all
        members that this node knows may have had their disks replaced while it was away."""
        for sender, message in batch:
            if type(message) is MemberNews:
                self._peers.hear_news(sender.node, message)
            elif type(message) is Announce:
                known = f"{self.storage_of(sender.node):016x}"
                self.send(Address(sender.node, self.name), StorageRefused(known))
                self._tell(self._peers.audience(), MemberNews(0, b""))  # it may be a member by now

    # -- the cluster version, clocks and authors ------------------------------------------------------

    def _on_role_changed(self, message: RoleChanged) -> None:
        was_leader = self._is_leader
        super()._on_role_changed(message)
        self._forget_names()
        if self._clocks is not None and not was_leader:
            self._clocks.time()
            self._clocks.take_steps()  # no stamp came from this node's clock
        self._raise_version()

    def _raise_version(self) -> None:
        """Proposes the raise until it is applied. A second one changes nothing."""
        is_leading = self._is_leader and self.node in self.membership.configuration.members
        if is_leading and self._clocks is not None and (version := self._version.due(self._other_members())):
            self.hand_over(
                "replication", Propose([], [], version_bodies(version, max(1, self._clocks.time_ms())))
            )
            self._forget_names()  # they may have had no effect so far

    def _on_version_applied(self, message: VersionApplied) -> None:
        self._version.applied = self._snapshot_requests.cluster_version = message.version
        if message.is_in_log:
            self.send_local("replication", drop_older_log(self._pending.take_ticket(), message.version))
        self._raise_version()

    def _compare_clocks(self, nodes: list[str]) -> None:
        """Nodes of release 0.3 would log the question as malformed."""
        asked = [node for node in nodes if self._version.known.get(node, 0) >= 4]
        if self._clocks is not None and asked:
            self._tell(asked, self._clocks.question())

    def _clock_offsets_ms(self) -> dict[str, int]:
        return {} if self._clocks is None else self._clocks.offsets_ms()

    def _forget_names(self) -> None:
        if self._session_names is not None:
            self._session_names.forget()

    # -- the handover before a stop --------------------------------------------------------------------

    def may_stop(self) -> bool:
        """A leader that is told to stop first transfers its leadership. That takes milliseconds, while an
        election takes more than an election timeout."""
        if self._is_handing_over is None:
            others = self.membership.configuration.voters - {self.node}
            self._is_handing_over = self._is_leader and bool(others)
            if self._is_handing_over:
                self.send_local("replication", TransferLeadership(HANDOVER_TICKET, None))
        return not self._is_handing_over

    def _on_refused(self, message: Refused) -> None:
        if HANDOVER_TICKET in message.tickets:
            self._is_handing_over = False
        self._forget_names()
        super()._on_refused(message)

    def _on_change_refused(self, message: ChangeRefused) -> None:
        if message.ticket == HANDOVER_TICKET:
            self._is_handing_over = False
        else:
            super()._on_change_refused(message)

    def _on_leadership_transferred(self, message: LeadershipTransferred) -> None:
        if message.ticket == HANDOVER_TICKET:
            self._is_handing_over = False
        else:
            super()._on_leadership_transferred(message)
