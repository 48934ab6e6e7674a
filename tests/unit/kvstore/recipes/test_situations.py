"""Five situations for each recipe: contention, a lost answer, a killed leader, a holder that was stopped for
longer than its lease, and a client that was killed.

A line of RECIPES tells how a recipe is used once, from asking to giving back, and what is left in the store.
Each use of a recipe with holders has a token that no other use may have. The others count their uses in the
store, and no use may be lost or count twice.
"""

import threading
from contextlib import contextmanager
from functools import partial
from typing import NamedTuple

import pytest

from kvstore.client import AssentError, NotHeld, Operation
from kvstore.recipes import (
    Barrier,
    Counter,
    DoubleBarrier,
    Partitioner,
    Party,
    Queue,
    RateLimit,
    ReadLock,
    Semaphore,
    WriteLock,
)
from tests.harness.waiting import wait_for
from tests.unit.kvstore.client.fake_server import Plan
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS, in_thread

CLIENTS = 4
TIMES = 4
WRITES = 5  # of one use, at most


class Recipe(NamedTuple):
    make: object  # of a client
    method: str = "acquire"
    together: int = 1  # how many may hold it
    left: int = 0  # keys, when nobody uses it
    rival: object = None  # makes what has to end before it can be used; None: the same
    prepare: object = None  # does once what it needs
    give_back: str = "release"
    finish: str = "release"  # raises NotHeld if the holder has lost it
    counted: object = None  # how many uses there were, by the value of its key; None: it has holders


RECIPES = {
    "WriteLock": Recipe(partial(WriteLock, name="/x")),
    "ReadLock": Recipe(partial(ReadLock, name="/x"), together=CLIENTS, rival=partial(WriteLock, name="/x")),
    "Semaphore": Recipe(partial(Semaphore, name="/x", size=2), together=2),
    "Party": Recipe(partial(Party, name="/x"), together=CLIENTS),
    "Partitioner": Recipe(
        partial(Partitioner, name="/x", count=1),
        method="join",
        together=CLIENTS,
        give_back="leave",
        finish="leave",
    ),
    "Barrier": Recipe(partial(Barrier, name="/x"), together=CLIENTS),
    # In rounds of one. The time of a lease is short, because the next round begins after it.
    "DoubleBarrier": Recipe(partial(DoubleBarrier, name="/x", size=1, ttl_seconds=2)),
    "Queue": Recipe(
        partial(Queue, name="/x"),
        method="take",
        left=1,
        prepare=lambda either, client: either.do(Queue(client, "/x").put, "job"),
        give_back="give_back",
        finish="done",
    ),
    "Counter": Recipe(partial(Counter, name="/x"), method="add", left=1, counted=int),
    "RateLimit": Recipe(
        partial(RateLimit, name="/x", limit=1000), left=1, counted=lambda value: len(value.split()[1:])
    ),
}
HOLDERS = [name for name, recipe in RECIPES.items() if recipe.counted is None]


class Uses:
    """Counts what uses a recipe at once."""

    def __init__(self, either, recipe):
        self.either = either
        self.recipe = recipe
        self.most = 0
        self._now = 0
        self._lock = threading.Lock()

    def use(self, client):
        """Uses it once, and returns the token of this use."""
        got = self.either.do(take(self.recipe, client))
        if self.recipe.counted is not None:
            return None
        with self._inside():
            token = got.token
        self.either.do(getattr(got, self.recipe.give_back))
        return token

    @contextmanager
    def _inside(self):
        with self._lock:
            self._now += 1
            self.most = max(self.most, self._now)
        yield
        with self._lock:
            self._now -= 1

    def check(self, client, tokens):
        """After the last use."""
        left = keys(self.either, client)
        assert len(left) == self.recipe.left
        if self.recipe.counted is None:
            assert len(set(tokens)) == len(tokens)
        else:
            assert self.recipe.counted(left[0].value) == len(tokens)

    def many(self, client):
        return [self.use(client) for _ in range(TIMES)]


def take(recipe, client):
    return getattr(recipe.make(client), recipe.method)


@pytest.fixture
def client(either, name):
    client = either.client()
    if RECIPES[name].prepare is not None:
        RECIPES[name].prepare(either, client)
    return client


def keys(either, client):
    return either.do(client.prefix, "/x").items


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize("name", RECIPES)
def test_several_clients_at_once(either, client, name):
    uses = Uses(either, RECIPES[name])
    asked = [in_thread(uses.many, either.client()) for _ in range(CLIENTS)]
    tokens = [token for each in asked for token in each.result(WAIT_SECONDS)]
    assert len(tokens) == CLIENTS * TIMES and uses.most <= uses.recipe.together
    uses.check(client, tokens)


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize("name", RECIPES)
def test_an_answer_is_lost_whichever_it_is(either, client, cluster, name):
    """The write was carried out, and is asked for again: it must not count twice."""
    uses = Uses(either, RECIPES[name])
    tokens = [uses.use(client)]
    for write in range(WRITES):
        cluster.do(lambda write=write: cluster.nodes["n1"].plan.extend([None] * write + [Plan.CUT_AFTER]))
        tokens.append(uses.use(client))
    uses.check(client, tokens)


@pytest.mark.nightly
@pytest.mark.parametrize("name", RECIPES)
def test_the_leader_is_killed_after_it_committed(either, client, cluster, name):
    uses = Uses(either, RECIPES[name])
    tokens = [uses.use(client)]
    for write, leader, follower in ((0, "n1", "n2"), (1, "n2", "n3"), (2, "n3", "n1")):
        node = cluster.nodes[leader]
        cluster.do(lambda node=node, write=write: node.plan.extend([None] * write + [Plan.DIE_AFTER]))
        asked = in_thread(uses.many, client)
        wait_for(lambda node=node: not node.is_alive)
        cluster.lead(follower)
        tokens += asked.result(WAIT_SECONDS)
        cluster.revive(leader)
    uses.check(client, tokens)


def taken(either, client, recipe):
    """Holds all that there is. Returns what is held."""
    if recipe.rival is not None:
        return [either.do(recipe.rival(client).acquire)]
    return [either.do(take(recipe, client)) for _ in range(recipe.together)]


def lease_of(held):
    return getattr(held, "_held", held)._lease


@pytest.mark.parametrize("name", HOLDERS)
def test_a_holder_stands_still_for_longer_than_its_lease_lasts(either, client, name):
    """Another one has its turn, and what the former holder does afterwards changes nothing."""
    recipe, other = RECIPES[name], either.client()
    held = taken(either, client, recipe)
    waiting = either.begin(take(recipe, other))
    for each in held:
        lease_of(each)._held.expires_at = float("-inf")  # it was stopped, and renewed nothing
        either.do(other.revoke_lease, lease_of(each).id)  # the cluster did so when its time was over
    successor = waiting.result(WAIT_SECONDS)
    for each in held:
        assert each.remaining() == 0.0
        late = client.txn().when(each.is_held()).then(Operation.put("/y", "late"))
        assert not either.do(late.commit)
        wait_for(each.lost.is_set)
        with pytest.raises(NotHeld):
            either.do(getattr(each, RECIPES[name].finish if recipe.rival is None else "release"))
        assert each.token < successor.token
    either.do(getattr(successor, recipe.finish))


@pytest.mark.parametrize("name", ["WriteLock", "ReadLock", "Semaphore", "Queue"])
def test_a_client_is_killed_while_it_holds_and_another_while_it_waits(either, client, name):
    """The cluster ends their leases, and all others have their turn."""
    uses = Uses(either, RECIPES[name])
    held = taken(either, client, uses.recipe)
    waiting = [in_thread(uses.use, either.client()) for _ in range(3)]
    wait_for(lambda: len(leased(either, client)) == len(held) + 3)
    killed = {lease_of(each).id for each in held}
    for each in held:
        lease_of(each).release()  # nobody renews it any more
    [victim, *_] = [lease for lease in leased(either, client) if lease not in killed]
    for lease in (victim, *killed):
        either.do(client.revoke_lease, lease)
    ends = [each.exception(WAIT_SECONDS) for each in waiting]
    assert sorted(type(end) for end in ends if end) == [NotHeld]
    assert len(keys(either, client)) == uses.recipe.left


@pytest.mark.parametrize("name", [name for name in RECIPES if name not in HOLDERS])
def test_a_client_is_killed_before_its_write_arrives(either, client, cluster, name):
    """It has read what the write depends on. The others go on as if it had never asked."""
    uses, victim = Uses(either, RECIPES[name]), either.client()
    node = cluster.nodes["n1"]
    either.do(victim.put, "/a", "1")  # opens its session
    tokens = [uses.use(client)]
    cluster.do(lambda: node.plan.extend([Plan.LOSE] * 1000))
    asked = in_thread(uses.use, victim)
    wait_for(lambda: len(node.plan) < 1000)
    either.do(victim.close)
    assert isinstance(asked.exception(WAIT_SECONDS), AssentError)
    cluster.do(node.plan.clear)
    uses.check(client, [*tokens, *uses.many(client)])


def leased(either, client):
    return [item.lease for item in keys(either, client) if item.lease]
