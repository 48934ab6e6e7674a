"""A rate limit of cluster version 7: its value stays short, at the price of few turns, and spares others."""

from random import Random

import pytest

from kvstore.base import codes
from tests.harness.draws import draws
from tests.unit.kvstore.state_machine.recipes.plain_rates import PlainRate, is_kept
from tests.unit.kvstore.state_machine.recipes.recipe_log import START_MS, RecipeLog, add, rate

FOREVER_MS = 10**9
MOST_BYTES = 2600
KEYS = pytest.mark.parametrize("is_old", [False, True], ids=["new key", "key without a lease"])


def new_log(is_old):
    log = RecipeLog(7)
    if is_old:
        log.put(b"/r", b"-5 %d" % (START_MS - 10**8))
    return log


def ask(log, limit, period, wait_ms=0, unused_ms=0, takes=1):
    """Returns the time of the next turn, and whether it was booked."""
    turn, after_ms = log.do(rate(b"/r", limit, period, wait_ms, unused_ms, takes))
    assert len(log.get(b"/r")) <= MOST_BYTES
    return log.now_ms + after_ms, turn > 0


@KEYS
@pytest.mark.parametrize(
    ("limit", "period"), [(128, 64_000), (150, 100), (300, 1000), (1000, 3_600_000), (1001, 640)]
)
def test_no_turn_comes_early_or_more_than_a_64th_late(limit, period, is_old):
    log, rng, turns = new_log(is_old), Random(limit), []
    while len(turns) < 3 * limit:
        if rng.random() < 0.2:
            log.pass_time(round(rng.expovariate(limit / period / 4)))
        earliest = max(log.now_ms, turns[-limit] + period if len(turns) >= limit else 0)
        turn, is_booked = ask(log, limit, period)
        assert 0 <= turn - earliest <= (limit > 128) * (period // 64)
        turns += [turn] * is_booked


@KEYS
@pytest.mark.parametrize("seed", draws(range(8)))
def test_drawn_limits_with_backlogs_hold_and_have_the_values_of_the_model(seed, is_old):
    log, rng, turns = new_log(is_old), Random(seed), []
    limit, period = [1, 300, 7, 1001][seed % 4], rng.choice([10, 640, 60_000])
    for step in range(1200):
        if rng.random() < 0.4:
            log.pass_time(round(period * rng.choice([0.002] * 300 + [0.02] * 100 + [3])))
        unused, now = 0, log.now_ms
        if turns and rng.random() < (0.1 if step % 600 < 500 else 0.9):
            unused = turns.pop(rng.randrange(max(0, len(turns) - 200), len(turns)))
        record = log.machine.store.get(b"/r")
        model = PlainRate(record[1] if record else b"", limit, period)
        kept_ms = 1000 * log.machine.leases.ttl_seconds(record[5]) if record else 0
        kept_ms = 10**12 * model.has_high_limit if is_old else kept_ms
        has_changed = unused and model.give_back(unused, now)
        assert not model.pull_back(now)
        if not unused:
            turns.append(model.earliest(now))
            model.add(turns[-1], now, kept_ms)
            assert is_kept(turns, limit, period)
        if has_changed or not unused:
            model.bound(now, kept_ms)
        log.do(rate(b"/r", limit, period, FOREVER_MS, unused, int(not unused)))
        value = log.get(b"/r") or b""
        assert value == model.value() and len(value) <= MOST_BYTES


def test_a_merged_backlog_that_is_given_back_frees_the_limit():
    log = new_log(False)
    turns = [ask(log, 2, 1000, FOREVER_MS)[0] for _ in range(600)]
    assert turns == [log.now_ms + 1000 * (number // 2) for number in range(600)]
    for turn in Random(0).sample(turns[2:], 598):
        ask(log, 2, 1000, 0, turn, takes=0)
    assert ask(log, 2, 1000)[0] <= log.now_ms + 2000


@KEYS
@pytest.mark.parametrize("limit", [1000, 3000])
def test_a_client_with_a_longer_period_keeps_its_limit_and_loses_little(limit, is_old):
    log, turns = new_log(is_old), []
    for _ in range(2 * limit):
        turns.append(ask(log, limit, 600_000)[0] if not turns else ask(log, 5000, 1000)[0])
        log.pass_time(500_000 // limit)
    earliest = turns[-limit] + 600_000
    assert 0 <= ask(log, limit, 600_000)[0] - earliest <= 600_000 // 16


def test_the_runs_of_a_key_without_a_lease_shrink_after_a_pause():
    log = new_log(True)
    for pause_ms in [2] * 200 + [5000]:
        log.pass_time(pause_ms)
        ask(log, 5000, 64)
    assert len(log.get(b"/r").split()) < 10 and not ask(log, 202, 10**9)[1]


def test_a_step_back_of_the_date_stops_a_merged_limit_without_a_lease_for_two_periods():
    log = new_log(True)
    for _ in range(3000):
        log.pass_time(5)
        ask(log, 300, 1000)
    log.pass_time(-10_000)
    assert b"*" in log.get(b"/r") and ask(log, 300, 1000)[0] <= log.now_ms + 2000


@pytest.mark.parametrize("back_ms", [3_600_000, 10**10])
def test_several_steps_of_the_date_stop_a_limit_no_longer_than_its_lease_and_a_period(back_ms):
    log = new_log(False)
    for step_ms in 0, 3_600_000, 0, -4000:
        log.pass_time(step_ms)
        assert ask(log, 3, 1000)[1]
    log.pass_time(-back_ms)
    assert ask(log, 3, 1000)[0] <= log.now_ms + 3000


def test_a_long_value_of_version_6_shrinks_with_its_next_turn():
    log = RecipeLog(7)
    log.put(b"/r", b" ".join([b"-1000", *(b"%d" % (START_MS - 1000 + each) for each in range(1000))]))
    assert ask(log, 1000, 1000) == (START_MS, True) and not ask(log, 1000, 1000)[1]


@pytest.mark.parametrize("seed", range(4))
def test_times_of_any_size_and_order_shrink_too(seed):
    log, rng = RecipeLog(7), Random(seed)
    times = (
        min(10**15 - 1, abs(START_MS + rng.choice([-1, 1]) * 2 ** rng.randrange(50))) for _ in range(500)
    )
    log.put(b"/r", b" ".join([b"0*1", *(b"%d*1" % time for time in times)]))
    assert log.do(rate(limit=5000, period_ms=64))[0] and len(log.get(b"/r").split()) <= 128


@pytest.mark.parametrize("value", [b"4711", b"0", b"-5", b"-5\n", b"1 2 3", b"9" * 13, b"1" * 14])
def test_a_foreign_number_is_overwritten_only_before_version_7(value):
    old, new = RecipeLog(6), RecipeLog(7)
    old.put(b"/r", value), new.put(b"/r", value)
    assert old.send(rate(limit=5))[0] == codes.OK
    assert new.refused(rate(limit=5))[0] == codes.BAD_REQUEST


@pytest.mark.parametrize("value", [b"", b"%d" % START_MS, b"%d %d" % (START_MS, START_MS + 5000), b"-5 17"])
def test_the_values_of_all_releases_are_taken(value):
    log = RecipeLog(7)
    log.put(b"/r", value)
    assert ask(log, 5, 1000)[1] and log.refused(add(b"/r"))[0] == codes.BAD_REQUEST


def test_a_limit_whose_only_turn_is_given_back_does_not_pass_for_a_counter():
    log = RecipeLog(7)
    log.put(b"/r", b"")
    ask(log, 5, 1000, 0, ask(log, 5, 1000)[0], takes=0)
    assert ask(log, 5, 1000)[1]
