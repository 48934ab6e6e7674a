"""Partitions and their owners: never two, soon none without one, and few that move."""

import asyncio
import copy
import random
from types import SimpleNamespace

import pytest

from kvstore.client import AsyncClient, Compare, NotHeld, Operation, Unreachable
from kvstore.client.ops.txn import Tree
from kvstore.client.steps import Change
from kvstore.protocol import leases
from kvstore.recipes import Partitioner, Share
from tests.harness.waiting import wait_for
from tests.unit.kvstore.client.lock_contenders import Store
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS, NoClient

COUNT = 16


class Member:
    """One member, step by step on a store. Owned by its test."""

    def __init__(self, store, wait_seconds=0.0):
        self.store = store
        self.wait_seconds = wait_seconds
        self.wakes = 0
        [[_, _, lease, _]] = store.apply(leases.grant_body(0, 0, 0, 10, 0))
        self.key = b"/shards/members/%x" % lease
        self.token = store.put(self.key, lease=lease)[1]
        self._lease = SimpleNamespace(id=lease)
        self.share = Share(NoClient(), b"/shards", COUNT, self)
        self.works_on = {}
        self.steps = None

    def remaining(self):
        return 10.0

    def is_held(self):
        return Compare.is_held(self.key, self.token)

    def go_on(self):
        """One step of partitions(). Between two calls of it, the member works on its partitions."""
        if self.steps is None:
            self.works_on = {}
            self.steps = Share.partitions.__wrapped__(self.share, wait_seconds=self.wait_seconds)
            self.step = next(self.steps)
            return
        if isinstance(self.step, Change):
            self.wakes += 1
            answer = True
        else:
            answer = self.store.answer(self.step)
        try:
            self.step = self.steps.send(answer)
        except StopIteration as end:
            self.works_on, self.steps = end.value, None

    def has_to_wait(self):
        return self.steps and isinstance(self.step, Change) and not self.store.has_changed(self.step)


def settle(members):
    """Lets all take steps until nobody can."""
    while able := [member for member in members if not member.has_to_wait()]:
        for member in able:
            member.go_on()


def balance(rng, members):
    """Lets all take steps until each has seen what all others did."""
    for _ in range(40 * len(members)):
        rng.choice(members).go_on()
        at_work = [number for member in members for number in member.works_on]
        assert len(at_work) == len(set(at_work)), "two members have the same partition"
    for _ in range(3):
        for member in members:
            member.go_on()
            while member.steps is not None:
                member.go_on()
    shares = [set(member.works_on) for member in members]
    assert set().union(*shares) == set(range(COUNT)) and sum(map(len, shares)) == COUNT
    assert max(map(len, shares)) - min(map(len, shares)) <= 1
    return shares


@pytest.mark.parametrize("seed", range(3))
def test_each_partition_has_one_owner_while_members_come_and_die(seed):
    rng, store = random.Random(seed), Store()
    members, tokens = [Member(store)], {}
    for _ in range(10):
        if len(members) > 1 and rng.random() < 0.5:
            dead = members.pop(rng.randrange(len(members)))
            store.revoke(dead._lease.id)
        else:
            members.append(Member(store))
        balance(rng, members)
        for member in members:
            for number, token in member.works_on.items():
                assert token >= tokens.get(number, 0)
                tokens[number] = token


def test_a_new_member_takes_a_few_of_each_and_the_rest_stays():
    rng, store = random.Random(1), Store()
    members = [Member(store) for _ in range(3)]
    before = balance(rng, members)
    members.append(Member(store))
    after = balance(rng, members)
    assert all(now <= former for now, former in zip(after, before, strict=False))


def test_a_member_that_comes_or_dies_wakes_each_other_one_once():
    """One that waits for partitions also wakes when somebody gives up some."""
    store = Store()
    members = [Member(store, wait_seconds=60.0) for _ in range(COUNT // 2)]
    settle(members)
    for member in members:
        member.wakes = 0
    members.append(Member(store, wait_seconds=60.0))
    settle(members)
    assert [member.wakes for member in members[:-1]] == [1] * (len(members) - 1)
    assert members[-1].wakes == 1, "another one gave up one partition"
    store.revoke(members.pop()._lease.id)
    settle(members)
    assert [member.wakes for member in members] == [2] * len(members)


def test_a_member_that_looked_long_ago_takes_nothing_that_another_one_has_got():
    store = Store()
    slow = Member(store)
    for _ in range(3):  # it has read members and partitions: everything is free, and it wants to take it all
        slow.go_on()
    quick = Member(store)
    while not quick.works_on:
        quick.go_on()
    while not slow.works_on:
        slow.go_on()
    guards = tuple(quick.share.is_owner(number) for number in quick.works_on)
    assert len(guards) == COUNT // 2 and store.commit(Tree(guards)).succeeded


def test_two_members_share_and_what_one_gives_up_the_other_gets(either):
    first = either.do(Partitioner(either.client(), "/shards", 3).join)
    assert sorted(either.do(first.partitions)) == [0, 1, 2]
    second = either.do(Partitioner(either.client(), "/shards", 3).join)
    assert either.do(second.partitions) == {}
    waiting = either.begin(second.partitions, wait_seconds=WAIT_SECONDS)
    kept = either.do(first.partitions, wait_seconds=WAIT_SECONDS)
    [got] = waiting.result(WAIT_SECONDS)
    assert sorted([*kept, got]) == [0, 1, 2]
    client = either.client()
    assert either.do(client.txn().when(second.is_owner(got)).then(Operation.put("/x", "new")).commit)
    with pytest.raises(NotHeld):
        first.is_owner(got)
    waiting = either.begin(second.partitions, wait_seconds=WAIT_SECONDS)
    either.do(first.leave)
    assert set(waiting.result(WAIT_SECONDS)) > {got}


@pytest.mark.nightly
def test_each_partition_has_one_owner_whichever_answer_is_lost(either, unanswered):
    clients = [either.client() for _ in range(2)]
    for client in clients:
        either.do(client.put, "/a", "1")  # opens its session
    for write in range(7):  # a lease, a member, what it takes, the same again, and what the first gives up
        with unanswered(write):
            first = either.do(Partitioner(clients[0], "/shards", 4).join)
            assert sorted(either.do(first.partitions)) == [0, 1, 2, 3]
            second = either.do(Partitioner(clients[1], "/shards", 4).join)
            kept, got = either.do(first.partitions), either.do(second.partitions)
            assert len(kept) == len(got) == 2 and sorted([*kept, *got]) == [0, 1, 2, 3]
            either.do(first.leave)
            either.do(second.leave)
        assert either.do(clients[0].prefix, "/shards").count == 0


def test_a_member_that_is_none_any_more_has_no_partitions(either):
    share = either.do(Partitioner(either.client(), "/shards", 3).join)
    assert either.do(share.partitions)
    late = share.is_owner(0)
    client = either.client()
    either.do(client.revoke_lease, share._held._lease.id)
    wait_for(share.lost.is_set)
    with pytest.raises(NotHeld):
        either.do(share.partitions)
    assert not either.do(client.txn().when(late).then(Operation.put("/x", "late")).commit)


def test_with_asyncio_the_body_of_such_a_member_is_cancelled(cluster):
    async def main():
        client = AsyncClient(cluster.endpoints)
        async with client, await Partitioner(client, "/shards", 3).join() as share:
            await client.revoke_lease(share._held._lease.id)
            await asyncio.sleep(WAIT_SECONDS)
            pytest.fail("it went on")

    with pytest.raises(NotHeld):
        asyncio.run(main())


def test_wrong_counts(either):
    for count in (0, 1001, 1.5, True):
        with pytest.raises(ValueError, match="count"):
            Partitioner(either.client(), "/shards", count)


@pytest.mark.parametrize("is_taken", [True, False], ids=["taken meanwhile", "still free"])
def test_two_threads_of_a_share_give_up_only_their_own_surplus(is_taken):
    store = Store()
    first = Member(store, 300.0)
    settle([first])
    thread, newcomer = copy.copy(first), Member(store, 300.0)
    for _ in range(3):  # it wakes, and reads the members and the partitions
        thread.go_on()
    first.steps = None
    settle([first, newcomer] if is_taken else [first])
    read = Tree((), (Operation.prefix(b"/shards/partitions/"),))
    before = store.commit(read).results[0].items
    settle([thread])
    assert store.commit(read).results[0].items == before
    assert len(before) == (COUNT if is_taken else COUNT // 2)


@pytest.mark.parametrize("answers", range(3), ids=["members", "partitions", "watch"])
@pytest.mark.parametrize("is_lost", [True, False], ids=["lost", "renewed"])
def test_an_outage_ends_a_wait_for_partitions_only_with_the_membership(answers, is_lost):
    member = Member(Store(), 300.0)
    settle([member])
    for _ in range(1 + answers):
        member.go_on()
    assert member.step.timeout_seconds == member.remaining()
    if is_lost:
        member.remaining = lambda: 0.0
        with pytest.raises(NotHeld):
            member.steps.throw(Unreachable(()))
    else:
        member.step = member.steps.throw(Unreachable(()))
        assert member.step.timeout_seconds > member.remaining()  # a slow cluster gets the whole wait
        settle([member])
