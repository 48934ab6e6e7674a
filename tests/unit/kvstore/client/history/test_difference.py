"""`diff` and `revert` read what has changed, and find what a comparison of all keys finds."""

import asyncio
import random

import pytest

from kvstore import errors
from kvstore.client import AsyncClient, Operation
from kvstore.client.aio.acting_for_user import ActingClient
from kvstore.client.history import difference
from kvstore.client.history.past import differences
from kvstore.state_machine.history import reads
from tests.harness.draws import draws

KEYS = ("/app", "/app/000", "/app/001", "/app/a", "/app/a/b", "/app-x", "/app0")


def fill(client, count):
    for start in range(0, count, 50):
        puts = (Operation.put(f"/app/{number:03}", "v" * 100) for number in range(start, start + 50))
        revision = client.txn().then(*puts).commit().revision
    return revision


@pytest.mark.parametrize("ask", ["diff", "plan_revert"])
def test_one_change_costs_the_same_in_a_larger_path(cluster, client, ask):
    [node], costs = cluster.nodes.values(), []
    for count in 50, 500:
        then = fill(client, count)
        client.put("/app/007", "other")
        node.seen.clear()
        node.answered_bytes = 0
        assert getattr(client.history, ask)("/app", then)
        costs.append((len(node.seen), node.answered_bytes))
    assert costs[1][0] == costs[0][0] and costs[1][1] < 2 * costs[0][1]


def test_the_values_that_a_busy_key_had_in_between_are_not_read(cluster, client):
    [node], then = cluster.nodes.values(), fill(client, 50)
    for number in range(30):
        client.put("/app/007", str(number % 10) * 10_000)
    node.answered_bytes = 0
    assert len(client.history.diff("/app", then)) == 1 and node.answered_bytes < 20_000


@pytest.mark.parametrize("is_kept", [False, True])
@pytest.mark.parametrize("seed", draws(range(3)))
def test_the_log_gives_the_difference_of_all_keys(client, monkeypatch, seed, is_kept):
    chance = random.Random(seed)
    monkeypatch.setattr(reads, "MAX_ROWS", 3)
    monkeypatch.setattr(difference, "_KEYS_FOR_A_PAGE", 10)  # so some differences have too many pages
    if is_kept:
        client.history.keep("/app", 3600)
    states = {fill(client, 50): [*client.walk("/app")]}
    for _ in range(25):
        one, other = chance.sample(KEYS, 2)
        writes = Operation.put(one, chance.choice("xy")), Operation.delete(other)
        revision = client.txn().then(*writes).commit().revision
        states[revision] = [*client.walk("/app")]
    client.compact(floor := min(states) + 8)
    for _ in range(30):
        start, end = chance.choice([*states]), chance.choice([None, *states])
        if min(start, end or start) < floor and not is_kept:
            with pytest.raises(errors.Compacted):
                client.history.diff("/app", start, end)
        else:
            wanted = differences(states[start], states[end or max(states)])
            assert client.history.diff("/app", start, end) == wanted


def test_a_revision_that_is_yet_to_come_is_refused(client):
    now = fill(client, 50)
    for moments in (now + 1, None), (now, now + 1):
        with pytest.raises(errors.FutureRevision):
            client.history.diff("/app", *moments)


def test_a_right_to_the_keys_below_a_path_is_enough(cluster, client):
    async def main():
        async with AsyncClient(cluster.endpoints) as root, asyncio.timeout(10):
            user = ActingClient(root, (await root.users.add("web", read_prefix="/app/")).number)
            return await user.history.diff("/app", then)

    then = fill(client, 50)
    client.put("/app", "hidden")
    client.delete("/app/007")
    assert [change.key for change in asyncio.run(main())] == [b"/app/007"]
