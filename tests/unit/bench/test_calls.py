"""The verdict of the benchmark of single calls."""

from bench.deployed.calls import slow_calls


def test_a_call_is_slow_only_beyond_three_of_its_twins_and_three_puts():
    etcd = {"put": [2, 3], "renew": [0.5, 0.5], "status": [0.2, 0.2], "connect": [10, 10]}
    ours = {"put": [3, 4], "renew": [3, 100], "status": [5, 8], "connect": [25, 25]}
    assert slow_calls(ours, etcd) == ["renew"]
