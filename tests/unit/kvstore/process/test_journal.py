"""The priorities of lines on a standard error that leads to the journal."""

import json
import logging
import os
import sys

from kvstore import cli
from kvstore.cli.admin.archive import warn
from kvstore.process import logs


def journal_at(capfd, monkeypatch):
    """Returns a function that takes the lines which the journal has got.

    It cannot be a fixture: after the fixtures, capfd makes a new file, which may get another inode.
    """
    found = os.fstat(sys.stderr.fileno())
    monkeypatch.setenv("JOURNAL_STREAM", f"{found.st_dev}:{found.st_ino}")
    return lambda: capfd.readouterr().err.splitlines()


def log(level, message, formatter=logs.KeyValueFormatter, **fields):
    handler = logs.NonBlockingHandler()
    handler.setFormatter(formatter("n1"))
    handler.emit(logging.makeLogRecord({"name": "assent.node", "levelno": level, "msg": message, **fields}))


def test_each_level_has_its_priority(capfd, monkeypatch):
    journal = journal_at(capfd, monkeypatch)
    for level in (logging.DEBUG, logging.INFO, logging.WARNING, logging.ERROR, logging.CRITICAL):
        log(level, "event=tried")
    assert [line[:3] for line in journal()] == ["<7>", "<6>", "<4>", "<3>", "<3>"]


def test_all_lines_of_a_record_have_it(capfd, monkeypatch):
    journal = journal_at(capfd, monkeypatch)
    log(logging.ERROR, "one", exc_info=(ValueError, ValueError("two\n<0>three"), None))
    assert journal()[1:] == ["<3>  ValueError: two", "<3>  <0>three"]


def test_json_follows_the_mark_that_the_journal_takes_off(capfd, monkeypatch):
    journal = journal_at(capfd, monkeypatch)
    log(logging.WARNING, "one\ntwo", logs.JsonFormatter)
    [line] = journal()
    assert json.loads(line.removeprefix("<4>"))["message"] == "one\\ntwo" and line.startswith("<4>")


def test_the_archiver_warns_and_a_command_fails(capfd, monkeypatch):
    journal = journal_at(capfd, monkeypatch)
    warn("one\ntwo")
    assert journal() == ["<4>assent: one\\ntwo"]
    assert cli.run(["snapshot", "schedule"]) == 2
    lines = journal()
    assert {line[:3] for line in lines} == {"<3>"} and "Missing argument" in lines[-1]


def test_an_inherited_variable_marks_nothing_in_another_file(capfd, monkeypatch):
    journal = journal_at(capfd, monkeypatch)
    monkeypatch.setenv("JOURNAL_STREAM", "0:0")
    log(logging.WARNING, "event=tried")
    warn("tried")
    cli.run(["snapshot", "schedule"])
    assert not any(line.startswith("<") for line in journal())
