"""Three faults of release 0.4, to be put back for a moment. Random runs must find each without a story.

`python -m tests.simulator.seeded.planted` tries the seeds of `make sim` that have nodes with seeds, in order.
"""

import re
import sys
from collections.abc import Callable

import pytest

from kvstore.node.seeded import directory as seeded_directory
from kvstore.node.seeded.directory import SeededDirectory
from kvstore.node.seeded.waiting import SeededWaiting
from raft.core.storages import Storages
from raft.disk import data_directory, wal
from raft.disk.data_directory import DataDirectory, make_and_hold
from raft.disk.held_directory import Held
from tests.simulator.run import run_seed
from tests.simulator.shapes import SEEDED

Plant = Callable[[pytest.MonkeyPatch], None]


def votes_count_by_name(patch: pytest.MonkeyPatch) -> None:
    """So a node that is being rebuilt can elect a stale voter."""

    def is_own(storages: Storages, configuration) -> bool:
        return configuration.storage_ids.get(storages._core.node_id) in (None, storages.own_id)

    patch.setattr(Storages, "counts", lambda *_: True)
    patch.setattr(Storages, "is_own", is_own)


def files_are_reached_by_path(patch: pytest.MonkeyPatch) -> None:
    """So a node that serves changes a volume that is mounted under it."""
    for module in (data_directory, wal):
        patch.setattr(module, "hold", lambda files, path: _by_path(path, files))
    patch.setattr(DataDirectory, "check_place", lambda _: None)


def waiting_nodes_never_look_again(patch: pytest.MonkeyPatch) -> None:
    """So they move a late volume's data aside."""
    make_way = SeededDirectory.make_way

    def move_whatever_is_there(directory: SeededDirectory) -> int:
        directory._known = directory.owner()
        return make_way(directory)

    def not_held(path, files) -> Held:
        make_and_hold(path, files)
        return _by_path(path, files)

    patch.setattr(seeded_directory, "make_and_hold", not_held)
    patch.setattr(SeededWaiting, "_has_other_data", lambda *_: False)
    patch.setattr(SeededDirectory, "make_way", move_whatever_is_there)


def _by_path(path, files) -> Held:
    return Held(path, files, lambda: False, lambda: None)


# With the words of the oracles that see the harm. A run that fails for another reason has found nothing.
PLANTS: dict[Plant, str] = {
    files_are_reached_by_path: "no committed configuration has replaced|takes intact data for damage",
    waiting_nodes_never_look_again: "no committed configuration has replaced",
    votes_count_by_name: "without its storage id|no majority of|no directory that counts",
}


def search(plant: Plant, most_runs: int) -> str:
    """Says which run is the first to find the fault, or nothing."""
    with pytest.MonkeyPatch.context() as patch:
        plant(patch)
        for number in range(1, most_runs + 1):
            failure = run_seed(2 * number, shape=SEEDED).failure
            if failure and re.search(PLANTS[plant], failure):
                return f"found by run {number}, seed {2 * number}: {failure}"
    return ""


def main() -> int:
    missed = 0
    for plant in PLANTS:
        found = search(plant, 1000)
        print(f"{plant.__name__}: {found or 'not found'}", flush=True)
        missed += not found
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
