"""A drawn class goes through edits, stops, crashes, snapshots and rollbacks, beside a plain model.

Each replica has the acknowledged state or refuses, and one that runs the right program never refuses.
`make campaign NAME=releases` draws more.
"""

import os
import sys
from contextlib import suppress
from random import Random

import pytest

from raft import Expired
from tests.harness.draws import draws
from tests.unit.raft.guard.programs import CHANGING, HARMLESS, Model, Program
from tests.unit.raft.guard.world import NAMES, REFUSES, World

FIRST = int(os.environ.get("ASSENT_FIRST_SEED", 1))
SEEDS = range(FIRST, FIRST + int(os.environ.get("ASSENT_RELEASE_SEEDS", 4)))
STEPS = 25


class Life:
    def __init__(self, path, seed):
        self.rng = rng = Random(seed)
        self.model, self.right = Model(), Program.drawn(rng)
        self.modules = dict.fromkeys(NAMES, self.right.load(path))
        self.programs = dict.fromkeys(NAMES, self.right)
        bounds = {
            "snapshot_interval_entries": rng.choice([3, 20, 1000]),
            "trailing_entries": rng.choice([0, 99]),
        }
        self.world = World(path, self.modules["n1"].Shop, seed=seed, **bounds)
        self.world.delay, self.world.repetition = rng.choice([0, 0.2]), rng.choice([0, 0.1])
        self.world.loss = rng.choice([0, 0, 0.02])
        self.expect_all()

    def end(self, *names, how=None):
        for name in names:
            getattr(self.world, how or self.rng.choice(["stop", "crash"]))(name)

    def start(self, program, *names):
        for name in self.rng.sample(names, len(names)):
            self.programs[name], self.modules[name] = program, program.load(self.world.path)
            self.world.start(name, self.modules[name].Shop)
            self.world.run(self.rng.choice([0, 0, 0.1]))

    def call(self, *names):
        for _ in range(self.rng.randint(1, 5)):
            at, name, count = self.rng.choice(names), self.rng.choice("abcdef"), self.rng.randint(1, 8)
            if self.rng.random() < 0.25:
                self.model.tags ^= {name}
                assert self.world.at(at).tag(name) == self.model.tags
            elif self.model.put(self.right, name, count):
                self.world.at(at).put(self.modules[at].Item(name, count))
            else:
                with pytest.raises(ValueError, match="many"):
                    self.world.at(at).put(self.modules[at].Item(name, count))

    def expect_all(self):
        states = self.world.states()
        assert states == [self.model.state()] * 3, {
            name: it.fenced for name, it in self.world.replicas.items()
        }

    def one_and_others(self):
        one, *others = self.rng.sample(NAMES, 3)
        return one, others

    # -- what happens ----------------------------------------------------------------------------------

    def work(self):
        self.call(*NAMES)
        self.world.run(self.rng.choice([0, 0, 1, 6]))

    def take_snapshot(self):
        self.world.snapshot(self.rng.choice(NAMES))

    def edit_one_harmlessly(self):
        """The edits go back and forth, so this is a rollback as often as an upgrade."""
        one, others = self.one_and_others()
        self.end(one)
        if self.rng.random() < 0.5:
            self.call(*others)
        self.start(self.programs[one].edited(self.rng, HARMLESS), one)

    def restart_all(self):
        self.call(*NAMES)
        self.end(*NAMES)
        for name in NAMES:
            self.start(self.programs[name], name)

    def change_all_after_a_stop(self):
        self.right = self.right.edited(self.rng, CHANGING)
        self.end(*NAMES, how="stop")
        for name in NAMES:
            self.start(self.programs[name].with_effects_of(self.right), name)

    def change_all_after_a_crash(self):
        self.call(*NAMES)
        self.expect_all()  # a replica that has not run the calls yet has no record of them
        self.end(*NAMES, how="crash")
        before, wrong = dict(self.programs), self.right.edited(self.rng, CHANGING)
        for name in NAMES:
            self.start(before[name].with_effects_of(wrong).with_an_addition(self.rng), name)
        for name in NAMES:
            with suppress(Expired):  # those that refuse may be the only ones that could lead
                assert self.world.state(name) in (self.model.state(), REFUSES)
        self.end(*NAMES)
        for name in NAMES:
            self.start(before[name], name)

    def change_one(self):
        """It may serve a wrong state until the next comparison, and store it. Going back mends all that."""
        one, others = self.one_and_others()
        before = self.programs[one]
        self.end(one)
        if self.rng.random() < 0.5:
            self.call(*others)
        self.start(before.with_effects_of(self.right.edited(self.rng, CHANGING)), one)
        assert self.world.state(one) in (self.model.state(), REFUSES)
        self.call(*others)
        if self.rng.random() < 0.5 and self.world.replicas[one].fenced is None:
            self.world.replicas[one].take_snapshot()
        if self.rng.random() < 0.5:
            self.world.run(12)
            assert self.world.state(one) in (self.model.state(), REFUSES)
        self.world.run(self.rng.choice([0, 0.1]))
        self.end(one)
        self.start(before, one)

    def cut_one_off(self):
        one, others = self.one_and_others()
        self.world.cut_off = {one}
        self.call(*others)
        if self.rng.random() < 0.5:
            self.end(one)
            self.start(self.programs[one], one)
            self.world.run(2)
        self.world.cut_off = set()


EVENTS = [
    *[Life.work, Life.edit_one_harmlessly] * 2,
    *(Life.take_snapshot, Life.restart_all, Life.cut_one_off),
    *(Life.change_one, Life.change_all_after_a_stop, Life.change_all_after_a_crash),
]


@pytest.mark.parametrize("seed", draws(SEEDS))
def test_each_replica_has_the_acknowledged_state_or_refuses(seed, tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "drawn_shop", None)
    life = Life(tmp_path, seed)
    with life.world:
        for _ in range(STEPS):
            event = life.rng.choice(EVENTS)
            print(event.__name__)
            event(life)
            life.expect_all()
        life.world.run(7)
        life.expect_all()
