"""Times, authors and kept paths against a plain model, in seeded random histories."""

from collections import Counter
from random import Random

import pytest

from kvstore.base import codes
from kvstore.state_machine import children, long_range_reads
from kvstore.state_machine.history import reads as history_reads
from kvstore.state_machine.history import snapshot_items
from kvstore.state_machine.history.history import History
from kvstore.store import stamps
from kvstore.store.kept import KeptView
from tests.unit.kvstore.state_machine.model_history import DATE_MS, STEPS, HistoryPair, check_all

GROUPS = 4
SEEDS_PER_GROUP = 4
LENGTH = 600
# The model would prove little if these were never met.
EXPECTED = {
    *("backups", "snapshots", "later pages", "disturbed steps", "kept rows", "kept reads", "kept moments"),
    *("rows of an author", "purged values", "runs of puts"),
}


def shrink(patch: pytest.MonkeyPatch, chance: Random) -> None:
    """Makes steps, pages and chunks so small that a few keys need many of them."""
    for module, name, sizes in (
        (history_reads, "MAX_ROWS", [1, 3, 2048]),
        (history_reads, "STEP_KEYS", [1, 2]),
        (history_reads, "NARROW_KEYS", [0, 3, 4096]),
        (history_reads, "MAX_SCANNED_VERSIONS", [4, 30]),
        (snapshot_items, "BATCH_BYTES", [1, 1000]),
        (stamps, "CHUNK_RUNS", [1, 5]),
        (long_range_reads, "SLICE_KEYS", [2]),
        (children, "STEP_KEYS", [2]),
    ):
        patch.setattr(module, name, chance.choice(sizes))
    patch.setattr(KeptView.slice_as_of, "__defaults__", (2,))


def played(seed: int, patch: pytest.MonkeyPatch) -> HistoryPair:
    chance, pair = Random(seed), HistoryPair()
    if seed % SEEDS_PER_GROUP:
        shrink(patch, chance)
    sign_puts = History.sign_puts
    patch.setattr(History, "sign_puts", lambda *each: (pair.met.update(["runs of puts"]), sign_puts(*each)))
    if seed % 3 == 0:  # as in a new cluster; the others have revisions without stamps
        pair.lead(codes.BEGIN_HISTORY, DATE_MS)
    for number in range(LENGTH):
        if pair.model.began and pair.machine.cluster_version < 3:
            pair.lead(codes.SWITCH_RULES, 3)
        chance.choice(STEPS)(pair, chance)
        if number % 150 == 149:
            check_all(pair, chance)
    return pair


@pytest.mark.parametrize("group", range(GROUPS))
def test_random_histories_have_the_stamps_and_kept_changes_of_a_plain_model(group: int) -> None:
    met = Counter[str]()
    for seed in range(group * SEEDS_PER_GROUP, (group + 1) * SEEDS_PER_GROUP):
        with pytest.MonkeyPatch.context() as patch:
            met += played(seed, patch).met
    assert met.keys() >= EXPECTED
