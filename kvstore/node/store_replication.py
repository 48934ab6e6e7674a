"""The replication actor of a node of the service, which asks the other members before it votes without data.

A node is *blank* if its log is empty and it has no term. Either it is new, or its disk was lost. A node that
lost its disk has forgotten what it acknowledged. Two such nodes could form a majority without the
acknowledged writes. So, while a node is blank:

1. As one of the first members of a cluster, it neither votes nor campaigns until all the others have answered
   it. After an election timeout it stops waiting for members to which it has no connection, so that a new
   cluster can begin without them.
2. It takes entries and terms only from members that have answered it.
3. A member that knows another data directory for its name refuses it. Then the node is no longer one of the
   first members, even after a restart. It waits until an operator replaces the lost member with this node;
   until then, no member answers it.
4. A member of another cluster never answers. So no second cluster begins beside a restored one.

A node that waits to be added never votes while it is blank. None of this applies to a node that finds its own
storage id in a configuration: its disk is the one that the members know.

The question is a pre-vote for term 0. Its answer changes nothing, every version answers it, and only nodes
that are let in get one. Knows the core, its messages and the clock.

All proposals pass this actor, so it is also the one that writes the date into the log.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from math import ceil, inf
from typing import Any, Final

from actors import Address
from kvstore.gateway.clocks import Clocks
from kvstore.gateway.lease_renewals import is_renewal
from kvstore.gateway.membership_requests import ChangeVoters
from kvstore.gateway.peers import StorageRefused
from kvstore.node.address_change_checks import complete, keep_notes, with_voters
from kvstore.node.mending import log_asked_rebuild, scene_of, take_step
from kvstore.node.spares import begin_takeover
from kvstore.protocol.admin import join_address, split_address, split_storage
from kvstore.protocol.history import is_step, time_body
from kvstore.protocol.member_notes import retired_among
from kvstore.seeds.hello import storage_in
from kvstore.seeds.member import Heard, Held
from kvstore.seeds.steward import applicant_for, holds
from raft import Configuration
from raft.actor_messages import Campaign, ChangeConfiguration, ChangeRefused, Propose
from raft.changes import Verb
from raft.core import Core, Role
from raft.core.errors import ConfigurationRefused
from raft.core.messages import AppendEntries, PreVoteResponse, Removed, RequestPreVote, RequestVote
from raft.replication.replication_actor import ReplicationActor
from raft.storage import Storage

log = logging.getLogger("assent.replication")

ASK_SECONDS: Final = 0.05
ASK_REFUSED_SECONDS: Final = 0.5  # once a member has refused this node: an operator needs time to act
WARN_SECONDS: Final = 3.0  # until the first warning about a silent member; connections are back after two
WARN_AGAIN_SECONDS: Final = 30.0
# Writes share a time, and so the entry that tells it, unless they follow a pause or the time has grown old.
PAUSE_SECONDS: Final = 0.01
OLD_TIME_SECONDS: Final = 0.1
QUIET_SECONDS: Final = 3.0  # without an answer; then a node of the same name may take a member's place
HEARD_SECONDS: Final = 2.0  # for which the gateway's news of other nodes counts
QUESTION: Final = RequestPreVote(0, 0, 0)
_ANSWERS: Final = (PreVoteResponse, Removed)
_ELECTION: Final = (RequestPreVote, PreVoteResponse, RequestVote, Campaign)


class StoreReplication(ReplicationActor):
    """One per node."""

    def __init__(
        self,
        core: Core,
        storage: Storage,
        *,
        connect_seconds: float,
        spare_after_timeouts: int,
        storage_id: int = 0,
        forget_founders: Callable[[], None] = lambda: None,
        clocks: Clocks | None = None,
        **others: Any,
    ) -> None:
        """After `connect_seconds` there is a connection to every member that runs. A spare takes the place of
        a voter that is silent for `spare_after_timeouts` election timeouts.

        `storage_id` is that of this node's data directory. `forget_founders` records in the directory that
        this node waits to be added. Without `clocks`, revisions get no times.
        """
        super().__init__(core, storage, **others)
        self._local[ChangeConfiguration] = self._change_members
        self._local[ChangeVoters] = self._change_voters
        self._local[Heard] = self._note_heard
        self._news: tuple[Heard | None, float] = None, -inf
        self._quiet_timeouts = ceil(QUIET_SECONDS / connect_seconds)
        self._clocks = clocks
        self._tell_time_at = self._time_old_at = 0.0
        self._storage_id = storage_id
        self._forget_founders = forget_founders
        self._connect_seconds = connect_seconds
        self._spare_after_timeouts = spare_after_timeouts
        self._connected_at = self._ask_at = self._warn_at = 0.0
        # The members that have answered a blank node, and those that have not. If the node is not blank,
        # _unheard is empty.
        self._heard = {core.node_id}
        self._unheard: set[str] = set()
        self._waits = not core.is_withdrawn and not core.configuration.members  # blank, waits to be added
        self._is_refused = False  # a member knows this node with another data directory
        if (
            not core.is_withdrawn
            and core.node_id in core.configuration.voters
            and not self._is_in(core.configuration)
        ):
            self._unheard |= core.configuration.members - self._heard
        # Messages of elections that came while the node may not vote: the last of each kind and sender.
        self._kept: dict[tuple[str, type], tuple[Address, object]] = {}
        # The last question of a leader that has not answered yet. It asks again only after a heartbeat.
        self._unanswered: tuple[Address, AppendEntries] | None = None

    def addresses(self) -> dict[str, str]:
        """The other members and their addresses in the configuration."""
        now = self._core.configuration
        others = sorted(now.members - {self._core.node_id} - retired_among(now.addresses))
        return {node: now.addresses[node] for node in others if node in now.addresses}

    def on_start(self) -> None:
        now = self.now()
        self._connected_at, self._warn_at = now + self._connect_seconds, now + WARN_SECONDS
        super().on_start()

    def _propose(self, message: Propose) -> None:
        if self._clocks is not None:
            now = self.now()
            if now < self._tell_time_at:
                self._tell_time_at = min(now + PAUSE_SECONDS, self._time_old_at)
            elif not (is_renewal(message.bodies) or is_step(message.bodies[-1])):
                last_index, told = self._core.last_index, time_body(self._clocks.time_ms())
                super()._propose(Propose([], [], [*self._clocks.take_steps(), told]))
                if self._core.last_index > last_index:
                    self._tell_time_at, self._time_old_at = now + PAUSE_SECONDS, now + OLD_TIME_SECONDS
        super()._propose(message)

    def receive(self, batch: list[tuple[Address, object]]) -> None:
        if self._is_blank():
            super().receive(self._let_through(batch))
        else:
            self.receive = super().receive  # type: ignore[method-assign]  # a node never becomes blank again
            self.receive(batch)

    def on_deadline(self) -> None:
        if self._is_blank():
            self._ask(self.now())
            if self._kept and self._may_vote():
                self.receive([])
        super().on_deadline()

    def _next_due(self) -> float:
        due_at = super()._next_due()
        return min(due_at, self._ask_at) if self._unheard and self._is_blank() else due_at

    def peer_found(self, node: str) -> None:
        if node in self._unheard:
            self._ask_at = 0.0
        super().peer_found(node)

    def receive_refused(self, batch: list[tuple[Address, object]]) -> None:
        """Refuses a blank node that has a member's name and another data directory."""
        for sender, message in batch:
            if message == QUESTION:
                known = f"{self.storage_of(sender.node):016x}"
                self.send(Address(sender.node, self.name), StorageRefused(known))

    def _change_members(self, message: ChangeConfiguration) -> None:
        name = message.nodes[0] if message.nodes else ""
        if message.verb == Verb.RENEW and not message.addresses:
            self._name_applicant(message, name)
        try:
            complete(self._core, message, self.refused_storage_of(name), is_connected=self.reaches(name))
        except ConfigurationRefused as refusal:
            self.send_local("gateway", ChangeRefused(message.ticket, refusal.reason, refusal.detail))
        else:
            before = self._core.configuration
            keep_notes(before, message)
            self._admin_requests.change(message)
            if message.verb == Verb.RENEW:
                log_asked_rebuild(before, self._core.configuration, name)

    def _name_applicant(self, message: ChangeConfiguration, name: str) -> None:
        """A node with seeds sends no frames as a member before it has its place. It offers a storage id."""
        heard, now, peer = self._fresh_news(), self._core.configuration, self._core.progress.get(name)
        hello = heard and applicant_for(now, heard.hellos[0].cluster_id, heard.hellos, name)
        if hello and peer and (not peer.is_live or hello.storage_id == storage_in(now, name)):
            place = split_storage(now.addresses[name])[0].replace(
                split_address(now.addresses[name])[0], hello.endpoint
            )
            message.addresses[name] = join_address(place, hello.offered_id)

    def _change_voters(self, message: ChangeVoters) -> None:
        addresses = with_voters(self._core.configuration, message.voters)
        self._admin_requests.change(
            ChangeConfiguration(message.ticket, Verb.MOVE, sorted(addresses), addresses, False)
        )

    def _note_heard(self, heard: Heard) -> None:
        self._news = heard, self.now()
        if not self._is_blank() and self._core.is_same_member(self._core.configuration):
            return
        ours = (each.configuration for each in heard.hellos if each.cluster_id == heard.hellos[0].cluster_id)
        naming = [configuration for configuration in ours if self._is_in(configuration)]
        # The founders of a restored cluster begin without a configuration, and elect the one that has it.
        self._core.storages.is_named_voter |= any(self.node in each.voters for each in naming)
        if naming:
            self._unheard.clear()
            self._waits = False

    def _fresh_news(self) -> Heard | None:
        heard, at = self._news
        return heard if self.now() - at <= HEARD_SECONDS else None

    def _is_in(self, configuration: Configuration) -> bool:
        return storage_in(configuration, self._core.node_id) == self._storage_id != 0

    def _check_health(self) -> None:
        super()._check_health()
        found = begin_takeover(self._core, self._health.silent_timeouts, self._spare_after_timeouts)
        if found is not None:
            log.warning(
                "event=spare_took_over spare=%s replaces=%s remedy=%r",
                *found,
                f"add another spare. The name {found.silent} cannot be used again",
            )
        if self._core.role is Role.LEADER and (heard := self._fresh_news()) is not None:
            limits = self._quiet_timeouts, self._spare_after_timeouts
            scene = scene_of(self._core, heard, self._health.silent_timeouts, *limits)
            self.hand_over("gateway", Held(holds(scene)))
            take_step(self._core, scene)

    # -- while it is blank -----------------------------------------------------------------------------

    def _is_blank(self) -> bool:
        if (self._unheard or self._waits) and (self._core.term or self._core.last_index):
            self._unheard.clear()  # it has taken part, and remembers that
            self._waits = False
        return bool(self._unheard) or self._waits

    def _may_vote(self) -> bool:
        """True once every other member has answered, or cannot be reached."""
        is_connected = self.now() >= self._connected_at
        return not self._unheard or (is_connected and not any(map(self.reaches, self._unheard)))

    def _ask(self, now: float) -> None:
        if now < self._ask_at:
            return
        self._ask_at = now + (ASK_REFUSED_SECONDS if self._is_refused else ASK_SECONDS)
        for node in sorted(self._unheard):
            self.send(Address(node, self.name), QUESTION)
        if (
            not self._waits
            and now >= self._warn_at
            and (silent := sorted(filter(self.reaches, self._unheard)))
        ):
            self._warn_at = now + WARN_AGAIN_SECONDS
            log.warning(
                "event=may_not_begin silent=%s reason=%r remedy=%r",
                ",".join(silent),
                "this node has no data, and a running member that may have some does not answer it",
                "if that member was restored from a backup, restore this node too, into an empty directory; "
                "otherwise check that the others reach this node's --peer, and that all began with the same "
                "--cluster; if this node did not, empty its directory",
            )

    def _let_through(self, batch: list[tuple[Address, object]]) -> list[tuple[Address, object]]:
        passed = []
        for sender, message in batch:
            node, kind = sender.node, type(message)
            if isinstance(message, StorageRefused):
                self._note_refusal(node, message.known_storage_id)
                continue
            if kind in _ANSWERS:
                self._heard.add(node)
            if node in self._heard:
                self._unheard.discard(node)
            else:
                self._unheard.add(node)  # it may have joined after this disk was lost
            if kind in _ELECTION and message != QUESTION:
                if not self._waits:
                    self._kept[node, kind] = sender, message
            elif node in self._heard or message == QUESTION:
                passed.append((sender, message))
            elif isinstance(message, AppendEntries) and not message.batch.entries:
                self._unanswered = sender, message
        if self._unanswered is not None and self._unanswered[0].node in self._heard:
            passed.append(self._unanswered)
            self._unanswered = None
        if self._may_vote():
            passed += self._kept.values()
            self._kept.clear()
        return passed

    def _note_refusal(self, node: str, known_storage_id: str) -> None:
        """This node has the name of a member, whose disk was lost. So it waits to be added, as a new one.

        Its directory remembers that, because the member that refused may be down at the next start.
        """
        if self._is_refused:
            return
        self._is_refused = self._core.storages.is_replacement = True
        name = self.node
        log.error(
            "event=disk_lost reason=%r remedy=%r",
            f"{node} knows {name} with another data directory, {known_storage_id[:16]}; this one is new",
            f"start {name} on the directory that it had. If it is lost, run `assent member replace {name}`, "
            "and this node gets all data from the others. If a majority has lost its data, restore a backup, "
            "or run `assent cluster recover` on the directory of a member that still has its own",
        )
        self._kept.clear()
        if not self._waits:
            self._forget_founders()
            self._core.forget_founders()
            self._waits = True
