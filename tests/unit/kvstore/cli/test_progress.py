"""What a terminal shows while a command takes long."""

import sys

import pytest

from kvstore.cli.progress import Progress
from tests.unit.kvstore.cli.fake_clients import FakeCluster
from tests.unit.kvstore.cli.invocation import fill, run


def test_a_terminal_shows_what_is_done_and_nothing_is_left_of_it(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    answers = iter([False, False, True])

    def pause(_seconds: float) -> bool:
        is_done = next(answers)
        if said := capsys.readouterr().err:
            shown.append(said)
            progress.doing = "b"
        return is_done

    shown: list[str] = []
    progress = Progress("reading", pause)
    with progress:
        pass
    assert shown == ["\rreading: 1 s", "\rb: 2 s      "]
    assert capsys.readouterr().err == f"\r{' ' * 12}\r"


def test_a_quick_command_shows_nothing_and_neither_does_one_without_a_terminal(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def pause(_seconds: float) -> bool:
        raise AssertionError("nobody can see it")

    with Progress("reading", pause):
        pass
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    with Progress("reading", lambda _seconds: True):
        pass
    assert capsys.readouterr().err == ""


@pytest.mark.parametrize(
    ("arguments", "doing"),
    [
        (["del", "--prefix", "/a"], "deleting keys"),
        (["del", "--recursive", "/a"], "deleting keys"),
        (["export", "/a"], "reading keys"),
        (["tree", "/a"], "reading keys"),
        (["ls", "/a"], "reading names"),
        (["compact", "1"], "discarding history"),
        (["get", "/a/b"], "waiting for an answer"),
        (["put", "/a/b", "1"], "waiting for an answer"),
    ],
)
def test_commands_that_may_take_long_have_it(
    monkeypatch: pytest.MonkeyPatch, arguments: list[str], doing: str
) -> None:
    begun: list[str] = []

    def begin(progress: Progress) -> Progress:
        begun.append(progress.doing)
        return progress

    cluster = FakeCluster()
    fill(cluster, "/a/b")
    monkeypatch.setattr(Progress, "__enter__", begin)
    run(cluster, *arguments)
    assert begun == [doing]
