"""Foundings that rival each other, and how a newcomer's storage id gets into the log."""

import pytest

from raft.core import Role
from raft.core.entries import EntryKind
from raft.core.label import Label
from raft.core.messages import FROM_LEADERS, AppendEntries, AppendResponse, Heartbeat
from tests.unit.raft.core.changes import ask, grown
from tests.unit.raft.core.network import Mail, Network
from tests.unit.raft.core.shipped import id_of


class Rivalry(Network):
    """What the `unheard` nodes send as leaders stays in `late`."""

    def __init__(self) -> None:
        super().__init__("abc")
        self.unheard = {"a"}
        self.late: list[Mail] = []

    def deliver(self, mail: Mail) -> None:
        if mail[0] in self.unheard and type(mail[2]) in FROM_LEADERS:
            self.late.append(mail)
        else:
            super().deliver(mail)

    def depose(self, name: str) -> None:
        for _ in range(3):
            self[name].check_quorum()
        assert self[name].role is Role.FOLLOWER


def test_a_no_op_after_a_founding_binds_nobody_to_it() -> None:
    network = Rivalry()
    first = network.elect("a")
    network.depose("a")
    network.elect("a")
    assert [kind for _, kind, _ in first.log.slice(1, 2)] == [EntryKind.CONFIGURATION, EntryKind.NOOP]
    network.depose("a")
    network.isolate("a")
    real = network.elect("b")
    real.propose([b"x"])
    network.heal()
    network.heartbeats(3)
    assert (first.leader_id, first.configuration.founding) == ("b", real.configuration.founding)
    assert network.applied["a"] == network.applied["b"] and len(network.applied["a"]) == 2


def test_a_voter_keeps_an_acknowledged_founding_when_it_hears_the_leader_of_an_older_term() -> None:
    network = Rivalry()
    network.elect("a")
    late = [mail for mail in network.late if mail[1] == "c"]
    network.isolate("a")
    network.unheard = {"b"}
    real, voter = network.elect("b"), network["c"]
    Network.deliver(network, next(mail for mail in network.late if mail[:2] == ("b", "c")))
    network.settle()  # b commits, and c does not hear of that
    assert network.sent(AppendResponse, "c") and (real.commit_index, voter.commit_index) == (1, 0)
    network.cut_links.clear()
    network.unheard = set()
    assert type(late[0][2]) is AppendEntries
    network.deliver(late[0])
    assert (voter.leader_id, voter.configuration.founding) == ("b", real.configuration.founding)
    network.heartbeats(3)
    assert voter.commit_index == 1 and not voter.is_withdrawn


def test_an_uncommitted_founding_is_given_up_for_a_leader_that_knows_another_directory() -> None:
    """Otherwise that leader takes the node for one of another cluster, and cannot renew it."""
    first = Rivalry().elect("a")
    label = Label("0123456789abcdef", is_bound=True, receiver_id=id_of("a") + 1)
    first.step("b", Heartbeat(1, 0, 0), id_of("b"), label)
    assert first.founding.label().founding is None and first.last_index == 0
    assert first.leader_id is None and not first.may_campaign()


def test_a_leader_that_was_not_told_a_newcomers_id_records_it_before_the_newcomer_votes() -> None:
    network = Network("abc", knows_newcomers=False)
    leader = network.elect("a")
    grown(network, "d")
    steps = [step for _, step in leader.configurations.after(1)]
    assert [(step.storage_ids.get("d"), "d" in step.voters) for step in steps] == [
        (None, False),
        (id_of("d"), False),
        (id_of("d"), True),
    ]


@pytest.mark.parametrize("by_name", [False, True])
def test_a_cluster_is_founded_changes_its_voters_and_outlives_its_leader(by_name: bool) -> None:
    network = Network("abc", by_name=by_name)
    network.elect("a").propose([b"x"])
    network.settle()
    grown(network, "d")
    ask(network["a"], "remove", "b")
    network.settle()
    network.isolate("a")
    network.restart("c")
    leader = network.elect("d")
    leader.propose([b"y"])
    network.settle()
    assert [body for _, kind, body in network.applied["c"] if kind == EntryKind.COMMAND] == [b"x", b"y"]
    assert leader.configuration.storage_ids.keys() == (set() if by_name else {*"acd"})
