"""Millions of leases, at a small size: no step looks at all, and those of keys delay no lock."""

import random
from collections import Counter

import msgpack
import pytest

from kvstore import protocol
from kvstore.base.codes import BAD_REQUEST, MAY_LOCK
from kvstore.protocol import leases as bodies
from kvstore.protocol.history import version_body
from kvstore.protocol.limits import lease_owners_body
from kvstore.protocol.recipes import OWN_LEASES, SPARE_LEASES
from kvstore.state_machine import lease_expiry, lease_table, leases
from kvstore.state_machine.lease_table import NEVER_MS, Block
from kvstore.state_machine.leases import Leases
from tests.harness.counted_calls import calls_of
from tests.unit.kvstore.state_machine.lease_keepers import Cluster, expiries
from tests.unit.kvstore.state_machine.recipes.recipe_log import START_MS, RecipeLog, body_of, put_ttl


@pytest.fixture(autouse=True)
def small_blocks(monkeypatch):
    monkeypatch.setattr(lease_table, "BLOCK_LEASES", 8)


def puts(count, ttl=10):
    return [body_of(put_ttl(b"/%05d" % number, ttl=ttl)) for number in range(count)]


@pytest.mark.parametrize("seed", range(4))
def test_leases_are_what_a_dict_would_hold_also_in_a_frozen_view(seed):
    chance, found, views = random.Random(seed), Leases(), []
    model: dict[int, list[int]] = {}  # a lease's state without its id
    for index in range(1, 1500):
        lease = chance.choice([0, SPARE_LEASES.start, OWN_LEASES, 2**62]) + chance.randint(1, 40)
        now, found_free = found.time_ms, found.free_id(lease)
        assert found_free == next(each for each in range(lease, lease + 99) if each not in model)
        if lease not in model and chance.random() < (0.9 if index % 500 < 250 else 0.05):
            model[lease] = [chance.randint(2, 9), 0, index, chance.randrange(3)]
            found.grant(lease, model[lease][0], index, model[lease][3])
        elif lease in model and chance.random() < 0.7:
            del model[lease]
            found.drop(lease)
        elif found.renew(lease, index):
            model[lease][1:3] = 0, index
        if chance.random() < 0.1:
            found.follow(index // 40)
            found.tick([now := now + 500], [index - 3], index)
            for state in model.values():
                if 0 < state[2] <= index - 3:
                    state[1:3] = now + 1000 * state[0], 0
            ends = {lease: state[1] for lease, state in model.items() if state[1]}
            assert sorted(found.ended(now)) == sorted(lease for lease in ends if ends[lease] <= now)
            assert found.next_end_ms <= min((end for end in ends.values() if end > now), default=NEVER_MS)
            assert found.ordinary_ids() == sorted(lease for lease in model if not found.is_of_key(lease))
            of_keys = Counter(state[3] for lease, state in model.items() if found.is_of_key(lease))
            assert [found.of_keys.held_by(owner) for owner in range(3)] == [of_keys[n] for n in range(3)]
            views.append((found.frozen(), [(lease, *model[lease]) for lease in sorted(model)]))
    for view, expected in views:
        assert [*view] == expected


def test_the_leases_that_outlive_their_neighbours_share_blocks():
    found = Leases()
    for lease in range(1, 801):
        found.grant(lease, 10, lease)
    for lease in range(1, 801):
        if lease % 20:
            found.drop(lease)
    assert len(found.frozen_blocks()) <= len(found) // 2


def test_the_start_of_a_snapshot_and_the_end_of_a_load_look_at_no_lease():
    costs = []
    for count in (20, 400):
        log = RecipeLog(7)
        log.apply(*puts(count))
        log.tick(1)
        restorer = RecipeLog(7).machine.restorer()
        restorer.feed(b"".join(log.machine.snapshot()))
        costs.append(calls_of(restorer.finish) + calls_of(lambda log=log: next(log.machine.leases.frozen())))
    assert costs[1] < costs[0] + 20


def test_locks_end_first_and_few_expiries_of_keys_wait_in_the_log(monkeypatch):
    monkeypatch.setattr(leases, "ENDING_KEY_LEASES", 20)
    cluster = Cluster()
    cluster.apply(version_body(7, START_MS), *puts(300))
    shared, newest = OWN_LEASES + 2, OWN_LEASES + 301
    cluster.apply(protocol.put_body(0, 0, 0, b"/lock/%x" % shared, b"", lease=shared))
    cluster.grant(10, 2**62)
    cluster.lead(0)
    cluster.run(9.9)
    cluster.stuck = []
    cluster.run(0.5)
    named = [lease for body in expiries(cluster.stuck) for lease in msgpack.unpackb(body[1:])[2:]]
    assert named[:2] == [2**62, shared] and newest in named and len(named) <= 2 + 20 + 8
    cluster.commit_again()
    cluster.run(300 / 20 * lease_expiry.LOOK_SECONDS)
    assert cluster.log.ids() == []


def test_a_search_for_ended_leases_reads_few_blocks(monkeypatch):
    monkeypatch.setattr(leases, "SEARCHED_BLOCKS", 5)
    log, searched, search = RecipeLog(7), [], Block.search
    log.apply(*(body_of(put_ttl(b"/%d" % number, ttl=2 if number % 4 else 99)) for number in range(400)))
    log.tick(0)
    monkeypatch.setattr(Block, "search", lambda *given: searched.append(1) or search(*given))
    assert log.machine.leases.ended(1999) == searched == []
    assert log.machine.leases.ended(2000) and len(searched) <= 5 + 3
    assert log.machine.leases.next_end_ms <= 2000


def test_many_renewals_get_a_tick_at_once(monkeypatch):
    monkeypatch.setattr(lease_expiry, "MANY_RENEWALS", 10)
    cluster = Cluster()
    cluster.grant(10, 1)
    cluster.lead(0)
    cluster.run(0.01)
    cluster.apply(*(bodies.grant_body(0, 0, 0, 10) for _ in range(11)))
    cluster.run(lease_expiry.LOOK_SECONDS)
    assert cluster.log.machine.leases.unseen_count == 0


@pytest.mark.parametrize("body", [bodies.list_body(), lease_owners_body()], ids=["ids", "owners"])
def test_a_list_of_all_leases_takes_steps_and_is_of_one_moment(body):
    log = RecipeLog(7)
    log.apply(*puts(600))
    ids, revision = log.machine.leases.ids(), log.machine.revision
    [steps] = log.machine.begin_query([body])
    assert next(steps) is None
    log.delete(b"/", b"0")
    *pauses, answer = steps
    expected = ids if body == bodies.list_body() else [["root", ids]]
    assert len(pauses) >= 3 and msgpack.unpackb(answer) == [0, revision, expected]


def test_a_page_has_the_ids_after_one_and_counts_all():
    log = RecipeLog(7)
    log.apply(*puts(30))
    ids = [log.lease(), *log.machine.leases.ids()[1:]]
    for first in range(len(ids)):
        assert log.ask(bodies.page_body(ids[first], 9))[2:] == [ids[first + 1 : first + 10], 31]
    log.put(b"/lock/%x" % ids[5], lease=ids[5])
    assert log.ask(bodies.page_body(0, 99, MAY_LOCK))[2:] == [[ids[0], ids[5]], 31]
    log.delete(b"/lock/%x" % ids[5])
    assert log.ask(bodies.page_body(0, 0, MAY_LOCK))[2:] == [[ids[0]]]
    for wrong in (1,), (0, 1, 2), (0, -1, 0), (0, "1", 0):
        assert log.ask(msgpack.packb((protocol.LEASE_LIST, *wrong)))[0] == BAD_REQUEST
