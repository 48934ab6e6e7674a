"""What the command line says to whom does not know it yet."""

import subprocess
import sys

import pytest

from kvstore.cli import COMMANDS, exit_codes
from kvstore.cli.help import _OTHER_NAMES
from tests.unit.kvstore.cli.fake_clients import FakeCluster
from tests.unit.kvstore.cli.invocation import ROOT, run


@pytest.mark.parametrize(
    ("words", "meant"),
    [
        (["rm", "/a"], "assent del"),
        (["set", "/a", "1"], "assent put"),
        (["list"], "assent ls"),
        (["gte", "/a"], "assent get"),
        (["member", "lst"], "assent member list"),
        (["snapshot", "sav"], "assent snapshot save"),
    ],
)
def test_a_mistyped_command_is_told_which_one_was_meant(words: list[str], meant: str) -> None:
    said = run(FakeCluster(), *words, expect=exit_codes.USAGE).stderr
    assert f"Did you mean `{meant}`?" in said


def test_an_unknown_command_without_a_likely_one_is_refused() -> None:
    assert "there is no command 'xyzzy'.\n" in run(FakeCluster(), "xyzzy", expect=exit_codes.USAGE).stderr


def test_names_of_other_programs_lead_to_commands_that_exist() -> None:
    for name, words in _OTHER_NAMES.items():
        assert name not in COMMANDS
        assert "Usage: assent" in run(FakeCluster(), "help", *words.split()).stdout


def test_help_shows_what_dash_dash_help_does() -> None:
    for words in ([], ["put"], ["member", "add"]):
        assert run(FakeCluster(), "help", *words).stdout == run(FakeCluster(), *words, "--help").stdout
    assert "Did you mean `assent put`?" in run(FakeCluster(), "help", "putt", expect=exit_codes.USAGE).stderr


def test_version_is_that_of_the_option() -> None:
    assert run(FakeCluster(), "version").stdout == run(FakeCluster(), "--version").stdout


@pytest.mark.parametrize(
    ("typed", "offered"),
    [("sna", "snapshot"), ("snapshot sa", "salvage save"), ("get --fr", "--from-key")],
)
def test_a_shell_completes_commands_and_options(typed: str, offered: str) -> None:
    assert "_ASSENT_COMPLETE" in run(FakeCluster(), "completion", "zsh").stdout
    words = ["assent", *typed.split()]
    asked = {"COMP_WORDS": " ".join(words), "COMP_CWORD": str(len(words) - 1)}
    done = subprocess.run(
        [sys.executable, "-m", "kvstore.cli"],
        env={"PYTHONPATH": str(ROOT), "_ASSENT_COMPLETE": "bash_complete", **asked},
        capture_output=True,
        text=True,
    )
    assert [line.partition(",")[2] for line in done.stdout.split()] == offered.split()


def test_commands_and_settings_are_listed_in_groups():
    assert "\nHistory:\n  log " in run(FakeCluster(), "--help").stdout
    shown = run(FakeCluster(), "node", "--help").stdout
    assert "\nTiming:\n  --heartbeat-interval-ms " in shown
    assert "--gateway-processes" not in shown
    assert [word for word in shown.partition("\nOther:\n")[2].split() if word.startswith("--")] == [
        "--help"
    ], "give the new setting a group in kvstore/cli/serve/node.py"
