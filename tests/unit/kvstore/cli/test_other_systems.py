"""What a program is told on other systems. They are pretended: the campaign `windows` has a real Python."""

import os
import select

import click
import pytest
from click.testing import CliRunner

from kvstore.cli import cli, exit_codes
from kvstore.cli.other_systems import NEED_POSIX, refuse_rewritten_arguments
from kvstore.client import AsyncClient, Client
from kvstore.errors import SystemUnsupported
from kvstore.system import this_system


@pytest.fixture
def without_poll(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(select, "poll")
    monkeypatch.delattr(os, "uname")


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_a_client_names_what_is_missing(kind: type, without_poll) -> None:
    with pytest.raises(SystemUnsupported, match=r"no poll\(\)"):
        kind("tcp://127.0.0.1:1")


@pytest.mark.parametrize("command", ["get /a", "node --name n1"])
def test_so_does_the_command_line(command: str, without_poll) -> None:
    result = CliRunner().invoke(cli, command.split())
    assert result.exit_code == exit_codes.GENERAL
    assert result.stderr.startswith("assent: this system has no poll()") and result.stderr.count("\n") == 1


@pytest.fixture
def windows(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(this_system, "IS_POSIX", False)


@pytest.mark.parametrize("words", sorted(NEED_POSIX))
def test_what_needs_posix_exists_and_is_refused_on_windows(words: str, monkeypatch) -> None:
    assert CliRunner().invoke(cli, ["help", *words.split()]).exit_code == 0
    monkeypatch.setattr(this_system, "IS_POSIX", False)
    for line in words, f"help {words}":
        result = CliRunner().invoke(cli, line.split())
        assert result.exit_code == exit_codes.GENERAL and result.stderr.count("\n") == 1
        assert result.stderr.startswith(f"assent: `assent {words}` does not work on Windows. Run it in")


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("lock /l --signal-command-only -- true", "Leave it out"),
        ("run /app --signal-command-only -- true", "Leave it out"),
        ("get /a --endpoints ipc://node", "tcp://HOST:PORT"),
        ("snapshot save - --endpoints 127.0.0.1:1", "Name a file"),
    ],
)
def test_what_cannot_work_on_windows_has_advice(line: str, advice: str, windows) -> None:
    result = CliRunner().invoke(cli, line.split())
    assert result.exit_code == exit_codes.GENERAL and advice in result.stderr


@pytest.mark.parametrize(
    ("words", "is_refused"),
    [
        (["C:/Program Files/Git/app"], True),
        (["A:/"], True),
        (["root=C:/Program Files/Git/app"], True),
        (["C:\\Git\\a;C:\\Git\\b"], True),
        (["/app", "--prefix=C:/Git/app"], True),
        (["/app", "--file", "C:/keys/a.key"], False),
        (["http://host/?a=1", "--prefix", "C:\\data"], False),
    ],
)
def test_a_text_that_git_bash_has_rewritten_is_refused_and_a_file_is_not(words, is_refused) -> None:
    options = [click.Option(["--prefix"]), click.Option(["--file", "path"], metavar="FILE")]
    command = click.Command("put", params=[click.Argument(["key"]), *options])
    refuse_rewritten_arguments(click.Group(commands=[command]))
    error = CliRunner().invoke(command, words).exception
    assert isinstance(error, exit_codes.BadKey) if is_refused else error is None
