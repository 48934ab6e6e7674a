"""Three faults of release 0.4, to be put back for a moment. Random runs must find each without a story."""

from __future__ import annotations

import pytest

from kvstore.node import seeded_directory
from kvstore.node.seeded_directory import SeededDirectory
from kvstore.node.seeded_waiting import SeededWaiting
from raft.core.storages import Storages
from raft.disk import data_directory, wal
from raft.disk.data_directory import DataDirectory, make_and_hold
from raft.disk.held_directory import Held


def votes_count_by_name(patch: pytest.MonkeyPatch) -> None:
    """So a node that is being rebuilt can elect a stale voter."""

    def is_own(storages: Storages, configuration) -> bool:
        return configuration.storage_ids.get(storages._node_id) in (None, storages.own_id)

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
