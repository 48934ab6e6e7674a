"""A class with an ordinary habit goes through drawn stops and crashes in real processes, and always serves.

`make campaign NAME=releases` draws more.
"""

import os
from random import Random

import pytest

from tests.unit.raft.guard.processes import Processes

FIRST = int(os.environ.get("ASSENT_FIRST_SEED", 1))
SEEDS = range(FIRST, FIRST + int(os.environ.get("ASSENT_RELEASE_SEEDS", 4)))
HABITS = "list of a set", "default of the host", "asdict"


@pytest.mark.parametrize("seed", SEEDS)
def test_a_program_that_has_served_serves_again(seed, tmp_path):
    rng, habit = Random(seed), HABITS[seed % len(HABITS)]
    replicas = Processes(tmp_path, [habit], size=rng.choice([3, 3, 3, 1]), seed=seed)
    names = list(replicas.members)
    events = [(names, True), (names, False), *(([rng.choice(names)], kills) for kills in (True, False))]
    with replicas:
        for ended, kills in rng.sample(events, len(events)):
            print(habit, ended, "crash" if kills else "stop")
            replicas.place()
            replicas.end(*rng.sample(ended, len(ended)), kills=kills)
            replicas.place()
            if habit == "asdict":
                replicas.habits ^= {"new field"}
            replicas.start(*ended)
            replicas.check()
