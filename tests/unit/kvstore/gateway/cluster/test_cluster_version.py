"""The leader raises the cluster to the newest version that all members are known to have."""

from kvstore.base.codes import CLUSTER_VERSION
from kvstore.gateway.cluster.cluster_version import ClusterVersion, KnownVersion

OTHERS = frozenset({"n2", "n3"})


def leader(applied=2, **versions):
    asked = []
    version = ClusterVersion(lambda nodes, _: asked.extend(nodes))
    version.applied = applied
    for node, known in versions.items():
        version.hear(node, KnownVersion(known, False))
    return version, asked


def test_the_raise_waits_for_each_member_and_no_stranger_stands_in():
    assert leader(n2=4, n9=4)[0].due(OTHERS) is None
    assert leader(n2=4, n3=4)[0].due(OTHERS) == 4
    assert leader(4, n2=4, n3=4)[0].due(OTHERS) is None


def test_the_oldest_member_decides_and_may_be_this_one():
    assert leader(n2=4, n3=3)[0].due(OTHERS) == 3
    assert leader(3, n2=4, n3=3)[0].due(OTHERS) is None
    assert leader(n2=99, n3=99)[0].due(OTHERS) == CLUSTER_VERSION


def test_an_answer_counts_until_the_member_connects_again():
    version, asked = leader(n2=4, n3=4)
    version.note_connection("n3")
    assert (version.due(OTHERS), asked) == (None, ["n3"])


def test_a_lost_question_is_repeated_and_a_node_that_has_left_is_forgotten():
    version, asked = leader(n2=4, gone=4)
    for _ in range(2):
        version.tick(OTHERS)
    assert (asked, version.known) == (["n3", "n3"], {"n2": 4})
