"""Changes of membership at a leader: which ones it accepts, and how it completes them.

Owned by a leader, and ends with it. The configuration itself holds what the next leader must know. May know
the core, the log's configurations and the peers' progress. There is one change at a time, and each step is an
entry of the log."""

from collections.abc import Collection
from contextlib import suppress

from raft.core.configuration_history import NEVER
from raft.core.entries import MAX_CONFIGURATION_BYTES, EntryKind, Index, NodeId
from raft.core.errors import ConfigurationReason, ConfigurationRefused
from raft.core.membership import Configuration, CorruptConfiguration
from raft.core.messages import Heartbeat, Removed
lazy from raft.core.core import Core
lazy from raft.core.leader import Leader

_CONFIGURATION = int(EntryKind.CONFIGURATION)
# A learner no longer counts as caught up if a round takes this many election timeouts.
LATE_AFTER_TIMEOUTS = 2


class CatchUp:
    """Measures in rounds how a learner catches up (dissertation 4.2.1). Owned by one Reconfiguration.

    A round ends when the learner has all entries that the leader had at its beginning. After a round that
    took less than an election timeout, the learner can become a voter without delaying commits."""

    __slots__ = ("_target_index", "_timeouts", "has_caught_up")

    def __init__(self, last_index: Index) -> None:
        self.has_caught_up = False
        self._begin_round(last_index)

    def _begin_round(self, last_index: Index) -> None:
        self._target_index = last_index
        self._timeouts = 0  # election timeouts that have ended since the round began

    def note_timeout(self) -> None:
        self._timeouts += 1
        if self._timeouts >= LATE_AFTER_TIMEOUTS:
            self.has_caught_up = False

    def observe(self, match_index: Index, last_index: Index) -> None:
        if match_index >= self._target_index:
            self.has_caught_up = self._timeouts == 0
            self._begin_round(last_index)


class Reconfiguration:
    """Owned by one leader, for one term."""

    __slots__ = ("_catching_up", "_core", "_leader", "_leaving", "attention_index", "recorded_index")

    def __init__(self, core: Core, leader: Leader) -> None:
        self._core = core
        self._leader = leader
        self._catching_up: dict[NodeId, CatchUp] = {}  # one for each learner; see observe()
        self._leaving: frozenset[NodeId] = frozenset()  # the members that the current change removes
        # The leader calls on_commit() once this index is committed. At first it is the first entry of this
        # term, later the configuration that is not committed yet.
        self.attention_index: Index = core.log.last_index + 1
        self.recorded_index: Index = 0  # of the last entry with which this leader has recorded storage ids

    # -- requested changes -----------------------------------------------------------------------------

    def propose(self, target: Configuration, *, force: bool, renewed: Collection[NodeId] = ()) -> Index:
        """Begin the change to the members of `target`, and return the index of its first step.

        Raises ConfigurationRefused. `force` skips the checks that members are alive and have caught up. It
        never skips a check that safety needs. For `renewed` see Core.propose_configuration()."""
        now = self._core.configuration
        self._refuse_unless_free()
        if not target.voters:
            raise ConfigurationRefused(ConfigurationReason.NO_VOTERS, "somebody must vote")
        used = now.removed & target.members
        if used:
            raise ConfigurationRefused(
                ConfigurationReason.NAME_USED_BEFORE, f"{sorted(used)} left, and names are never used again"
            )
        step = now.toward(target)
        _refuse_unless_readable(step)
        if step == now and step.marks == now.marks:
            raise ConfigurationRefused(ConfigurationReason.UNCHANGED, "it is so already")
        replaced = self._core.storages.changed(now, step)
        if voting := replaced & step.electorate:
            raise ConfigurationRefused(
                ConfigurationReason.BAD_REQUEST,
                f"{sorted(voting)} would vote with another data directory, and must be learners first",
            )
        if not force:
            self._refuse_unless_safe_for_service(target)
        elif self._core.storages.own_id or (now.storage_ids and self._core.storages.records):
            self._refuse_voters_without_log(target)
        self._refuse_uncounted_majority(step)
        # A heartbeat that has not left yet would tell the new directory what the old one has acknowledged.
        outbox = self._core.upcoming.messages
        outbox[:] = [(to, each) for to, each in outbox if to not in replaced or type(each) is not Heartbeat]
        for node_id in {*renewed, *replaced}:
            self._catching_up.pop(node_id, None)
            self._leader.progress.pop(node_id, None)  # _append() has the leader make a new one
        return self._append(step)

    def _refuse_unless_free(self) -> None:
        core = self._core
        history = core.configurations
        if self._leader.transfer is not None:
            raise ConfigurationRefused(
                ConfigurationReason.TRANSFERRING, f"leadership goes to {self._leader.transfer.target}"
            )
        # The leader must first commit an entry of its own term (the erratum of 2015 to dissertation 4.1).
        # Otherwise two leaders, each with an uncommitted change of one voter, could use majorities that share
        # no node.
        if core.log.term_at(core.commit_index) != core.term:
            raise ConfigurationRefused(
                ConfigurationReason.NO_COMMIT_IN_TERM, f"nothing of term {core.term} is committed yet"
            )
        if history.last_index > core.commit_index:
            raise ConfigurationRefused(
                ConfigurationReason.IN_FLIGHT, f"the change at {history.last_index} is not committed yet"
            )
        if core.configuration.is_joint:
            raise ConfigurationRefused(
                ConfigurationReason.IN_FLIGHT, "the old voters and the new ones still decide together"
            )

    def _refuse_uncounted_majority(self, step: Configuration) -> None:
        """A missing id could be recorded only after this change, which would wait for that member's vote."""
        core, storages = self._core, self._core.storages
        counted = {core.node_id, *step.storage_ids, *storages.met}
        if storages.records and step.storage_ids and not step.has_quorum(counted):
            raise ConfigurationRefused(
                ConfigurationReason.LOSES_QUORUM,
                f"{sorted(step.electorate - counted)} would be needed, and must first run and be heard",
            )

    def _refuse_voters_without_log(self, target: Configuration) -> None:
        """A node with a storage id gives no vote until its log names it. If an election needed that vote, no
        leader could ever send it the log."""
        core, progress = self._core, self._leader.progress
        told = {node for node, peer in progress.items() if peer.match_index >= core.configurations.last_index}
        if untold := target.voters - core.configuration.voters - told - {core.node_id}:
            raise ConfigurationRefused(
                ConfigurationReason.NOT_CAUGHT_UP,
                f"{sorted(untold)} may not know that they are members, and must get the log first",
            )

    def _refuse_unless_safe_for_service(self, target: Configuration) -> None:
        now = self._core.configuration
        late = {node_id for node_id in target.voters - now.voters if not self.has_caught_up(node_id)}
        if late:
            raise ConfigurationRefused(
                ConfigurationReason.NOT_CAUGHT_UP, f"{sorted(late)} must be learners and catch up first"
            )
        live = self._live_nodes()
        if target.voters != now.voters:
            _refuse_without_quorum(target, live)
            self._refuse_without_successor(target, live)
            self._refuse_if_stuck(target, live)
        if not target.retiring <= now.retiring:
            # Otherwise the last step would be refused at each heartbeat, without a message to anybody. The
            # incoming members are alive by then.
            _refuse_without_quorum(target.completed(target.incoming), live | target.incoming)

    def _refuse_without_successor(self, target: Configuration, live: Collection[NodeId]) -> None:
        """Refuse a change after which this leader is gone and no live voter may campaign."""
        progress, there = self._leader.progress, target.voters.intersection(live)
        if self._core.node_id not in there and not any(progress[node_id].priority for node_id in there):
            raise ConfigurationRefused(
                ConfigurationReason.NEVER_LEADS, f"{sorted(there)} would be left, and have priority 0"
            )

    def _refuse_if_stuck(self, target: Configuration, live: set[NodeId]) -> None:
        """Refuse a change whose commit, and every later one, would wait for a member with a full disk."""
        peers, commit_index = self._leader.progress.items(), self._core.commit_index
        stuck = {node_id for node_id, peer in peers if peer.is_late and peer.match_index < commit_index}
        if not target.has_quorum(live - stuck):
            raise ConfigurationRefused(
                ConfigurationReason.NOT_CAUGHT_UP,
                f"the majority would need {sorted(stuck)}, which lack room or must catch up first",
            )

    def _live_nodes(self) -> set[NodeId]:
        peers = self._leader.progress.items()
        return {node_id for node_id, progress in peers if progress.is_live} | {self._core.node_id}

    def has_caught_up(self, node_id: NodeId) -> bool:
        """Is this learner near enough to become a voter? True for the leader itself."""
        catch_up = self._catching_up.get(node_id)
        return node_id == self._core.node_id or (catch_up is not None and catch_up.has_caught_up)

    def begin_with_initial(self) -> None:
        """Append the founding members as the first leader's first entry."""
        self._append(self._core.founding.first_configuration())

    # -- steps that the leader takes by itself ---------------------------------------------------------

    def _append(self, configuration: Configuration) -> Index:
        core = self._core
        self._leaving |= configuration.removed - core.configuration.removed
        core.log.append([(core.term, _CONFIGURATION, configuration.encode())])
        index = self.attention_index = core.log.last_index
        core.adopt([(index, configuration)])
        return index

    def on_commit(self) -> None:
        """The entry at attention_index is committed. This may end the leadership."""
        core = self._core
        index, now = core.configurations.last_index, core.configuration
        if index > core.commit_index:
            self.attention_index = index  # the configuration in force is newer, and not committed yet
            return
        self.attention_index = NEVER
        # Tell the removed members. If that gets lost, vote_granting.py tells them when they campaign.
        for node_id in sorted(self._leaving - {core.node_id}):
            core.send(node_id, Removed(core.term))
        self._leaving = frozenset()
        if now.is_joint:
            self._append(now.left())  # both majorities have the joint one, so the new voters go on alone (§6)
        elif core.node_id not in now.voters:
            # The leader completed its own removal, and now steps down (dissertation 4.2.2).
            self._leader.resign()
        else:
            self.record_storages()

    def observe(self) -> None:
        """At each heartbeat, see which learners have caught up, and complete the next change if possible."""
        core = self._core
        self.record_storages()
        if not core.configuration.learners:
            self._catching_up.clear()
            return
        catching_up: dict[NodeId, CatchUp] = {}
        last_index = core.log.last_index
        for node_id in core.configuration.learners & self._leader.progress.keys():
            catch_up = catching_up[node_id] = self._catching_up.get(node_id) or CatchUp(last_index)
            catch_up.observe(self._leader.progress[node_id].match_index, last_index)
        self._catching_up = catching_up
        if core.configuration.incoming:
            self._complete(core.configuration)

    def record_storages(self) -> None:
        """Put the ids of the members that were heard into the configuration. From then on they count."""
        core, storages, now = self._core, self._core.storages, self._core.configuration
        if not storages.records or now.is_joint or len(now.storage_ids) == len(now.members):
            return
        ids = {node_id: its for node_id, (its, _) in sorted(storages.heard.items())}
        uncounted = {node_id for node_id in ids if not storages.counts(node_id, *storages.heard[node_id])}
        # Another directory may have counted under such a name. Then this one begins as a learner.
        lost = {node_id for node_id in uncounted & now.voters if not now.founding}
        for node_id in sorted(lost)[1:]:  # a joint configuration would count them among its old voters
            lost.remove(node_id)
            del ids[node_id]
        if storages.own_id and core.node_id in now.members - now.storage_ids.keys():
            ids[core.node_id] = storages.own_id
        if not ids:
            return
        target = Configuration(
            now.voters - lost,
            now.learners | lost,
            addresses=now.addresses,
            incoming=now.incoming | (lost - now.retiring),
            retiring=now.retiring,
        )
        with suppress(ConfigurationRefused):  # the next heartbeat tries again
            self.recorded_index = self.propose(storages.recorded(target, ids), force=False, renewed=uncounted)

    def note_timeout(self) -> None:
        for catch_up in self._catching_up.values():
            catch_up.note_timeout()

    def _complete(self, now: Configuration) -> None:
        """Promote the incoming learners that are ready. If members retire for them, wait for all."""
        ready: Collection[NodeId] = [
            node_id
            for node_id in sorted(now.incoming & self._leader.progress.keys())  # perhaps without this leader
            if self.has_caught_up(node_id) and self._leader.progress[node_id].is_live
        ]
        if not ready or (now.retiring and len(ready) < len(now.incoming)):
            return
        try:
            self.propose(now.completed(ready), force=False)
        except ConfigurationRefused:
            return  # the next heartbeat tries again


def _refuse_without_quorum(target: Configuration, live: Collection[NodeId]) -> None:
    if not target.has_quorum(live):
        there = sorted(target.voters.intersection(live))
        raise ConfigurationRefused(
            ConfigurationReason.LOSES_QUORUM, f"of {sorted(target.voters)} only {there} are alive"
        )


def _refuse_unless_readable(step: Configuration) -> None:
    """Keep an unreadable configuration out of the log. It would block followers and snapshots for good."""
    try:
        blob = step.encode()
        Configuration.decode(blob)
    except (CorruptConfiguration, UnicodeEncodeError) as error:
        raise ConfigurationRefused(ConfigurationReason.BAD_REQUEST, ascii(str(error))) from None
    if len(blob) > MAX_CONFIGURATION_BYTES // 2:  # the configuration after a joint one may be longer
        raise ConfigurationRefused(ConfigurationReason.BAD_REQUEST, f"it would have {len(blob)} bytes")
