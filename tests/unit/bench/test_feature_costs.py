"""What features cost: how the laps of several clusters become ratios that can be trusted."""

import pytest

from bench import feature_costs
from bench.feature_costs import KEYS, METRICS, NAMES, PLAIN, Cost, Work
from bench.harness import exit_code

MANY, ALONE = (
    next(work for work in feature_costs.WORKS if work.name == name) for name in ("put 16x16", "put 1x1")
)


def lap(disturbance: float, user: float) -> feature_costs.Lap:
    """The disturbance slows all sides alike. `user` is how much longer a user takes than a plain client."""
    plain = Cost(disturbance, 50e-6)
    return {PLAIN: plain, KEYS: Cost(disturbance * user, 60e-6), METRICS: plain, NAMES: plain}


@pytest.mark.parametrize(("user", "code"), [(1.1, 0), (1.2, 1)])
def test_each_lap_is_compared_with_itself(user: float, code: int) -> None:
    """The medians of the sides would differ by whatever disturbed one of them more often."""
    laps = [lap(0.001 * (1 + number % 3), user if number else 9.0) for number in range(9)]
    found = {figure.row.name: figure for figure in feature_costs.figures({MANY: laps, ALONE: laps})}
    assert found["keys and rights, put 16x16"].row.ratio == round(1 / user, 3)
    assert found["keys and rights, put 1x1 p50"].row.ratio == user
    assert found["keys and rights, put 16x16, nodes"].row.ratio == 1.2
    assert found["metrics, put 16x16"].row.goal == ""
    assert exit_code([figure.row for figure in found.values()]) == code


def test_the_limits_of_a_median_leave_out_what_hardly_ever_happens() -> None:
    assert feature_costs.limits_of_median([1.0, 2.0]) == (1.0, 2.0)
    assert feature_costs.limits_of_median([float(number) for number in range(30)]) == (8.0, 21.0)


def test_both_ways_of_a_lap_count_for_each_side(monkeypatch: pytest.MonkeyPatch) -> None:
    """While the machine becomes slower, no side gains from being the first."""
    turns = iter(range(1, 9))
    order = []

    def measure(side: str, _: Work) -> Cost:
        order.append(side)
        return Cost(next(turns), 0.0)

    monkeypatch.setattr(feature_costs, "measure", measure)
    found = feature_costs.run_lap(dict(zip(feature_costs.SIDES, "ABCD")), feature_costs.SIDES, MANY)  # type: ignore[arg-type]
    assert "".join(order) == "ABCDDCBA"
    assert [cost.clock for cost in found.values()] == [4.5] * 4


@pytest.mark.parametrize(("host", "address"), [("localhost", "127.0.0.1"), ("box", "192.0.2.1")])
def test_a_host_name_must_be_looked_up_and_stay_on_loopback(monkeypatch, host, address):
    monkeypatch.setattr("socket.gethostname", lambda: host)
    monkeypatch.setattr("socket.gethostbyname", {host: address, "other": "127.0.1.1"}.get)
    with pytest.raises(SystemExit, match="/etc/hosts"):
        feature_costs.own_host_name()
    monkeypatch.setattr("socket.gethostname", lambda: "other")
    assert feature_costs.own_host_name() == "other"
