"""The benchmark of the recipes runs, without its peers."""

from bench.recipes.__main__ import GOALS, main


def test_each_work_gets_a_row(capsys):
    assert main(["--alone", "--programs", "2", "--rounds", "1", "--seconds", "0.1"]) == 0
    names = [line.split("|")[1].strip(" 0123456789") for line in capsys.readouterr().out.splitlines()]
    assert names == ["work", "---", *GOALS]
