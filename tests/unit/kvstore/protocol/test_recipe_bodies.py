"""The commands of recipes: each encoding is known, and none does harm. ASSENT_FUZZ_SECONDS runs longer."""

import os
from random import Random

import msgpack
import pytest

from kvstore.base import codes
from kvstore.protocol.command_decoding import decode_write
from kvstore.protocol.history import time_body
from kvstore.protocol.locks import place_body
from kvstore.protocol.recipes import is_rate, may_need_time, refused_rate_body
from kvstore.protocol.users import user_tag_of
from tests.harness.draws import draws
from tests.harness.odd_recipes import LARGEST, any_encoding, right_recipe, wrong_recipe
from tests.unit.kvstore.state_machine.recipes.recipe_log import START_MS, RecipeLog

FIRST = int(os.environ.get("ASSENT_FUZZ_SEED", "0"))
SEEDS = draws(range(FIRST, FIRST + 4 + int(os.environ.get("ASSENT_FUZZ_SECONDS", "0"))))
WITH_TIME = codes.RATE, codes.ENQUEUE, codes.TAKE, codes.FINISH, codes.WORK
OTHERS = [codes.PUT, b"7", b"7", 0, 0], [codes.DELETE, b"7", b"", 0], [codes.LEASE_KEEPALIVE, *WITH_TIME]
# Numbers whose bytes look like operations, line breaks or the marks of longer numbers.
NUMBERS = 1, 10, codes.RATE, 0x7F, 0xCC, 0x0A37, 0x3737_3737, 0xCF0A_0A0A_0A0A, LARGEST


@pytest.mark.parametrize("seed", SEEDS)
def test_the_leader_knows_a_command_by_its_first_bytes_in_each_encoding(seed):
    rng = Random(seed)
    for _ in range(1000):
        below, sequence = sorted(rng.choices(NUMBERS, k=2))
        header = rng.choice([(0, 0, 0), (rng.choice(NUMBERS), sequence, below)])
        command = rng.choice([right_recipe(rng), right_recipe(rng), rng.choice(OTHERS)])
        has_message = command[0] != codes.LEASE_KEEPALIVE and rng.random() < 0.2
        body = any_encoding([*header, *[codes.WITH_MESSAGE, "why"] * has_message, *command], rng)
        assert not isinstance(decode_write(body), bytes), body
        body = rng.choice([b"", user_tag_of(rng.choice(NUMBERS))]) + body
        if command[0] in WITH_TIME or not has_message:  # a message may get the time without need
            assert bool(may_need_time(body)) == (command[0] in WITH_TIME), body
        assert bool(is_rate(body)) == (command[0] == codes.RATE and not has_message), body


@pytest.mark.parametrize("seed", SEEDS)
def test_a_command_with_a_mistake_is_refused_and_changes_nothing(seed):
    rng, log = Random(seed), RecipeLog()
    log.grant(10, 7)
    before = log.machine.digest()
    for _ in range(500):
        body = wrong_recipe(rng)
        assert log.one(body)[0] == log.ask(body)[0] == codes.BAD_REQUEST, body
        assert log.ask(refused_rate_body(body)) == [codes.OK, 1]
    assert log.machine.digest() == before


def foreign_put(log, rng):
    """Spoils a key that a recipe has written."""
    keys = [record[0] for record in log.machine.store.range(b"\0", b"\0").records] or [b"/7"]
    key = rng.choice([rng.choice(keys), b"/7", rng.choice(keys).replace(b"/jobs/", b"/jobs-tried/")])
    words = [b"", b"-1", b"-9999", b"0", b"1*0", b"9" * 15, b"9" * 15 + b"*" + b"9" * 15, b"9" * 600, b"\xff"]
    return msgpack.packb([0, 0, 0, codes.PUT, key, b" ".join(rng.choices(words, k=rng.randint(1, 3))), 0, 0])


@pytest.mark.parametrize("seed", SEEDS)
def test_commands_at_their_bounds_never_raise_whatever_the_date_and_the_values(seed):
    rng, log, other, succeeded = Random(seed), RecipeLog(), RecipeLog(), set()
    for _ in range(300):
        command = [0, 0, 0, *right_recipe(rng)]
        log.now_ms = rng.choice([log.now_ms] * 4 + [0, START_MS, 10**15 - 1, LARGEST])
        before = [time_body(log.now_ms), msgpack.packb([0, 0, 0, codes.LEASE_GRANT, 10, 7])]
        before += [foreign_put(log, rng)] * (rng.random() < 0.3)
        results = log.apply(*before, msgpack.packb(command))
        assert other.apply(*before, any_encoding(command, rng)) == results
        succeeded |= {command[3]} if results[-1][0] == codes.OK else set()
        assert log.ask(refused_rate_body(msgpack.packb(command)))[0] == codes.OK
        for *_, token, _, _, lease in log.machine.store.range(b"/7/takers/", b"/7/takers0").records:
            assert log.ask(place_body(b"/7", 0, lease, token, 0))[0] == codes.OK
    assert succeeded == set(codes.RECIPES)
    assert log.restored().machine.fingerprint() == other.machine.fingerprint()
