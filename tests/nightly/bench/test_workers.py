"""The benchmark of workers runs, without Node.js and its peer."""

from bench.workers.__main__ import main


def test_a_load_gets_a_rate_for_each_side(capsys):
    assert (
        main(["--sides", "asyncio", "threads", "--loads", "concurrency 16", "--rounds=1", "--scale=0.02"])
        == 0
    )
    name, *rates, _ = capsys.readouterr().out.splitlines()[-1].strip("| ").split(" | ")
    assert name == "concurrency 16" and [int(rate) > 0 for rate in rates] == [True, True]
