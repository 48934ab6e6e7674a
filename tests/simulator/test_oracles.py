"""Each oracle is shown to speak: one fact is changed, and what it says is heard."""

from collections.abc import Callable
from unittest.mock import patch

import msgpack
import pytest

from kvstore.gateway.cluster.gossip import Gossip
from kvstore.protocol import encode_results
from raft.applier.fingerprint_comparison import Difference
from raft.core.entries import EntryBatch, EntryKind, HardState, Recovered, SnapshotMeta
from raft.core.membership import Configuration
from raft.core.messages import RequestVote
from tests.simulator.clocks import Schedule
from tests.simulator.cluster import SimulatedNode
from tests.simulator.membership_oracle import MembershipOracle
from tests.simulator.oracles import KnownEntry, Observed, Oracles
from tests.simulator.simulation import Simulation
from tests.simulator.tracing import Trace, Violation

SEED = 3
MAX_SECONDS = 4.0
ENOUGH = 12  # committed entries, so that some of them are commands


class Scene:
    """A young cluster that has done a little work, with nothing wrong in it."""

    def __init__(self) -> None:
        simulation = Simulation(SEED, MAX_SECONDS, shape="peaceful")
        self.oracles: Oracles = simulation.oracles
        cluster = simulation.cluster
        for node in cluster.nodes.values():
            cluster.start(node)
        simulation.workload.start()
        with patch.object(Gossip, "_raise_version"):  # a raise would replace the log with a snapshot
            assert simulation.schedule.run_until(MAX_SECONDS, lambda: self._is_ripe(simulation))
        leader = cluster.leader()
        assert leader is not None
        self.leader: SimulatedNode = leader
        self.follower = next(node for node in cluster.nodes.values() if node is not leader)
        self.term = leader.core.term
        self.seen: Observed = self.oracles._observed[leader.name]
        self.shadow = self.oracles.shadow(leader)
        self.last = len(self.shadow.terms)

    def _is_ripe(self, simulation: Simulation) -> bool:
        """All nodes have applied all that is in any log, and the newest entry is a command."""
        bodies = self.oracles.applied_bodies
        done = {
            (node.core.last_index, node.core.commit_index, node.machine.inner.applied_index)
            for node in simulation.cluster.nodes.values()
        }
        is_even = done == {(len(bodies),) * 3} and simulation.cluster.leader() is not None
        return (
            is_even
            and len(bodies) >= ENOUGH
            and bodies[-1] is not None
            and bool(self.oracles.model.contents())
        )

    def turn(self) -> None:
        self.oracles.turned(self.leader)

    def append(self, node: SimulatedNode, first_index: int, term: int, body: bytes = b"other") -> None:
        batch = EntryBatch(first_index, [(term, EntryKind.COMMAND, body)])
        self.oracles.appended(node, None, batch)

    def apply_again(self, index: int) -> None:
        """What everybody has applied there."""
        body, result = self.oracles.applied_bodies[index - 1], self.oracles._results[index - 1]
        self.oracles.applied(self.leader, index, [body], [result])

    def restart(self, snapshot: SnapshotMeta | None = None, forgotten: int = 0) -> None:
        """The leader starts again, and finds what it had without the newest ones."""
        core = self.leader.core
        batch = EntryBatch(1, core.log.slice(1, self.last - forgotten))
        entries = self.leader.system._by_name["replication"].actor._bodies.whole(batch).entries
        state = HardState(core.term, core.voted_for)
        self.oracles.recovered(self.leader, Recovered(state, 1, entries, 0, snapshot))


def two_lead_a_term(scene: Scene) -> None:
    scene.oracles.leaders[scene.term] = "other"
    scene.turn()


def a_leader_lacks_what_is_committed(scene: Scene) -> None:
    scene.oracles.committed[-1] = (99, scene.term - 1)
    scene.oracles._check_new_leader(scene.leader)


def a_leader_is_fenced(scene: Scene) -> None:
    scene.leader.is_fenced = True
    scene.oracles.leaders.clear()
    scene.turn()


def a_term_goes_back(scene: Scene) -> None:
    scene.seen.term += 1
    scene.turn()


def a_commit_index_goes_back(scene: Scene) -> None:
    scene.seen.commit_index += 1
    scene.turn()


def another_entry_is_committed(scene: Scene) -> None:
    scene.oracles.committed[-1] = (77, 77)
    scene.seen.commit_index -= 1
    scene.turn()


def what_is_committed_is_on_no_disk(scene: Scene) -> None:
    for shadow in scene.oracles._shadows.values():
        shadow.durable = []
    scene.oracles.committed.pop()
    scene.seen.commit_index -= 1
    scene.turn()


def what_nobody_has_is_committed(scene: Scene) -> None:
    scene.leader.core.log.compact(scene.last)
    del scene.oracles.committed[-2:]
    scene.seen.commit_index -= 2
    scene.turn()


def a_log_is_longer_than_its_disk(scene: Scene) -> None:
    scene.shadow.terms.pop()
    scene.turn()


def a_vote_is_not_the_one_on_the_disk(scene: Scene) -> None:
    scene.shadow.state = HardState(scene.term, "other")
    scene.turn()


def what_is_applied_goes_back(scene: Scene) -> None:
    scene.seen.applied_index += 1
    scene.turn()


def bytes_on_the_way_are_miscounted(scene: Scene) -> None:
    scene.leader.core.progress[scene.follower.name].inflights.bytes += 1
    scene.turn()


def too_much_is_on_the_way(scene: Scene) -> None:
    inflights = scene.leader.core.progress[scene.follower.name].inflights
    for _ in range(scene.leader.core.config.max_inflight_messages + 1):
        inflights.add(scene.last, 1)
    scene.turn()


def equal_index_and_term_are_different(scene: Scene) -> None:
    known = KnownEntry(scene.term, EntryKind.COMMAND, b"one")
    scene.oracles._entries[scene.last + 1, scene.term] = known
    scene.append(scene.leader, scene.last + 1, scene.term)


def a_leader_overwrites(scene: Scene) -> None:
    scene.append(scene.leader, scene.last, scene.term)


def a_log_has_a_gap(scene: Scene) -> None:
    scene.append(scene.leader, scene.last + 2, scene.term)


def a_term_falls_within_a_log(scene: Scene) -> None:
    scene.append(scene.leader, scene.last + 1, scene.term - 1)


def a_committed_entry_is_removed(scene: Scene) -> None:
    scene.append(scene.follower, scene.last, scene.term + 1)


def an_acknowledged_entry_is_removed(scene: Scene) -> None:
    scene.oracles.committed.pop()
    scene.oracles.shadow(scene.follower).acknowledged = (scene.term, scene.last)
    scene.append(scene.follower, scene.last, scene.term + 1)


def a_written_term_goes_back(scene: Scene) -> None:
    scene.oracles.appended(scene.leader, HardState(scene.term - 1), None)


def a_vote_is_given_twice(scene: Scene) -> None:
    scene.oracles.appended(scene.leader, HardState(scene.term, "other"), None)


def a_candidate_has_not_promised(scene: Scene) -> None:
    message = RequestVote(scene.term + 1, scene.last, scene.term)
    scene.oracles.sent(scene.leader, scene.follower.name, message)


def another_command_is_applied(scene: Scene) -> None:
    body, result = scene.oracles.applied_bodies[-1], scene.oracles._results[-1]
    scene.oracles.applied_bodies[-1] = b"other"
    scene.oracles.applied(scene.leader, scene.last, [body], [result])


def a_result_is_another(scene: Scene) -> None:
    body, result = scene.oracles.applied_bodies[-1], scene.oracles._results[-1]
    scene.oracles._results[-1] = b"other"
    scene.oracles.applied(scene.leader, scene.last, [body], [result])


def a_command_is_skipped(scene: Scene) -> None:
    del scene.oracles.applied_bodies[-2:]
    scene.oracles.applied(scene.leader, scene.last, [None], [None])


def what_is_not_committed_is_applied(scene: Scene) -> None:
    scene.oracles.applied(scene.leader, scene.last + 1, [None], [None])


def a_fenced_node_applies(scene: Scene) -> None:
    scene.leader.is_fenced = True
    scene.apply_again(scene.last)


def a_command_has_no_result(scene: Scene) -> None:
    body = scene.oracles.applied_bodies.pop()
    scene.oracles.applied(scene.leader, scene.last, [body], [None])


def a_state_is_another(scene: Scene) -> None:
    scene.oracles._hashes[scene.last] = b"other"
    scene.oracles.check_equal_states([scene.leader])


def the_records_are_others(scene: Scene) -> None:
    scene.oracles.model.keys.clear()
    scene.oracles.model.records.clear()
    scene.oracles.check_equal_states([scene.leader])


def a_restored_revision_is_another(scene: Scene) -> None:
    scene.oracles._revisions[-1] += 1
    scene.oracles.restored(scene.leader)


def the_restored_records_are_others(scene: Scene) -> None:
    scene.oracles.model.keys.clear()
    scene.oracles.model.records.clear()
    scene.oracles.restored(scene.leader)


def a_snapshot_is_ahead_of_all(scene: Scene) -> None:
    scene.oracles.snapshot_begun(scene.leader, scene.last + 1, replaces_log=False)


def synced_entries_are_forgotten(scene: Scene) -> None:
    scene.restart(forgotten=1)


def an_entry_is_made_up(scene: Scene) -> None:
    del scene.oracles._entries[scene.last, scene.term]
    scene.restart()


def a_vote_is_forgotten(scene: Scene) -> None:
    scene.shadow.durable_state = HardState(scene.term, "other")
    scene.restart()


def a_snapshot_is_forgotten(scene: Scene) -> None:
    scene.shadow.snapshot_index = 1
    scene.restart()


def a_snapshot_is_apart_from_its_log(scene: Scene) -> None:
    scene.shadow.snapshot_index = scene.last + 1
    scene.restart(SnapshotMeta(scene.last + 1, scene.term, b"", 0, 0))


def a_healthy_node_is_fenced(scene: Scene) -> None:
    scene.oracles.fenced(scene.leader)


def a_fenced_node_answers(scene: Scene) -> None:
    scene.oracles.answered(scene.leader, encode_results(1, 1, msgpack.packb([0, 5])))


def others_are_taken_for_different(scene: Scene) -> None:
    scene.leader.applier._state_check._divergence.suspects["other"] = Difference(1, 2, 3)
    scene.turn()


CASES: list[tuple[Callable[[Scene], None], str]] = [
    (two_lead_a_term, r"n\d and other lead term"),
    (a_leader_lacks_what_is_committed, r"leads term \d+ without committed entry"),
    (a_leader_is_fenced, r"leads term \d+ behind its fence"),
    (a_term_goes_back, "went back from term"),
    (a_commit_index_goes_back, "went back from commit"),
    (another_entry_is_committed, r"committed another entry \d+ than others did"),
    (what_is_committed_is_on_no_disk, r"it is on the disks of \[\] only"),
    (what_nobody_has_is_committed, "which nobody has seen committed"),
    (a_log_is_longer_than_its_disk, r"has log end \d+, its disk"),
    (a_vote_is_not_the_one_on_the_disk, r"has term \d+, vote n\d; disk: .*other"),
    (what_is_applied_goes_back, r"has applied \d+ after"),
    (bytes_on_the_way_are_miscounted, "has appends of .* bytes on the way"),
    (too_much_is_on_the_way, r"has \d+ appends on the way"),
    (equal_index_and_term_are_different, r"has another entry \d+ of term \d+ than was known"),
    (a_leader_overwrites, "and overwrites its entry"),
    (a_log_has_a_gap, r"wrote entry \d+ after"),
    (a_term_falls_within_a_log, r"has term \d+ at \d+ after"),
    (a_committed_entry_is_removed, "removes the committed entry"),
    (an_acknowledged_entry_is_removed, r"removes entry \d+ that it acknowledged"),
    (a_written_term_goes_back, r"wrote term \d+ after"),
    (a_vote_is_given_twice, "votes twice in term"),
    (a_candidate_has_not_promised, "asks as .*; on its disk is"),
    (another_command_is_applied, "applies another command"),
    (a_result_is_another, "gives another result"),
    (a_command_is_skipped, "nobody has applied what is before it"),
    (what_is_not_committed_is_applied, r"applies from \d+; committed is"),
    (a_fenced_node_applies, r"applies \d+ behind its fence"),
    (a_command_has_no_result, "a command without result"),
    (a_state_is_another, "has another state at"),
    (the_records_are_others, r"holds .*, expected \[\]"),
    (a_restored_revision_is_another, r"restored revision \d+ from a snapshot"),
    (the_restored_records_are_others, r"restored \[.*\] from a snapshot"),
    (a_snapshot_is_ahead_of_all, "nobody has applied so much"),
    (synced_entries_are_forgotten, "forgot entries"),
    (an_entry_is_made_up, "recovered an entry that nobody wrote"),
    (a_vote_is_forgotten, "recovered term and vote .*, and had promised"),
    (a_snapshot_is_forgotten, "recovered a snapshot at 0, and had promised"),
    (a_snapshot_is_apart_from_its_log, r"recovered a log from 1, a snapshot at \d+"),
    (a_healthy_node_is_fenced, "is fenced, and right"),
    (a_fenced_node_answers, "answers behind its fence"),
    (others_are_taken_for_different, "takes others for different: .*other"),
]


@pytest.mark.parametrize(("change", "words"), CASES, ids=[change.__name__ for change, _ in CASES])
def test_what_is_wrong_is_said(change: Callable[[Scene], None], words: str) -> None:
    scene = Scene()
    scene.turn()
    scene.oracles.check_equal_states([scene.leader, scene.follower])
    with pytest.raises(Violation, match=words):
        change(scene)


def test_a_peaceful_restart_is_not_blamed() -> None:
    Scene().restart()


def membership() -> MembershipOracle:
    return MembershipOracle(Trace(Schedule(), keep=False))


def configurations(first_index: int, *given: Configuration) -> EntryBatch:
    return EntryBatch(first_index, [(1, EntryKind.CONFIGURATION, new.encode()) for new in given])


def test_two_uncommitted_configurations_are_noticed() -> None:
    oracle = membership()
    oracle.appended("n1", configurations(1, Configuration("ab"), Configuration("abc")))
    oracle.check_uncommitted("n1", 1)
    with pytest.raises(Violation, match=r"n1 has uncommitted configurations at \[1, 2\]"):
        oracle.check_uncommitted("n1", 0)


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        (Configuration("abc"), Configuration("ade"), "the configuration at 2 is .*, after"),
        (Configuration("abc"), Configuration("ade", outgoing="ab"), "the configuration at 2 is .*, after"),
        (Configuration("ade", outgoing="abc"), Configuration("abc"), "the configuration at 2 is .*, after"),
        (Configuration("ab", removed="c"), Configuration("abc"), "at 2 has removed names again"),
        (Configuration("ab", removed="c"), Configuration("ab"), "at 2 has removed names again"),
    ],
)
def test_a_configuration_that_does_not_follow_is_noticed(
    old: Configuration, new: Configuration, words: str
) -> None:
    oracle = membership()
    oracle.appended("n1", configurations(1, old, new))
    oracle.committed_up_to("n1", 1, 1)
    with pytest.raises(Violation, match=words):
        oracle.committed_up_to("n1", 2, 2)
