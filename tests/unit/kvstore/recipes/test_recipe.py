"""One class serves both clients: what each of them gets from a recipe."""

import asyncio
import inspect
from copy import deepcopy

import pytest

from kvstore.client import AsyncClient, Client, both
from kvstore.client.steps import CustomStep, Sleep
from kvstore.errors import EmptyKey, KeyNotFound
from kvstore.recipes import Cache, Counter, Partitioner, Queue, RateLimit, ReadLock, Registry
from kvstore.recipes.recipe_base import Recipe


class Told(Recipe):
    """Tells what its steps were told."""

    told = ()

    @both.steps
    def ask(self, what):
        """Asks it."""
        try:
            return (yield what)
        except BaseException as error:
            self.told = (type(error), (yield Sleep()) > 0.0)
            raise


class Refused(CustomStep):
    def block(self):
        raise KeyNotFound(b"/x")

    async def wait(self):
        raise KeyNotFound(b"/x")


def test_a_method_returns_what_its_steps_return_and_they_can_clean_up(either):
    recipe = Told(either.client(), "/x")
    assert either.do(recipe.ask, Sleep()) > 0.0
    with pytest.raises(KeyNotFound):
        either.do(recipe.ask, Refused())
    assert recipe.told == (KeyNotFound, True)


def test_a_cancelled_coroutine_cleans_up(cluster):
    async def main():
        async with AsyncClient(cluster.endpoints) as client:
            recipe = Told(client, "/x")
            asking = asyncio.create_task(recipe.ask(Sleep(1000.0)))
            await asyncio.sleep(0)
            asking.cancel()
            with pytest.raises(asyncio.CancelledError):
                await asking
            return recipe.told

    assert asyncio.run(main()) == (asyncio.CancelledError, True)


def test_help_and_editors_see_a_method(either):
    assert inspect.getdoc(Told.ask) == "Asks it."
    assert list(inspect.signature(Counter(either.client(), "/n").add).parameters) == ["number"]


def test_names(either):
    client = either.client()
    for name in ("", b"", "/", "//"):
        with pytest.raises(EmptyKey, match="Counter needs a name"):
            Counter(client, name)
    with pytest.raises(TypeError):
        Counter(client, 5)
    with pytest.raises(TypeError, match="client: expected a Client or an AsyncClient"):
        Counter("/n", client)


def test_the_wrong_kind_of_block_is_told_the_right_one(either):
    """Otherwise the block would begin without what it asks for."""

    def recipes_of(either, client):
        either.do(Queue(client, "/queue").put, "a")
        yield from (ReadLock(client, "/lock"), RateLimit(client, "/rate", 1), Cache(client, "/app"))
        yield either.do(Queue(client, "/queue").take)
        yield either.do(Partitioner(client, "/shards", 1).join)
        yield either.do(Registry(client, "/services").register, "web", "h1:80")

    async def awaited():
        async with recipe:
            pytest.fail("it began")

    for recipe in recipes_of(either, either.client()):
        if either.is_awaited:
            with pytest.raises(TypeError, match=f"this {type(recipe).__name__} .*use `async with`"), recipe:
                pytest.fail("it began")
        else:
            with pytest.raises(TypeError, match=f"this {type(recipe).__name__} .*use `with`"):
                asyncio.run(awaited())


def test_a_function_that_would_end_before_its_body_begins_is_refused(either):
    def generator():
        yield

    async def asynchronous_generator():
        yield

    async def coroutine():
        pass

    client = either.client()
    for decorator in (ReadLock(client, "/lock"), RateLimit(client, "/rate", 1), client.lock("/lock")):
        with pytest.raises(TypeError, match="coroutine functions"):
            decorator(print if either.is_awaited else coroutine)
        for function in (generator, asynchronous_generator):
            with pytest.raises(TypeError, match="a generator runs after the call"):
                decorator(function)


def test_a_coroutine_function_that_nobody_would_await_is_refused(either):
    """An instance would count as healthy because a coroutine is there."""

    async def function(*_):
        return False

    client = either.client()
    registry = Registry(client, "/services")
    if either.is_awaited:
        assert not either.do(registry.register, "web", "h1:80", is_healthy=function).is_registered
        Cache(client, "/app", on_change=function)
    else:
        with pytest.raises(TypeError, match="is_healthy: expected a function that nobody has to await"):
            registry.register("web", "h1:80", is_healthy=function)
        with pytest.raises(TypeError, match="on_change"):
            Cache(client, "/app", on_change=function)
        with pytest.raises(TypeError, match="on_batch"):
            client.watch("/app", on_batch=function)


def test_a_copy_in_another_process_works_unless_it_belongs_to_this_one(cluster):
    """`multiprocessing` copies the arguments of a worker."""
    with Client(cluster.endpoints) as client:
        counter = deepcopy(Counter(client, "/n"))
        with counter._client:
            assert [counter.add(), Counter(client, "/n").add()] == [1, 2]
        Queue(client, "/queue").put("a")
        registration = Registry(client, "/services").register("web", "h1:80")
        for own in (Cache(client, "/app"), registration, Queue(client, "/queue").take()):
            with pytest.raises(TypeError, match="cannot be copied to another process"):
                deepcopy(own)


def test_a_recipe_works_in_a_part_of_the_store(either):
    client = either.client()
    part = client.under("/app")
    assert [either.do(Counter(part, "/n").add), either.do(Counter(client, "/app/n").add)] == [1, 2]
    with either.holding(ReadLock(part, "/lock")) as held:
        [item] = either.do(client.prefix, "/app/lock/").items
        assert item.create_revision == held.token
    assert either.do(client.prefix, "/app/lock/").count == 0
