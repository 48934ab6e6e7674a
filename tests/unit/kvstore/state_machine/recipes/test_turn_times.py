"""The promises of a rate limit, by the turns that callers get: never too many, and none later than needed."""

import os
from random import Random

import pytest

from kvstore.state_machine.recipes import turn_times
from tests.harness.draws import draws
from tests.unit.kvstore.state_machine.recipes.plain_rates import is_kept
from tests.unit.kvstore.state_machine.recipes.recipe_log import RecipeLog, rate

FOREVER_MS = 10**9
FIRST = int(os.environ.get("ASSENT_FUZZ_SEED", "0"))
SEEDS = draws(range(FIRST, FIRST + 12 + int(os.environ.get("ASSENT_FUZZ_SECONDS", "0"))))


@pytest.fixture(params=[1000, 0], ids=["exact", "runs"])
def has_runs(request, monkeypatch):
    """Runs begin at any limit, so that a short test fills one."""
    monkeypatch.setattr(turn_times, "EXACT_TURNS", request.param)
    return not request.param


class Callers:
    """`turns` has those that were not given back, in true time. The told time is `error_ms` ahead of that."""

    def __init__(self, limit, period):
        self.log, self.limit, self.period = RecipeLog(), limit, period
        self.turns, self.error_ms, self.most = [], 0, limit

    @property
    def now(self):
        return self.log.now_ms - self.error_ms

    def ask(self, wait_ms=FOREVER_MS):
        """Returns the true time of the next turn, whether it was booked or not."""
        turn, after_ms = self.log.do(rate(b"/r", self.limit, self.period, wait_ms))
        assert turn == (self.log.now_ms + after_ms if after_ms <= wait_ms else 0)
        if turn:
            self.turns.append(self.now + after_ms)
            assert is_kept(self.turns, self.most, self.period), [each - self.now for each in self.turns]
        return self.now + after_ms

    def give_back(self, turn):
        self.turns.remove(turn)
        assert self.log.do(rate(b"/r", self.limit, self.period, 0, turn, takes=0))[0] == 0

    def earliest(self):
        """A turn can only come now, or a period after another."""
        times = sorted({self.now, *(max(self.now, turn + self.period) for turn in self.turns)})
        return next(time for time in times if is_kept([*self.turns, time], self.limit, self.period))


def drawn(rng):
    return Callers(rng.choice([1, 1, 2, 3, 7]), rng.choice([1, 10, 640, 60_000]))


def pause(callers, rng):
    callers.log.pass_time(int(callers.period * rng.choice([0, 0, 0.01, 0.3, 1, 2.5]) * rng.uniform(0.9, 1.1)))


@pytest.mark.parametrize("seed", SEEDS)
def test_no_turn_is_later_than_it_must_be(seed, has_runs):
    rng = Random(seed)
    callers = drawn(rng)
    for _ in range(80):
        if rng.random() < 0.4:
            pause(callers, rng)
        earliest, turn = callers.earliest(), callers.ask(rng.choice([0, callers.period, FOREVER_MS]))
        assert 0 <= turn - earliest <= has_runs * (callers.period // 64)


@pytest.mark.parametrize("most_words", [2000, 16])
@pytest.mark.parametrize("seed", SEEDS)
def test_no_limit_is_exceeded_when_turns_are_given_back_or_booked_far_ahead(
    seed, most_words, has_runs, monkeypatch
):
    monkeypatch.setattr(turn_times, "_MAX_WORDS", most_words)
    rng = Random(seed)
    callers, share = drawn(rng), rng.choice([0.1, 0.5])
    for _ in range(150):
        if rng.random() < 0.1:
            pause(callers, rng)
        unused = [turn for turn in callers.turns if turn > callers.now - callers.period]
        if unused and rng.random() < share:
            callers.give_back(rng.choice([min(unused), rng.choice(unused)]))
        else:
            callers.ask()
    assert is_kept(callers.turns, callers.limit, callers.period)
    assert len(callers.log.get(b"/r").split()) <= 1 + most_words


@pytest.mark.parametrize("seed", SEEDS)
def test_one_step_back_of_the_date_neither_opens_a_limit_nor_stops_it_for_long(seed, has_runs):
    rng = Random(seed)
    callers = drawn(rng)
    kept_ms = has_runs * max(2000, 2 * callers.period)  # runs stay for the TTL of their key
    for number in range(60):
        if rng.random() < 0.4:
            pause(callers, rng)
        if number == 30:
            callers.ask(0)
            step_ms = rng.choice([callers.period // 2, callers.period - 1, 2 * callers.period, 10**8])
            # After a step to between its turns, the later ones look booked, and the gap before them is used.
            callers.most += (callers.limit - 1) * (step_ms == 2 * callers.period and not has_runs)
            callers.error_ms -= step_ms
            callers.log.pass_time(-step_ms)
        assert callers.ask(0) <= callers.now + 2 * callers.period + kept_ms
    assert len(callers.turns) > callers.limit


def test_a_turn_that_was_given_back_goes_to_the_next_caller():
    callers = Callers(1, 1000)
    _, second, _ = (callers.ask() for _ in range(3))
    callers.give_back(second)
    assert [callers.ask(), callers.ask()] == [second, second + 2000]


def test_turns_that_are_given_back_do_not_pass_for_a_step_of_the_date():
    callers = Callers(1, 1000)
    first, second, third = (callers.ask() for _ in range(3))
    callers.give_back(first)
    callers.give_back(second)
    assert third not in [callers.ask() for _ in range(3)]


@pytest.mark.parametrize("version", [6, 7])
def test_a_backlog_longer_than_the_value_does_not_pass_for_a_step_of_the_date(version):
    log = RecipeLog(version)
    log.put(b"/r", b" ".join([b"-1", *(b"%d" % (log.now_ms + 1000 * turn) for turn in range(2000))]))
    waits = [log.do(rate(wait_ms=FOREVER_MS))[1] for _ in range(5)]
    assert waits == [*range(2_000_000, 2_005_000, 1000)]


def test_a_high_limit_is_exact_within_one_moment_and_its_value_stays_short():
    log = RecipeLog()
    assert all(log.do(rate(limit=1001, period_ms=64_000))[0] for _ in range(1001))
    assert log.do(rate(limit=1001, period_ms=64_000)) == [0, 64_000]
    assert log.get(b"/r") == b"%d*1001" % log.now_ms


def test_a_short_limit_drops_no_run_of_a_long_one_on_a_key_without_a_lease():
    log = RecipeLog()
    log.put(b"/r", b"%d*1200" % log.now_ms)
    log.pass_time(5000)
    assert log.do(rate(b"/r", 10, 1000))[0]
    assert not log.do(rate(b"/r", 1200, 3_600_000))[0]
