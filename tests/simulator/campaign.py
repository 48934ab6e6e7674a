"""Many seeds on all cores, and whether together they went where they should have gone.

A campaign in which some trouble never came proves nothing about it: so every kind of trouble and every
important path has a counter, and one that stays at zero fails the campaign.
"""

from collections import Counter
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from multiprocessing import get_context

from tests.simulator.beginnings.run import OF_THE_LIBRARY, OF_THE_SERVICE
from tests.simulator.run import Outcome, run_seed
from tests.simulator.shapes import BEGINNINGS, DRAWN, RETURNS, SEEDED

# What must have happened at least once in a campaign of a few hundred seeds.
EXPECTED = (
    "ambush disk",
    "ambush error",
    "ambush send",
    "applier behind",
    "attempt timed out",
    "blackout",
    "clock jump",
    "clog",
    "change add_learner",
    "change add_voter",
    "change demote",
    "change move",
    "change promote",
    "change remove",
    "change replace",
    "change set",
    "committed entries",
    "compacted",
    "compactions",
    "configuration",
    "configuration rolled back",
    "date jump",
    "death during start",
    "done children",
    "done clear",
    "done compact",
    "done delete",
    "done get",
    "done list",
    "done past",
    "done put",
    "done read txn",
    "done txn",
    "disk failed",
    "frame clogged",
    "clog overtaken",
    "frame cut off",
    "frame duplicated",
    "frame lost",
    "frame overtaken",
    "hedged",
    "connection reset",
    "joint configuration",
    "kept changes expired",
    "killed",
    "killed behind a frame",
    "late answer",
    "leader",
    "lease expired",
    "lease granted",
    "lease renewed",
    "lease revoked",
    "operation given up",
    "partition bridge",
    "partition deaf",
    "partition halves",
    "partition isolate",
    "partition mute",
    "partition one way",
    "partition ring",
    "pause",
    "power loss",
    "quota exceeded",
    "reads",
    "put with a lease",
    "recovery differs from the last sync",
    "refused conflict_with_leader",
    "refused no_leader",
    "refused not_leader",
    "refused outcome_unknown",
    "refused overloaded",
    "refused transferring",
    "repeated commands",
    "restart from a snapshot",
    "runs of all together",
    "runs with writes after",
    "runs with writes before",
    "runs with writes during",
    "sent AppendEntries",
    "sent AppendRejected",
    "sent AppendResponse",
    "sent Heartbeat",
    "sent HeartbeatResponse",
    "sent InstallSnapshot",
    "sent InstallSnapshotResponse",
    "sent PreVoteResponse",
    "sent ReadIndexRefused",
    "sent ReadIndexRequest",
    "sent ReadIndexResponse",
    "sent Removed",
    "sent RequestPreVote",
    "sent RequestVote",
    "sent TimeoutNow",
    "sent VoteResponse",
    "session expired",
    "slow sync",
    "snapshot installed",
    "snapshot taken",
    "stamps with a message",
    "state of an installed snapshot",
    "swap refused",
    "swapped",
    "time of a leader is behind",
    "transfer",
    "trouble for the leader",
    "truncation",
    "watch",
    "watch batches",
    "watch compacted",
    "watch gaps",
    "watch moves",
    "watch new epochs",
    "watch of a tree",
    "watch overflows",
    "watch pulse",
    "watch resumed",
    "watch silences",
    "watcher's connection ended",
    "writes",
)
EXPECTED_WITH_SEEDS = (
    "all volumes late",
    "all volumes lost",
    "command DemoteMember",
    "command MoveLeader",
    "command PromoteMember",
    "command RemoveMember",
    "command ReplaceMember",
    "command WantVoters",
    "damage found",
    "data given up",
    "directory changed",
    "name unknown",
    "new address",
    "new node",
    "restored",
    "silence over",
    "strike at configuration",
    "strike at joined",
    "strike at transfer begun",
    "volume returns under a running node",
    "volume vanishes under a running node",
    "volume wiped",
)
EXPECTED_OF_BEGINNINGS = (
    *(f"service from {how}" for how in OF_THE_SERVICE),
    *(f"library from {how}" for how in OF_THE_LIBRARY),
    "another cluster founded",
    "command Expired",
    "command NotLeader",
    "command answered",
    "command applied after its error",
    "deaf to one kind",
    "disk lost",
    "disk returns",
    "first leader unheard",
    "founding given up",
    "most disks lost",
    "query answered",
    "revision raised",
    "sent Forward",
    "session of a replica evicted",
    "sole founder rejoins",
    "sole founder stopped",
    "stall",
    "strike at first entries",
    "strike at founding committed",
)
EXPECTED_OF_RETURNS = (
    "event of a bare subscriber",
    "lease ended after an outage",
    "local read refused during a replay",
    "local read without a leader",
)
# More than one run in a hundred that the second check could not decide is a failure to look.
MAX_UNDECIDED = 0.01


def missing_coverage(counts: Counter[str], expected: tuple[str, ...] = EXPECTED) -> list[str]:
    """What never happened, or too seldom."""
    missing = [name for name in expected if not counts[name]]
    runs = counts["runs"]
    if counts["undecided histories"] > MAX_UNDECIDED * runs:
        missing.append(f"a verdict on {counts['undecided histories']} histories")
    if counts["runs with writes after"] < runs:
        missing.append(f"a write after healing, in {runs - counts['runs with writes after']} runs")
    return missing


def usual_shape(seed: int) -> str:
    if seed % 50 == 25:  # only one drawn swarm in 32 has all together, so a short campaign may miss it
        return "together"
    if seed % 20 == 19:
        return RETURNS
    if seed % 10 in (1, 4, 7):
        return BEGINNINGS
    if seed % 10 == 3:  # with the drawn timeouts, an idle leader never slows its heartbeats
        return "default-timeouts"
    return DRAWN if seed % 2 else SEEDED


def _run(seed: int, seconds: float, shape: str | None) -> Outcome:
    return run_seed(seed, seconds, shape=shape or usual_shape(seed))


class Campaign:
    """Owned by whoever wants to know."""

    def __init__(
        self, first: int, count: int, seconds: float, workers: int, shape: str | None = None
    ) -> None:
        self._seeds = range(first, first + count)
        self._seconds = seconds
        self._workers = workers
        self._shape = shape
        self.failures: list[Outcome] = []
        self.counts: Counter[str] = Counter()
        self.simulated_seconds = 0.0

    def run(self, tell: Callable[[Outcome], None]) -> None:
        """Every seed; `tell` hears of each when it is done, in order of the seeds."""
        # Spawned, not forked: a process begins with nothing of this one's.
        with ProcessPoolExecutor(self._workers, mp_context=get_context("spawn")) as pool:
            run = partial(_run, seconds=self._seconds, shape=self._shape)
            for outcome in pool.map(run, self._seeds, chunksize=4):
                self._note(outcome)
                tell(outcome)

    def missing(self) -> list[str]:
        """What never happened, or too seldom. In runs of one kind much cannot: of them nothing is missed."""
        expected = EXPECTED + EXPECTED_WITH_SEEDS + EXPECTED_OF_BEGINNINGS + EXPECTED_OF_RETURNS
        return missing_coverage(self.counts, expected) if self._shape is None else []

    def _note(self, outcome: Outcome) -> None:
        self.counts.update(outcome.counts)
        self.counts["runs"] += outcome.failure is None
        self.simulated_seconds += outcome.simulated_seconds
        if outcome.failure is not None:
            self.failures.append(outcome)
