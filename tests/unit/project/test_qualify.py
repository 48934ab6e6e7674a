"""`make qualify`, on a repository whose campaigns are one line each."""

import re
import subprocess

import pytest

from tests.lab.campaigns.qualify import __main__ as qualify
from tests.lab.campaigns.qualify import runs

MAKEFILE = """
bad:
\techo $@ >>build/ran; test -e build/mended
good needy:
\techo $@$(STORIES) >>build/ran
endless:
\texec sleep 3600
"""


@pytest.fixture
def ran(tmp_path, monkeypatch):
    (tmp_path / "Makefile").write_text(MAKEFILE)
    (tmp_path / ".gitignore").write_text("build")
    (tmp_path / "tests").mkdir()
    for words in "init", "add .", "-c user.name=a -c user.email=a@b -c commit.gpgsign=false commit -m a":
        subprocess.run(["git", *words.split()], cwd=tmp_path, check=True, capture_output=True)
    names = "bad", "needy", "good"
    monkeypatch.setattr(qualify, "ROOT", tmp_path)
    monkeypatch.setattr(runs, "RECORD", tmp_path / "tests/record.json")
    monkeypatch.setattr(runs, "NEEDS", {"no-such-program": "needy"})
    monkeypatch.setattr(runs, "commands", lambda seed: {name: [name, f"SEED={seed}"] for name in names})
    return lambda: (tmp_path / "build/ran").read_text().split()


def results():
    return [row[2] for row in runs.rows()]


def test_it_goes_on_after_a_failure_and_repeats_only_what_has_not_passed(ran, tmp_path):
    assert qualify.main([]) == 1
    assert results() == ["failed", "lacked no-such-program", "passed"]
    (tmp_path / "build/mended").touch()
    runs.NEEDS.clear()
    assert qualify.main([]) == 0
    assert results() == ["passed"] * 3
    assert ran() == ["bad", "good", "bad", "needy"]


def test_a_stopped_run_is_not_recorded_and_comes_before_the_failed_ones(ran, monkeypatch):
    def play(arguments, log):
        if arguments[0] == "good":
            raise KeyboardInterrupt
        return "failed"

    with monkeypatch.context() as patch:
        patch.setattr(qualify, "play", play)
        assert qualify.main([]) == 130
    assert results()[-1] == "not recorded"
    qualify.main([])
    assert ran() == ["good", "bad"]


def test_a_name_or_a_new_release_repeats_a_run_without_inherited_options(ran, monkeypatch):
    monkeypatch.setenv("STORIES", "one")
    monkeypatch.setenv("MAKEFLAGS", "-- STORIES=one")
    assert [qualify.main(["good"]) for _ in range(2)] == [0, 0]
    monkeypatch.setattr(qualify, "RELEASE", "7.1")
    qualify.main([])
    assert ran() == ["good", "good", "bad", "good"]
    assert runs.recorded()["good"]["release"] == "7.1"


def test_a_changed_file_shows_in_the_commit_but_the_record_does_not(ran, tmp_path):
    qualify.main([])
    clean = runs.recorded()["good"]["commit"]
    (tmp_path / "new.py").touch()
    qualify.main(["good"])
    assert runs.recorded()["good"]["commit"] == f"{clean}+"


def test_a_run_that_does_not_end_fails(ran, tmp_path, monkeypatch):
    monkeypatch.setattr(qualify, "MAX_SECONDS", 0.1)
    assert qualify.play(["endless"], tmp_path / "log") == "failed"


def test_each_campaign_runs_and_gets_only_options_that_it_has():
    commands = runs.commands(seed=7)
    targets = {target for target, *_ in commands.values()}
    assert targets == {"sim", "lab", *re.findall(r"(?m)^(campaign-\w+):", runs.RULES)}
    assert commands["endurance"] == ["campaign-endurance", "MINUTES=120", "SEED=7"]
    assert {*runs.recorded(), *" ".join(runs.NEEDS.values()).split()} <= set(commands)
    for name, options in runs.OPTIONS.items():
        assert all(f"[{each.partition('=')[0]}=" in runs.ENTRIES[name] for each in options.split())
