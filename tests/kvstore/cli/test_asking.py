"""The countdown, on a real terminal."""

from __future__ import annotations

import os
import select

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
        yield type_in


@pytest.mark.parametrize("text", [b"", b"y\n", b"\x04"])
def test_silence_a_yes_and_the_end_of_the_input_go_on(type_in, text):
    type_in(text)
    asking.count_down()


@pytest.mark.parametrize("text", [b"n\n", b"No\n", b"\n"])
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


@pytest.mark.parametrize(("text", "count"), [(b"stop\nn\n", 1), (b"q\n", 1), (b"", 0), (b"yes\n", 0)])
def test_only_an_answer_that_cannot_be_read_is_told_of_ctrl_c(type_in, capsys, text, count):
    type_in(text)
    asking.count_down()
    assert capsys.readouterr().err.count("press Ctrl-C to stop") == count
