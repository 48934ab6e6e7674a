"""A cluster whose leader and losses the tests decide."""

from contextlib import contextmanager

import pytest

from kvstore.client.blocking import lowlevel
from tests.harness.waiting import wait_for
from tests.unit.kvstore.client.fake_server import Plan
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS, in_thread
from tests.unit.kvstore.recipes.timed_cluster import TimedCluster


@pytest.fixture
def cluster():
    with TimedCluster(lambda: lowlevel.time.time()) as cluster:
        yield cluster


@pytest.fixture(params=[Plan.CUT_AFTER, Plan.DIE_AFTER], ids=["lost answer", "killed leader"])
def unanswered(request, cluster):
    """`with unanswered(2): …` commits the third write in the block, whose answer is lost. It may be lost with
    the leader, and then another node leads."""

    @contextmanager
    def unanswered(write):
        leader, follower = cluster.leader, {"n1": "n2", "n2": "n3", "n3": "n1"}[cluster.leader]
        node = cluster.nodes[leader]
        cluster.do(lambda: node.plan.extend([None] * write + [request.param]))

        def follow():
            wait_for(lambda: not node.plan)
            if request.param is Plan.DIE_AFTER:
                cluster.lead(follower)
                cluster.revive(leader)

        following = in_thread(follow)
        yield
        following.result(WAIT_SECONDS)

    return unanswered
