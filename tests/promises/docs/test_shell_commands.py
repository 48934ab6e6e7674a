"""Each `assent …` in the docs is a command that exists, with options and arguments that it takes.

The command line stops where the command itself would begin. Only transactions are carried out, as their words
are a language of its own.
"""

import itertools
import os
import re
import shlex
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import click
import pytest

from kvstore.cli import cli, times
from tests.promises.docs.markdown import PAGES, blocks
from tests.unit.kvstore.client.fake_server import FakeCluster

# For words in capitals that the command itself would refuse.
PLACEHOLDERS = {"REV": "3", "ENDPOINT": "tcp://10.0.0.4:7101"}
SUBSTITUTION = re.compile(r"\$\(((?:date|assent log) [^)]*)\)")  # these give a number
# Examples are typed at this moment, in UTC. Each time of the day is then in the future, and is refused.
JUST_AFTER_MIDNIGHT = datetime(2030, 1, 15, 0, 0, 30, tzinfo=UTC)


def typed() -> Iterator[Any]:
    """The words after each `assent` in the blocks for a shell."""
    for page in PAGES:
        for block in blocks(page):
            kind = block.info.partition(" ")[0]
            lines = block.text.replace("\\\n", " ").splitlines() if kind in ("sh", "console") else []
            for line in lines:
                if kind == "sh" or line.startswith("$ "):
                    for words in calls_in(line.removeprefix("$ ")):
                        yield pytest.param(words, id=f"{page.name}:{block.line}: {shlex.join(words)}")


def calls_in(line: str) -> Iterator[list[str]]:
    """The arguments of each `assent` that a shell or another program would start."""
    for inner in SUBSTITUTION.findall(line):
        yield from calls_in(inner)
    shell = shlex.shlex(SUBSTITUTION.sub("1800000000", line), posix=True, punctuation_chars=True)
    shell.whitespace_split = True
    for _, command in itertools.groupby(shell, lambda word: word[:1] in (";", "|", "&", "<", ">")):
        words = list(command)
        for place, word in enumerate(words):
            if word == "assent" and words[place - 1 : place] in ([], ["--"]):
                yield words[place + 1 :]


def mentioned() -> Iterator[Any]:
    """The words after each `assent` that stands within a sentence. The changes may also name what is gone."""
    for page in (page for page in PAGES if page.name != "CHANGELOG.md"):
        text = re.sub(r"^```.*?^```", "", page.read_text(encoding="utf-8"), flags=re.M | re.S)
        for call in sorted(set(re.findall(r"`assent ([^`]+)`", text)) - {"COMMAND --help", "--version"}):
            yield pytest.param(call, id=f"{page.name}: {call}")


@pytest.fixture
def parse(monkeypatch):
    """Parses a command line up to the command that it names."""
    invoke, reached = click.Command.invoke, []

    def stop(command: click.Command, context: click.Context) -> Any:
        if isinstance(command, click.Group):
            return invoke(command, context)
        return reached.append(context)

    def parse(words: list[str]) -> None:
        cli.main(words, prog_name="assent", standalone_mode=False)
        assert [context.args for context in reached] == [[]], "it takes fewer arguments"

    def at_night(text: str, _: datetime, **options: Any) -> datetime:
        return parse_time(text, JUST_AFTER_MIDNIGHT, **options | {"zone": UTC})

    parse_time = times.parse_time
    monkeypatch.setattr("kvstore.cli.moments.parse_time", at_night)
    monkeypatch.setattr(click.Command, "invoke", stop)
    monkeypatch.setattr(click.Path, "convert", lambda self, value, parameter, context: value)  # may not exist
    return parse


@pytest.mark.parametrize("words", list(typed()))
def test_a_command_of_an_example_can_be_typed(parse, words):
    parse([PLACEHOLDERS.get(word, word) for word in words])


def test_the_transactions_of_examples_are_carried_out(monkeypatch, capfdbinary):
    monkeypatch.setenv("ASSENT_LOCK_KEY", "/locks/report/2a")
    monkeypatch.setenv("ASSENT_LOCK_TOKEN", "3")
    transactions = [example.values[0] for example in typed() if example.values[0][0] == "txn"]
    assert transactions
    with FakeCluster() as cluster:
        for words in transactions:
            arguments = ["--endpoints", ",".join(cluster.endpoints), *map(os.path.expandvars, words)]
            cli.main(arguments, prog_name="assent", standalone_mode=False)
            assert capfdbinary.readouterr().out.startswith((b"then\t", b"else\t"))


@pytest.mark.parametrize("call", list(mentioned()))
def test_a_command_that_is_mentioned_exists(parse, call):
    """Its arguments may be left out."""
    words = [PLACEHOLDERS.get(word, word) for word in shlex.split(call.removesuffix("…"))]
    try:
        parse(words)
    except click.MissingParameter, click.BadOptionUsage, click.exceptions.NoArgsIsHelpError:
        pass
