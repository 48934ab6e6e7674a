"""The guarantees of what is held with a lease, against plain models, while programs are paused and cut off.

A holder counts for as long as its `remaining()` says that it is certain.
"""

import asyncio
from collections import Counter, defaultdict
from contextlib import contextmanager
from functools import partial

import pytest

from kvstore.recipes import Barrier, DoubleBarrier, Partitioner, Party, ReadLock, Semaphore, WriteLock

LONGEST_TTL_SECONDS = 5


class Inside(dict):
    """The model: who is in its block, and as what."""

    @contextmanager
    def block(self, held, role):
        self[id(held)] = held, role
        try:
            yield
        finally:
            del self[id(held)]

    def certain(self):
        return [role for held, role in self.values() if held.remaining()]


def ttl(world):
    return {"ttl_seconds": world.rng.choice([2, LONGEST_TTL_SECONDS])}


def patience(world):
    return {"wait_seconds": world.rng.choice([0, 1, 20])}


def storm(world, *attempts):
    for program in [world.program() for _ in range(4)]:
        for attempt in attempts:
            program.repeat(attempt, program.client)
    world.storm()


def assert_no_holder_is_left(world):
    world.run(LONGEST_TTL_SECONDS + 1)
    program = world.programs[0]
    assert [item.key for item in program.do(program.client.prefix, "/it/") if item.lease] == []


def take(world, kind, client):
    """Returns what to enter, and the number of holders that it tolerates, itself included."""
    options = ttl(world) | patience(world)
    if kind == "election":
        return client.election("/it", ttl_seconds=options.pop("ttl_seconds")).campaign("me", **options), 1
    if kind == "semaphore":
        size = world.rng.choice([2, 2, 2, 3])
        return Semaphore(client, "/it", size, **options), size
    if kind == "read and write" and world.rng.random() < 0.6:
        return ReadLock(client, "/it", **options), 100
    return (client.lock if kind == "lock" else partial(WriteLock, client))("/it", **options), 1


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize("kind", ["lock", "election", "semaphore", "read and write"])
def test_there_are_never_more_holders_than_each_of_them_allows(world, kind):
    inside, sole_tokens, entries = Inside(), [0], []

    async def hold(client):
        block, most = take(world, kind, client)
        async with block as held:
            with inside.block(held, most):
                if held.remaining():
                    assert len(inside.certain()) <= min(inside.certain())
                    assert held.token > sole_tokens[-1]
                    sole_tokens.extend([held.token] * (most == 1))
                    entries.append(most)
                await asyncio.sleep(world.any_seconds(0.01, 1.0))

    storm(world, hold, hold)
    assert len(entries) > 10
    assert_no_holder_is_left(world)


@pytest.mark.nightly
def test_a_party_lists_those_who_are_there_and_a_barrier_is_closed_while_there_are_any(world):
    inside, left_at, answers = Inside(), {}, Counter()

    async def hold(client):
        await asyncio.sleep(world.rng.uniform(0, 4))
        name = b"%d" % world.rng.getrandbits(60)
        try:
            async with world.rng.choice([Party, Barrier])(client, "/it", value=name, **ttl(world)) as held:
                with inside.block(held, name):
                    await asyncio.sleep(world.any_seconds(0.05, 2.0))
        finally:
            left_at[name] = world.now()

    async def look(client):
        before, began_at = set(inside.certain()), world.now()
        if world.rng.random() < 0.5:
            listed = {member.value for member in await Party(client, "/it").members()}
            assert before.intersection(inside.certain()) <= listed
            # A request may reach the node after a fault, and its lease then lasts once more.
            assert all(left_at.get(name, began_at) > began_at - 3 * LONGEST_TTL_SECONDS for name in listed)
        else:
            is_open = await Barrier(client, "/it").wait(**patience(world))
            assert not (is_open and before.intersection(inside.certain()))
            answers[is_open] += 1

    storm(world, hold, look)
    assert answers[True] and answers[False]
    assert_no_holder_is_left(world)


@pytest.mark.nightly
def test_a_round_has_no_more_than_its_size_and_ends_before_the_next_begins(world):
    inside, rounds, usual = Inside(), defaultdict(list), world.rng.choice([2, 3])

    async def take_part(client, size, wait_seconds):
        async with DoubleBarrier(client, "/it", size, wait_seconds=wait_seconds, **ttl(world)) as held:
            rounds[number := held._contender.round].append(size)
            with inside.block(held, number):
                assert len(rounds[number]) <= size, "too many in one round"
                assert len(set(inside.certain())) <= 1, "two rounds at a time"
                await asyncio.sleep(world.any_seconds(0.01, 0.5))
        assert number not in inside.certain(), "a block has ended before the others have finished"

    def attempt(client):
        return take_part(client, usual + (world.rng.random() < 0.05), world.rng.choice([0, 1, 5]))

    storm(world, attempt, attempt)
    assert len(rounds) > 3
    assert_no_holder_is_left(world)
    rounds.clear()
    world.finish(*(each.start(take_part, each.client, usual, 60) for each in world.programs * usual))
    assert list(rounds.values()) == [[usual] * usual] * len(world.programs)


@pytest.mark.nightly
def test_a_partition_has_one_owner_and_in_the_end_all_are_shared_evenly(world):
    count, inside, tokens = world.rng.choice([3, 16]), Inside(), Counter()

    async def work(client, count, looks, seen):
        async with Partitioner(client, "/it", count, **ttl(world)).join() as share:
            for _ in range(looks):
                own = await share.partitions(wait_seconds=world.rng.choice([0, 0.3]))
                seen.append(own)
                with inside.block(share, own):
                    owned = [number for each in inside.certain() for number in each]
                    assert len(owned) == len(set(owned))
                    for number, token in own.items() if share.remaining() else ():
                        assert token >= tokens[number]
                        tokens[number] = token
                    await asyncio.sleep(0.3)

    storm(world, lambda client: work(client, count + (world.rng.random() < 0.1), world.rng.randint(1, 9), []))
    assert tokens
    assert_no_holder_is_left(world)
    seen = [[] for _ in world.programs]
    for program, each in zip(world.programs, seen):
        program.start(work, program.client, count, 1000, each)
    world.run(5)
    last = [each[-1] for each in seen]
    assert sorted(number for own in last for number in own) == list(range(count))
    assert max(map(len, last)) - min(map(len, last)) <= 1
