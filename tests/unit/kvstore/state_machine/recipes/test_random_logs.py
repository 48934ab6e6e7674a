"""Random logs with recipes have the results of a plain model, however a node has come to its state.

ASSENT_FUZZ_SECONDS adds seeds, from ASSENT_FUZZ_SEED on.
"""

import os
from random import Random

import msgpack
import pytest

from kvstore.base import codes
from kvstore.protocol.locks import place_body
from kvstore.protocol.users import user_body, user_tag_of
from kvstore.state_machine.recipes import jobs, queues, workers
from kvstore.state_machine.state_machine import StoreMachine
from raft.state_machine import restore_all
from tests.harness.draws import draws
from tests.simulator.model import StoreModel
from tests.unit.kvstore.state_machine.recipes.random_logs import Story

FIRST = int(os.environ.get("ASSENT_FUZZ_SEED", "0"))
SEEDS = draws(range(FIRST, FIRST + 8 + int(os.environ.get("ASSENT_FUZZ_SECONDS", "0"))))
LENGTH = 400
SHARES_OF_6 = 0.0, 0.5, 0.0, 1.0  # of a log, by seed


def new_machine():
    machine = StoreMachine.offline(now_ms=lambda: machine.history.doubts.told_ms)
    return machine


@pytest.fixture(params=[2**18, 14], ids=["far from the most keys", "around the most keys"])
def model(request, monkeypatch):
    """The bounds are small, so that a short log reaches them."""
    model = StoreModel()
    model.queues.passed_keys, model.queues.moved_jobs, model.queues.exempt_places = request.param, 3, 1
    model.queues.moved_bytes, model.queues.batch_bytes = 700, 1200
    monkeypatch.setattr(queues, "EXEMPT_PLACES", 1)
    monkeypatch.setattr(queues, "MOVED_BYTES", 700)
    monkeypatch.setattr(workers, "BATCH_BYTES", 1200)
    monkeypatch.setattr(jobs, "MAX_PASSED_KEYS", request.param)
    monkeypatch.setattr(jobs, "_FEW_KEYS", 1)
    monkeypatch.setattr(jobs, "_MAX_FREE", 2)
    monkeypatch.setattr(queues, "MOVED_JOBS", 3)
    return model


def story_of(seed, length, model):
    return Story(seed, length, model, SHARES_OF_6[seed % len(SHARES_OF_6)])


def applied(machine, bodies):
    return machine.apply(machine.applied_index + 1, bodies)


def check_looks(machine, looks, *, may_refuse):
    for read, expected in looks:
        code, _, *answer = msgpack.unpackb(machine.query([place_body(*read, 0)])[0])
        assert answer == expected or (may_refuse and code == codes.TOO_LARGE), (read, machine.applied_index)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_random_log_has_the_results_of_a_plain_model(seed, model):
    story, machine = story_of(seed, LENGTH, model), new_machine()
    story.add_rates_of_version_7(LENGTH // 4)
    for index, (body, expected, state) in enumerate(zip(story.log, story.results, story.states), 1):
        result = msgpack.unpackb(applied(machine, [body])[0])
        assert (result[:1] if result[0] else result) == expected, f"entry {index}: {body}"
        assert (machine.revision, machine.leases.ids()) == state, f"entry {index}: {body}"
        check_looks(machine, story.looks.get(index, ()), may_refuse=model.queues.passed_keys < 100)
    assert [*map(list, machine.store.range(b"\0", b"\0").records)] == model.contents()


def with_a_user(log, rng):
    """The model does not know it. The user's commands have no session, and its rights end at `/r`."""
    user = len(log) + 1
    more = [user_body(0, 0, 0, codes.ADD_USER, "web")]
    more.append(
        user_body(0, 0, 0, codes.GRANT, "web", codes.READS | codes.WRITES, codes.KEY_RANGE, b"/", b"/r2")
    )
    for body in log[30:]:
        more.append(user_tag_of(user) + body if body[1:4] == bytes(3) and rng.random() < 0.3 else body)
    return log + more


def without_bookmarks(machine, _):
    machine._recipes.queues.free_jobs._bookmarks.clear()
    return machine


def from_a_snapshot(machine, rng):
    if rng.random() < 0.1:
        snapshot, machine = list(machine.snapshot()), rng.choice([machine, new_machine()])
        restore_all(machine, snapshot)
    return machine


def after_reads(machine, rng):
    """A read moves the bookmarks, and a node frees its history whenever it has time."""
    for _, _, token, _, _, lease in machine.store.range(b"/q/takers/", b"/q/takers0").records[-1:]:
        machine.query([place_body(b"/q", 0, lease, token, 0)])
    while rng.random() < 0.5 and machine.tidy():
        pass
    return machine


@pytest.mark.parametrize("seed", SEEDS)
def test_batches_snapshots_reads_and_bookmarks_change_no_result(seed, model):
    rng, first = Random(seed), new_machine()
    log = with_a_user(story_of(seed, LENGTH // 2, model).log, rng)
    expected = [(applied(first, [body])[0], first.fingerprint()) for body in log]
    for most, between in (1, without_bookmarks), (5, from_a_snapshot), (60, after_reads), (2, after_reads):
        machine = new_machine()
        while (start := machine.applied_index) < len(log):
            machine = between(machine, rng)
            results = applied(machine, log[start : start + rng.randint(1, most)])
            assert results == [result for result, _ in expected[start : machine.applied_index]], start
            assert machine.fingerprint() == expected[machine.applied_index - 1][1], start
        assert machine.digest() == first.digest()


def test_the_logs_meet_each_outcome():
    met = set()
    for seed in 1, 2, 11:
        model = StoreModel()
        model.queues.batch_bytes = 1200
        story = story_of(seed, LENGTH, model)
        met |= {("place", state) for looks in story.looks.values() for _, (state, _) in looks}
        for body, result in zip(story.log, story.results):
            operation = 0 if body[:1] == codes.INTERNAL_BYTE else msgpack.unpackb(body)[3]
            met.add(("error", result[0]) if result[0] else (operation, *map(repr, result[2:3])))
    errors = codes.UPGRADE_NEEDED, codes.BAD_REQUEST, codes.LEASE_NOT_FOUND, codes.SPACE_EXCEEDED
    wanted = {("error", code) for code in errors} | {("place", state) for state in range(5)}
    wanted |= {(codes.TAKE, repr(state)) for state in range(4)} | {(codes.RATE, "0")}
    wanted |= {(codes.WORK, repr(state)) for state in range(3)}
    with_bool = codes.PUT_TTL, codes.ENQUEUE, codes.FINISH, codes.DONE_WITH
    wanted |= {(each, word) for each in with_bool for word in ("True", "False")}
    assert wanted - met == set()
