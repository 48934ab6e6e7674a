"""The cluster version that a node names for the entries that an archiver follows."""

import msgpack
import pytest

from kvstore.base.codes import CLUSTER_VERSION
from kvstore.gateway.cluster.cluster_version import VersionApplied
from kvstore.gateway.snapshot_requests import SnapshotRequests
from kvstore.protocol.history import version_body
from raft.snapshot_actor_messages import EntriesData

RAISE = version_body(CLUSTER_VERSION, 1_800_000_000_000)


@pytest.mark.parametrize(
    ("raised_at", "first_index", "data", "is_new"),
    [(9, 5, b"put", False), (9, 5, RAISE, True), (9, 10, b"put", True), (0, 5, b"put", True)],
)
def test_entries_that_end_before_the_raise_name_the_former_version(raised_at, first_index, data, is_new):
    answers = []
    requests = SnapshotRequests("n1", 1, send=answers.append, answer=lambda _, result: answers.append(result))
    requests.applied = VersionApplied(CLUSTER_VERSION, raised_at)
    requests.handlers[EntriesData](EntriesData(1, 1, data, first_index))
    assert msgpack.unpackb(answers[0])[1] == CLUSTER_VERSION - (not is_new)
