"""Waiting contenders meet what the simulator's runs lack: an undo, a wipe, and a raise of the revision."""

import pytest

from kvstore import protocol
from kvstore.base.codes import RAISE_REVISION
from kvstore.client.history import undo
from kvstore.client.steps import Ask
from kvstore.errors import error_of_result
from tests.harness.memory_cluster import MemoryCluster
from tests.unit.kvstore.gateway.json.plain import Plain


class Line:
    """A holder and two contenders, which wait at the leader and at a follower."""

    def __init__(self, seed=1):
        cluster = self.cluster = MemoryCluster(seed, records_history=True)
        self.leader = cluster.leader()
        cluster.run(2)
        follower = next(name for name in cluster.names if name != self.leader)
        self.root, *self.waiters = (Plain(cluster, name) for name in (self.leader, self.leader, follower))
        self.cluster_name = self.root.ask("status")["cluster"]
        self.places = []
        for _ in range(3):
            place = {"name": "/l", "lease": self.root.ask("grant_lease", ttl=600)["lease"]}
            self.places.append(place | {"token": self.root.ask("lock", **place)["token"]})
        for waiter, place in zip(self.waiters, self.places[1:]):
            waiter.send("lock", **place, wait=60)
        assert self.answers() == [None, None]

    def key(self, number):
        return f"/l/{self.places[number]['lease']:x}"

    def answers(self):
        self.cluster.run(0.3)
        found = (waiter.answers(0) for waiter in self.waiters)
        return [each[0].get("error", "held") if each else None for each in found]

    def undo(self, revision):
        plan = self._run(undo.undo_plan_steps(revision, force=True))
        return self._run(undo.apply_steps(plan, None))

    def _run(self, steps):
        client, outcome = self.cluster.client(self.leader), None
        try:
            while True:
                step = steps.throw(outcome) if isinstance(outcome, Exception) else steps.send(outcome)
                call = step.call if isinstance(step, Ask) else step
                [result] = client.call(call.kind, [call.next_body(0)])
                outcome = error_of_result(result) if result[0] else call.decode(result)
        except StopIteration as end:
            return end.value


@pytest.mark.parametrize("op", ["delete", "put"])
def test_an_undo_gives_no_former_holder_its_place_back(op):
    line = Line()
    revision = line.root.ask(op, key=line.key(0), **({"value": ""} if op == "put" else {}))["revision"]
    assert line.answers() == ["held", None]
    line.undo(revision)
    assert line.root.ask("lock", **line.places[0])["error"] == "lock_lost"
    assert line.root.ask("lock", **line.places[1])["ok"] and line.answers() == [None, None]


def test_the_undo_of_a_claim_leaves_the_lock_with_its_holder():
    line = Line()
    line.undo(line.places[0]["token"])
    assert line.answers() == [None, None] and line.root.ask("lock", **line.places[0])["ok"]


def test_deleting_all_keys_ends_each_wait_and_its_undo_brings_no_contender_back():
    line = Line()
    line.root.ask("put", key="/l/setting", value="")
    revision = line.root.ask("delete_prefix", prefix="/")["revision"]
    assert line.answers() == ["lock_lost", "lock_lost"]
    line.undo(revision)
    assert [each["key"] for each in line.root.ask("list", prefix="/")["items"]] == ["/l/setting"]
    assert line.root.ask("lock", name="/l", lease=line.places[2]["lease"])["ok"]


def test_a_line_keeps_its_order_through_a_raise_of_the_revision():
    line = Line()
    [[code, revision]] = line.cluster.client(line.leader).call(
        protocol.WRITE, [protocol.write_body(RAISE_REVISION, 0, 0, 0, 1000)]
    )
    assert (code, revision) == (protocol.OK, 1000) and line.answers() == [None, None]
    line.root.ask("revoke_lease", lease=line.places[0]["lease"])
    assert line.answers() == ["held", None]


def test_a_contender_from_before_a_wipe_is_told_so_and_does_not_wait():
    line = Line()
    cluster = line.cluster
    for name in cluster.names:
        cluster.crash(name)
        cluster.lose_disk(name)
    for name in cluster.names:
        cluster.start(name)
    cluster.leader()
    cluster.run(2)
    for name in cluster.names:
        client, place = Plain(cluster, name), line.places[2] | {"wait": 60}
        assert client.ask("lock", **place)["error"] == "lock_lost"
        assert client.ask("lock", **place, cluster=line.cluster_name)["error"] == "wrong_cluster"
