"""Keys below the name of a lock or a recipe that are no contenders hold up nobody, and hide nobody."""

import random

import pytest

from kvstore.client import HeldByAnother, KeyValue
from kvstore.client.locks import contenders
from kvstore.client.locks.contenders import contends, lock_of
from kvstore.protocol import leases
from kvstore.recipes import (
    Barrier,
    DoubleBarrier,
    Partitioner,
    Party,
    Queue,
    ReadLock,
    Semaphore,
    WriteLock,
)
from tests.harness.draws import draws
from tests.harness.waiting import wait_for
from tests.unit.kvstore.client.lock_contenders import Stepper, Store
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS, NoClient
from tests.unit.kvstore.recipes.stepping import go_on


@pytest.fixture(autouse=True)
def small_pages(monkeypatch):
    monkeypatch.setattr(contenders, "PAGE_KEYS", 3)


def litter(either, client, name):
    """Puts settings, a key with a lease and the contender for a longer name."""
    lease = either.do(client.grant_lease, 600).id
    for key in ("1", "cafe", "config", "db/a", "db/b", "db/c", "db/d", "read/me", "write/me"):
        either.do(client.put, f"{name}/{key}", "x")
    either.do(client.put, f"{name}/worker", "x", lease=lease)
    either.do(client.put, f"{name}/inner/{lease:x}", "x", lease=lease)


@pytest.mark.parametrize(
    ("key", "lease", "name"),
    [
        (b"/a/1f", 31, b"/a"),
        (b"/a/read/1f", 31, b"/a"),
        (b"/a/write/1f", 31, b"/a"),
        (b"/a/000000000000001f", 31, b"/a"),
        (b"/a/31", 31, b"/a"),  # of etcd's client for Node.js
        (b"/a/-1f", (1 << 63) - 31, b"/a"),  # of a client of etcd that chose the id -31
        (b"/a/b/1f", 31, b"/a/b"),
        (b"/a/read/write/1f", 31, b"/a/read"),
        (b"/a/1f", 30, b""),
        (b"/a/1f", 0, b""),
        (b"/a/0", 0, b""),
        (b"1f", 31, b""),
    ],
)
def test_a_contender_is_named_after_its_own_lease(key, lease, name):
    assert lock_of(key, lease) == name
    assert contends(b"/a", KeyValue(key, b"", 1, 1, 1, lease)) == (name == b"/a")


@pytest.mark.parametrize("seed", draws(range(6)))
def test_turns_are_those_of_the_contenders_whatever_lies_between_them(seed):
    rng, store, alive = random.Random(seed), Store(), []
    [[_, _, lease, _]] = store.apply(leases.grant_body(0, 0, 0, 10, 0))
    kinds = [kind(NoClient(), "/a")._contenders() for kind in (ReadLock, ReadLock, WriteLock)]
    for _ in range(60):
        for _ in range(rng.randrange(4)):
            folder = rng.choice([b"", b"/read", b"/write", b"/b", b"/b/c", b"/1"])
            store.put(b"/a%s/%x" % (folder, rng.randrange(1000, 1100)), lease=rng.choice([0, lease]))
        name, *place = rng.choice([*kinds, (b"/a",)])
        alive.append(Stepper(store, 60.0, name, *place))
        if rng.random() < 0.7 and len(alive) > 3:
            store.revoke(alive.pop(rng.randrange(3)).id)
        go_on(rng, alive)
        readers = [b"/read/" in one.contender.key for one in alive]
        assert [one.holds for one in alive] == [not at or all(readers[: at + 1]) for at in range(len(alive))]


def test_locks_and_elections_with_nested_names_are_independent(either):
    client = either.client()
    litter(either, client, "/chief")
    election = client.election("/chief")
    assert either.do(election.leader) is None
    leadership = either.do(election.campaign, "host-1", wait_seconds=0)
    assert either.do(election.leader).value == b"host-1"
    either.do(client.put, "/chief/later", "x")
    with pytest.raises(HeldByAnother):
        either.do(client.lock("/chief", wait_seconds=0).acquire)
    either.do(leadership.resign)


def test_a_reader_and_a_plain_lock_exclude_each_other(either):
    client = either.client()
    plain, reading = client.lock("/lock", wait_seconds=0), ReadLock(client, "/lock", wait_seconds=0)
    for holder, other in ((plain, reading), (reading, plain)):
        with either.holding(holder), pytest.raises(HeldByAnother, match=r"^/lock is held"):
            either.do(other.acquire)


def test_a_holder_whose_key_is_put_without_its_lease_has_lost_the_lock(either):
    client = either.client()
    held = either.do(client.election("/chief").campaign, "one")
    either.do(held.proclaim, "two")
    either.do(client.put, held.key, "three")
    wait_for(held.lost.is_set)


def test_a_semaphore_counts_its_holders_beside_large_values(either):
    client = either.client()
    litter(either, client, "/slots")
    slots = Semaphore(client, "/slots", 5, wait_seconds=0)
    held = [either.do(slots.acquire) for _ in range(4)]
    for number in range(5):
        either.do(client.put, f"/slots/large-{number}", bytes(1_000_000))
    held.append(either.do(slots.acquire))
    with pytest.raises(HeldByAnother):
        either.do(slots.acquire)


def test_a_party_and_a_barrier_know_only_their_members(either, monkeypatch):
    monkeypatch.setattr("kvstore.recipes.barrier.MAX_HOLDERS", 2)
    client = either.client()
    barrier = Barrier(client, "/party", value="host-1")
    with either.holding(barrier):
        litter(either, client, "/party")
        assert [one.value for one in either.do(Party(client, "/party").members)] == [b"host-1"]
        assert not either.do(barrier.wait, wait_seconds=0)
    assert either.do(barrier.members) == [] and either.do(barrier.wait, wait_seconds=0)


def test_a_round_begins_with_its_members_and_ends_without_them(either):
    client = either.client()
    litter(either, client, "/rounds/members")
    barrier = DoubleBarrier(client, "/rounds", 2)

    def count(_):
        return len(either.do(Party(client, "/rounds/members").members))

    for _ in range(2):
        members = [either.within(barrier, count) for _ in range(2)]
        assert max(member.result(WAIT_SECONDS) for member in members) == 2
        assert either.do(client.get, "/rounds/round") is None


def test_partitions_and_jobs_go_to_the_only_member(either):
    client = either.client()
    litter(either, client, "/films/members")
    litter(either, client, "/films/takers")
    either.do(client.put, "/films/partitions/notes/1", "x")
    share = either.do(Partitioner(client, "/films", 4).join)
    assert sorted(either.do(share.partitions)) == [0, 1, 2, 3]
    queue = Queue(client, "/films")
    taking = either.begin(queue.take)
    wait_for(lambda: bool(either.do(Party(client, "/films/takers").members)))
    either.do(queue.put, "job")
    assert taking.result(WAIT_SECONDS).value == b"job"
