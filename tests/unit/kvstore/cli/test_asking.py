"""The countdown, on a real terminal."""

import os
import select
from types import SimpleNamespace

import click
import pytest

from kvstore.cli import asking
from tests.harness.waiting import WAIT_SECONDS


@pytest.fixture
def type_in(monkeypatch):
    master, slave = os.openpty()
    with open(master, "wb", buffering=0) as keyboard, open(slave) as terminal:

        def type_in(text):
            keyboard.write(text)
            assert not text or select.select([terminal], [], [], WAIT_SECONDS)[0]
            return terminal

        monkeypatch.setattr("sys.stdin", terminal)
        monkeypatch.setattr(asking, "has_terminal", lambda: True)
        monkeypatch.setattr(asking, "COUNTDOWN_SECONDS", 1)
        monkeypatch.setattr(asking, "time", SimpleNamespace(sleep=lambda _seconds: None))
        yield type_in


@pytest.mark.parametrize("text", [b"", b"y\n", b"\x04"])
def test_silence_a_yes_and_the_end_of_the_input_go_on(type_in, text):
    type_in(text)
    asking.count_down()


@pytest.mark.parametrize("text", [b"n\n", b"No\n", b"\n", b"q\n"])
def test_a_person_declines(type_in, text):
    type_in(text)
    with pytest.raises(click.exceptions.Exit):
        asking.count_down()


@pytest.mark.parametrize("line", ["nginx -s reload\n", "exit\n"])
def test_the_next_line_of_a_script_stays_unread(type_in, line):
    terminal = type_in(line.encode())
    asking.count_down()
    os.set_blocking(terminal.fileno(), False)
    assert terminal.readline() == line


def test_a_longer_line_during_the_countdown_stops_the_command_and_stays_unread(type_in, monkeypatch):
    terminal = type_in(b"")
    monkeypatch.setattr(asking, "time", SimpleNamespace(sleep=lambda _seconds: type_in(b"stop\n")))
    with pytest.raises(click.exceptions.Exit):
        asking.count_down()
    os.set_blocking(terminal.fileno(), False)
    assert terminal.readline() == "stop\n"


@pytest.mark.parametrize(("text", "is_offered"), [(b"cd /srv\n", False), (b"yes\n", True)])
def test_an_answer_is_offered_only_if_it_could_be_read(type_in, capsys, text, is_offered):
    type_in(text)
    asking.count_down()
    assert ("type n" in capsys.readouterr().err) == is_offered
