"""Faults that seldom do harm, to be planted for a moment. Random runs must find each without a story.

`python -m tests.simulator.planted [WORD]` plants those with WORD in their names, one at a time, and tries the
seeds of `make sim` in order. Faults of service and diagnosis get the shape `service`, and those of the
library, of returns and of recipes the shapes of these names.
"""

import re
import sys
from collections.abc import Callable
from dataclasses import replace

import pytest

from kvstore.client.engine.routing.link import Link
from kvstore.gateway.alarms.members_behind import MembersBehind
from kvstore.state_machine.lease_expiry import LeaseExpiry
from raft.actor_messages import Reason
from raft.applier.sessions import Sessions
from raft.applier.snapshots import SnapshotExchange
from raft.core import Core, vote_granting
from raft.core import messages as m
from raft.core.follower import Follower
from raft.core.founding import Founding
from raft.core.read_index import ReadRounds
from raft.core.storages import Storages
from raft.envelope import HEAD, MARK
from raft.proposer.commands_in_flight import Abandonment
from raft.proposer.forwarding_proposer import ForwardingProposer
from raft.replication.slow_disk import SlowDisk
from tests.simulator.campaign import usual_shape
from tests.simulator.recipes.planted import OF_RECIPES
from tests.simulator.returns.planted import OF_RETURNS
from tests.simulator.run import run_seed
from tests.simulator.shapes import LIBRARY, RECIPES, RETURNS, SERVICE
from tests.simulator.watched import WatchedStorage

Plant = Callable[[pytest.MonkeyPatch], None]
SEEDS = 100


def a_lease_ends_up_to_20_ms_early(patch: pytest.MonkeyPatch) -> None:
    note = LeaseExpiry._note_arrival

    def count_from_the_first(expiry, last_index, since) -> None:
        note(expiry, last_index, since)
        last = expiry._arrivals[-1]
        expiry._arrivals[-1] = last._replace(since=last.began)

    patch.setattr(LeaseExpiry, "_note_arrival", count_from_the_first)


def a_read_index_commits_what_was_not_compared(patch: pytest.MonkeyPatch) -> None:
    def commit(follower, sender, message) -> None:
        core = follower._core
        if sender == core.leader_id and message.context in follower._asked_reads:
            core.commit_to(min(message.read_index, core.last_index))
        follower.on_read_index_response(sender, message)

    patch.setitem(Follower.handlers, m.ReadIndexResponse, commit)


def _answer_at_once(patch: pytest.MonkeyPatch, when: Callable[[ReadRounds, Core, str], bool]) -> None:
    on_request = ReadRounds.on_request

    def answer(rounds, sender, message) -> None:
        if when(rounds, core := rounds._core, sender):
            core.send(sender, m.ReadIndexResponse(core.term, message.context, core.commit_index))
        else:
            on_request(rounds, sender, message)

    patch.setattr(ReadRounds, "on_request", answer)


def a_learners_read_needs_no_round(patch: pytest.MonkeyPatch) -> None:
    _answer_at_once(
        patch, lambda rounds, core, to: rounds._knows_commit() and to in core.configuration.learners
    )


def a_new_leader_answers_a_read_too_soon(patch: pytest.MonkeyPatch) -> None:
    _answer_at_once(patch, lambda _, core, to: core.configuration.has_quorum({core.node_id, to}))


def a_snapshot_has_the_newest_configuration(patch: pytest.MonkeyPatch) -> None:
    begin = WatchedStorage.begin_snapshot

    def with_newest(storage, index, term, configuration) -> None:
        node = storage._node
        is_own = index <= node.applier.applied_index
        begin(storage, index, term, node.core.configuration.encode() if is_own else configuration)

    patch.setattr(WatchedStorage, "begin_snapshot", with_newest)


def a_vote_in_a_transfer_ignores_the_log(patch: pytest.MonkeyPatch) -> None:
    def vote(core, sender, message, label) -> None:
        told = replace(message, last_term=message.term) if message.transfer else message
        vote_granting.on_request_vote(core, sender, told, label)

    patch.setitem(vote_granting.HANDLERS, m.RequestVote, vote)


def acknowledgements_count_by_name(patch: pytest.MonkeyPatch) -> None:
    admits = Core._admits

    def by_name(core, sender, message, storage_id, label) -> bool:
        is_of_member = sender in core.configuration.members and not core.founding.is_foreign(label)
        return admits(core, sender, message, storage_id, label) or (
            type(message) is m.AppendResponse and is_of_member
        )

    patch.setattr(Core, "_admits", by_name)


def a_replacement_votes_by_name(patch: pytest.MonkeyPatch) -> None:
    is_own = Storages.is_own

    def by_name(storages, now) -> bool:
        return is_own(storages, now) or storages._core.node_id in now.members - now.storage_ids.keys()

    patch.setattr(Storages, "is_own", by_name)


def empty_founders_ask_nobody(patch: pytest.MonkeyPatch) -> None:
    patch.setattr("raft.core.core.blank_of", lambda _: None)


def a_sole_founder_serves_on(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Founding, "_displace", lambda *_: None)


def no_founding_is_foreign(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Founding, "is_foreign", lambda *_: False)


def an_expired_call_takes_its_silence_with_it(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Link, "note_expired", lambda *_: None)


def a_member_that_stores_nothing_counts_as_healthy(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(MembersBehind, "evaluate", lambda *_: None)


def a_repeated_command_is_applied_again(patch: pytest.MonkeyPatch) -> None:
    unwrap = Sessions.unwrap

    def forgetful(sessions, index, body):
        if body is not None and body.startswith(MARK):
            *_, session_id, number, _, _ = HEAD.unpack_from(body)
            if (session := sessions.by_id.get(session_id)) is not None:
                session.last = min(session.last, number - 1)
        return unwrap(sessions, index, body)

    patch.setattr(Sessions, "unwrap", forgetful)


def a_snapshot_lacks_the_sessions(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Sessions, "encode", lambda _: b"")


def commands_go_on_during_a_lazy_snapshot(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(SnapshotExchange, "is_holding", False)


def a_sent_command_ends_as_not_applied(patch: pytest.MonkeyPatch) -> None:
    abandon, expired = ForwardingProposer._abandon, Abandonment(Reason.EXPIRED, False)
    patch.setattr(ForwardingProposer, "_abandon", lambda it, ticket, _: abandon(it, ticket, expired))


def no_disk_counts_as_slow(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(SlowDisk, "is_slow", False)


OF_LIBRARY: dict[Plant, str] = {
    a_repeated_command_is_applied_again: "applies command .* (twice|after its command)",
    a_snapshot_lacks_the_sessions: "has other sessions|applies something else|given up before its deadline",
    commands_go_on_during_a_lazy_snapshot: "has restored another state",
    a_sent_command_ends_as_not_applied: "a NotApplied",
}
OF_SERVICE: dict[Plant, str] = {
    an_expired_call_takes_its_silence_with_it: "kind='hang'.*was served 0 of",
    a_member_that_stores_nothing_counts_as_healthy: "doctor does not name",
    no_disk_counts_as_slow: "kind='slow disks'",
}
# With the words of the rule that is broken. A run that fails for another reason has found nothing.
PLANTS: dict[Plant, str] = {
    a_lease_ends_up_to_20_ms_early: "ms early",
    a_read_index_commits_what_was_not_compared: "has not compared|for committed, and it is not",
    a_learners_read_needs_no_round: "gives the read index",
    a_new_leader_answers_a_read_too_soon: "gives the read index",
    a_snapshot_has_the_newest_configuration: r"has a snapshot at \d+ with",
    a_vote_in_a_transfer_ignores_the_log: "whose log is behind",
    acknowledgements_count_by_name: "no directory that counts|which are no majority",
    a_replacement_votes_by_name: "without its storage id",
    empty_founders_ask_nobody: "founds a cluster while",
    a_sole_founder_serves_on: "the twin .* serves",
    no_founding_is_foreign: "another founding|is fenced, and right",
    **OF_LIBRARY,
    **OF_RECIPES,
    **OF_RETURNS,
    **OF_SERVICE,
}


def search(plant: Plant) -> str:
    """Says which seed is the first to find the fault, or nothing."""
    shapes = {SERVICE: OF_SERVICE, LIBRARY: OF_LIBRARY, RETURNS: OF_RETURNS, RECIPES: OF_RECIPES}
    shape = next((shape for shape, plants in shapes.items() if plant in plants), None)
    with pytest.MonkeyPatch.context() as patch:
        plant(patch)
        for seed in range(1, SEEDS + 1):
            failure = run_seed(seed, shape=shape or usual_shape(seed)).failure
            if failure and re.search(PLANTS[plant], failure):
                return f"found by seed {seed}: {failure}"
    return ""


def main(word: str = "") -> int:
    missed = 0
    for plant in PLANTS:
        if word in plant.__name__:
            found = search(plant)
            print(f"{plant.__name__}: {found or 'not found'}", flush=True)
            missed += not found
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
