"""The oracles can fail: classic bugs, put into the production code for a moment, are caught by a few seeds.

A handful, one for each kind of oracle; `make campaign NAME=mutants` has many more. The words are those of
the oracle that sees what is wrong: a run that fails for another reason has caught nothing.
"""

import re
from collections.abc import Callable
from typing import Any

import pytest

from kvstore.state_machine.sessions import EXPIRED, Session, Sessions
from raft.applier.applier_actor import ApplierActor
from raft.core import Core
from raft.core.configuration_history import Logged
from raft.core.entries import EntryBatch, HardState
from raft.core.follower import Follower
from raft.core.leader import Leader
from raft.core.progress import Progress
from raft.core.ready import Ready
from tests.simulator.lost_sync import sync_that_writes_and_does_not_sync
from tests.simulator.run import first_failure

# A stale read misses a write, or does not know the revision of one that it asks for.
STALE_READ = "had been told to somebody before it began|is a future revision"
MAX_SEEDS = 150
SECONDS = 6.0

Plant = Callable[[pytest.MonkeyPatch], None]


def vote_that_is_not_worth_a_write(patch: pytest.MonkeyPatch) -> None:
    ready = Core.ready

    def forgetful(core: Core) -> Ready:
        if core.term == core._saved.term:
            core._saved = HardState(core.term, core.voted_for, core._saved.commit_index)
        return ready(core)

    patch.setattr(Core, "ready", forgetful)


def answers_that_do_not_wait_for_the_sync(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Core, "send_after_sync", Core.send)


def appends_that_truncate_what_matches(patch: pytest.MonkeyPatch) -> None:
    def take(follower: Any, batch: EntryBatch, configurations: list[Logged]) -> None:
        core = follower._core
        if batch.entries:
            if batch.first_index <= core.log.last_index:
                core.truncate_from(batch.first_index)
            core.log.extend(batch)
            core.adopt(configurations)

    patch.setattr(Follower, "_take", take)


def match_that_goes_back_with_a_late_answer(patch: pytest.MonkeyPatch) -> None:
    acknowledge = Progress.acknowledge

    def late(progress: Progress, match_index: int) -> bool:
        if match_index < progress.match_index:
            progress.match_index = match_index
        return acknowledge(progress, match_index)

    patch.setattr(Progress, "acknowledge", late)


def reads_without_a_round(patch: pytest.MonkeyPatch) -> None:
    def read_index(leader: Any, context: int) -> None:
        leader._core.grant_reads([context], leader._core.commit_index)

    patch.setattr(Leader, "read_index", read_index)


def followers_that_answer_before_they_have_applied(patch: pytest.MonkeyPatch) -> None:
    def answer(applier: Any) -> None:
        while applier._waiting_reads:
            applier._answer(applier._waiting_reads.take())

    patch.setattr(ApplierActor, "_answer_waiting", answer)


def sessions_that_remember_nothing(patch: pytest.MonkeyPatch) -> None:
    def admit(sessions: Any, session_id: int, *_: int) -> Session | bytes:
        session: Session | None = sessions._sessions.get(session_id)
        return EXPIRED if session is None else session

    patch.setattr(Sessions, "admit", admit)


@pytest.mark.parametrize(
    ("plant", "words"),
    [
        (sync_that_writes_and_does_not_sync, "says that it has synced; .* is not on the disk"),
        # Who notices first, whoever sees the vote leave or whoever looks at disks, depends on the seed, too.
        (
            vote_that_is_not_worth_a_write,
            r"grants .*; on its disk is HardState|has term \d+, vote \w+; disk: HardState\(.*voted_for=None",
        ),
        (answers_that_do_not_wait_for_the_sync, r"acknowledges \d+; on its disk is \d+"),
        # What matches may have been acknowledged, or committed: it depends on the seed which is seen first.
        (
            appends_that_truncate_what_matches,
            r"acknowledges \d+; on its disk is \d+|removes (the committed )?entry \d+",
        ),
        (match_that_goes_back_with_a_late_answer, "goes back from match"),
        (reads_without_a_round, "gives the read index"),
        (followers_that_answer_before_they_have_applied, STALE_READ),
        (sessions_that_remember_nothing, r"answers .* at \d+, expected"),
    ],
)
def test_a_planted_bug_is_caught(plant: Plant, words: str, monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch)
    found = first_failure(range(1, MAX_SEEDS + 1), SECONDS, "restless")
    assert re.search(words, found), found or "no seed failed"
