"""The guarantees of caches, settings and registries, against plain models, while programs are paused and cut
off."""

import asyncio
import itertools

import pytest
from pydantic import BaseModel

from kvstore.client import NotHeld, Operation
from kvstore.recipes import Cache, Registry, Settings


class Pair(BaseModel):
    left: int
    right: int


@pytest.mark.nightly
@pytest.mark.parametrize("kind", ["cache", "settings"])
def test_a_copy_shows_whole_transactions_never_goes_back_and_catches_up(world, kind):
    numbers, acknowledged, looks = itertools.count(1), [0], []

    async def write(client, is_valid=True):
        value = str(next(numbers)) if is_valid else "no number"
        written = (
            await client.txn()
            .then(*(Operation.put(f"/it/{name}", value) for name in Pair.model_fields))
            .commit()
        )
        acknowledged.extend([int(value)] if is_valid else [])
        if world.rng.random() < 0.2:
            await client.compact(written.revision)

    def number_in(copy):
        left, right = (copy["left"], copy["right"]) if kind == "cache" else dict(copy.current).values()
        assert left == right
        return int(left)

    async def follow(client):
        known = acknowledged[-1]
        async with Cache(client, "/it") if kind == "cache" else Settings(client, "/it", Pair) as copy:
            for _ in range(30):
                assert number_in(copy) >= known
                known, latest = number_in(copy), acknowledged[-1]
                looks.append(known)
                if world.rng.random() < 0.2 and await copy.catch_up():
                    known = latest
                await asyncio.sleep(world.any_seconds(0.001, 1.0))

    async def write_any(client):
        if kind == "settings" and world.rng.random() < 0.3:
            await write(client, is_valid=False)
        await write(client)

    writer = world.program()
    writer.do(write, writer.client)
    writer.repeat(write_any, writer.client)
    for program in [world.program() for _ in range(3)]:
        program.repeat(follow, program.client)
    world.storm(30)
    assert len(set(looks)) > 5


def test_an_instance_is_found_while_it_is_registered_and_healthy(world):
    registered, is_healthy = {}, {}

    async def serve(client, address, seconds):
        registry = Registry(client, "/it", ttl_seconds=world.rng.choice([2, 5]))
        async with registry.register("web", address, is_healthy=lambda: is_healthy[address]) as instance:
            registered[address] = instance
            try:
                if not instance.token:  # it was never healthy
                    with pytest.raises(NotHeld):
                        instance.is_held()
                await asyncio.sleep(seconds)
            finally:
                del registered[address]

    def certain():
        return {(address, each.token) for address, each in registered.items() if each.is_registered}

    async def find(client):
        is_healthy[world.rng.choice(sorted(is_healthy))] = world.rng.random() < 0.7
        before = certain()
        async with Registry(client, "/it").find("web") as found:
            assert {address for address, _ in before & certain()} <= set(found)

    for number, program in enumerate(world.program() for _ in range(4)):
        is_healthy[address := b"host-%d" % number] = number > 0
        program.repeat(serve, program.client, address, 2 + number)
        program.repeat(find, program.client, rest_seconds=2)
    world.storm(30)
    for program, address in zip(world.programs[1:], list(is_healthy)[1:]):
        program.start(serve, program.client, address, 1000)
    found = program.do(Registry(program.client, "/it").find("web").start)
    is_healthy.update({b"host-1": False, b"host-2": True, b"host-3": True})
    world.run(6)
    assert sorted(found) == [b"host-2", b"host-3"]
