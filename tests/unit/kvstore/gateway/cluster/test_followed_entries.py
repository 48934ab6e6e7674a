"""The cluster version that a node names for the entries that an archiver follows."""

import msgpack
import pytest

from kvstore.gateway.cluster.cluster_version import VersionApplied
from kvstore.gateway.cluster.snapshot_requests import SnapshotRequests
from kvstore.protocol.history import version_body
from raft.snapshot_actor_messages import EntriesData

TO_6, TO_7 = (version_body(version, 1_800_000_000_000) for version in (6, 7))


@pytest.mark.parametrize(
    ("raises", "first_index", "data", "named"),
    [
        ([(9, 6, 7)], 5, b"put", 6),
        ([(9, 6, 7)], 5, TO_7, 7),
        ([(9, 6, 7)], 10, b"put", 7),
        ([], 5, b"put", 7),
        ([(9, 5, 7)], 5, b"put", 5),
        ([(9, 5, 6), (20, 6, 7)], 5, b"put", 5),
        ([(9, 5, 6), (20, 6, 7)], 9, TO_6, 6),
        ([(9, 5, 6), (20, 6, 7)], 10, b"put", 6),
    ],
)
def test_entries_that_end_before_a_raise_name_the_former_version(raises, first_index, data, named):
    answers = []
    requests = SnapshotRequests("n1", 1, send=answers.append, answer=lambda _, result: answers.append(result))
    requests.applied = VersionApplied(7, tuple(raises))
    requests.handlers[EntriesData](EntriesData(1, 1, data, first_index))
    assert msgpack.unpackb(answers[0])[1] == named
