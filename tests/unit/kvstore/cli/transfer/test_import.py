"""An import keeps the types of a file's values or names them, and has a way in for each kind of real file."""

import configparser
import json
import subprocess
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.cli import exit_codes
from kvstore.cli.data.kv import path_bytes
from kvstore.cli.formats.registry import parse
from kvstore.cli.history.purge import _look_below
from kvstore.errors import PermissionDenied
from tests.unit.kvstore.cli.fake_clients import FakeCluster
from tests.unit.kvstore.cli.invocation import run


class Store:
    def __init__(self) -> None:
        self.cluster = FakeCluster()

    def take(self, text: str, format_name: str, *words: str, expect: int = 0) -> str:
        """Imports the text below /p. Returns the messages."""
        words = ("import", "-", "--format", format_name, "--prefix", "/p", *words)
        return run(self.cluster, *words, data=text.encode(), expect=expect).stderr

    def give(self, format_name: str) -> str:
        return run(self.cluster, "export", "/p", "--format", format_name).stdout

    @property
    def values(self) -> dict[str, str]:
        return {key.decode()[3:]: item.value.decode() for key, item in self.cluster.records.items()}


@pytest.fixture
def store() -> Store:
    return Store()


def named(messages: str) -> set[str]:
    return {line[3:].partition(":")[0] for line in messages.splitlines() if line.endswith("in an export")}


# ---- types


@pytest.mark.parametrize("word", ["true", "false", "yes", "no", "on", "off"])
@pytest.mark.parametrize("spell", [str.lower, str.title, str.upper])
def test_a_boolean_of_yaml_comes_back_as_one(store: Store, word: str, spell: Any) -> None:
    text = f"a: {spell(word)}\n"
    said = store.take(text, "yaml")
    wanted = yaml.safe_load(text)["a"]
    assert yaml.safe_load(store.give("yaml"))["a"] is wanted is json.loads(store.give("json"))["a"]
    assert (f"/p/a: {spell(word)} is a boolean" in said) == (word not in ("true", "false"))


@pytest.mark.parametrize("written", ["'no'", '"NO"', "'False'", "!!str off", "|-\n  on", "'y'", "'1e3'"])
def test_a_text_that_a_reader_could_take_for_something_else_gets_quotes(store: Store, written: str) -> None:
    assert store.take(f"a: {written}\n", "yaml") == ""
    assert store.give("yaml") == f"a: '{yaml.safe_load(written)}'\n"


SPELLINGS = """
    1 -1 0 0644 0x1f 1_000 +1 1.5 0.50 1.10 .5 1. 1.0e+3 .inf .nan 12:30 2024-05-06 2024-05-06T07:08:09Z
    true False no ON null ~ {} [] word
"""


@settings(max_examples=100, deadline=None, derandomize=True)
@given(st.lists(st.tuples(st.sampled_from(SPELLINGS.split()), st.booleans()), min_size=1), st.booleans())
def test_exactly_the_values_of_yaml_that_change_are_named(values: list[tuple[str, bool]], keep: bool) -> None:
    store = Store()
    text = "".join(f"k{at}: {repr(word) if quote else word}\n" for at, (word, quote) in enumerate(values))
    said = store.take(text, "yaml", *["--keep-types"] * keep)
    before, after = yaml.safe_load(text), yaml.safe_load(store.give("yaml"))
    changed = {name for name in before if repr(before[name]) != repr(after[name])}
    assert named(said) == changed
    assert not keep or not any(isinstance(before[name], str) for name in changed)


@pytest.mark.parametrize(
    ("format_name", "text", "names"),
    [
        ("json", '{"a": "5432", "b": 5432, "c": "true", "d": 1e400, "e": NaN, "f": "x", "g": 0.50}', "acde"),
        ("toml", 'a = 2024-05-06\nb = 07:08:09\nc = inf\nd = "[]"\ne = 0x1f', "abcd"),
        ("yaml", "a: 1e3\nb: !!str 1e3", "a"),
        ("env", "a=5432\nb=true\nc='\"1\"'", "c"),
        ("properties", "a=5432\nb=null", ""),
    ],
)
def test_each_format_names_its_changes(store: Store, format_name: str, text: str, names: str) -> None:
    said = store.take(text, format_name)
    assert named(said) == set(names)
    assert "5432" not in said, "a value may be a secret"


def test_texts_keep_their_type_on_request(store: Store) -> None:
    tree = {"a": "5432", "b": "false", "c": '"1"', "d": "plain", "e": False}
    assert store.take(json.dumps(tree), "json", "--keep-types") == ""
    assert json.loads(store.give("json")) == tree and store.values["d"] == "plain"


def test_brackets_are_a_text_in_a_file_without_types(store: Store) -> None:
    store.take("A=[]\nB={}\n", "env")
    assert store.give("env") == "A='[]'\nB='{}'\n"


# ---- several documents

DOCUMENTS = "---\nport: 8080\n---\n# nothing\n---\nport: 80\n---\n"


@pytest.mark.parametrize(
    ("chosen", "values"),
    [("1", {"port": "8080"}), ("2", {"port": "80"}), ("all", {"0/port": "8080", "1/port": "80"})],
)
def test_documents_of_yaml_are_chosen(store: Store, chosen: str, values: dict[str, str]) -> None:
    assert "--document all" in store.take(DOCUMENTS, "yaml", expect=exit_codes.BAD_TREE)
    store.take(DOCUMENTS, "yaml", "--document", chosen)
    assert store.values == values


@pytest.mark.parametrize(
    ("words", "code", "said"),
    [
        (("--document", "3"), exit_codes.BAD_TREE, "it has no document 3: the last one is 2"),
        (("--document", "0"), exit_codes.USAGE, "from 1 on, or `all`"),
        (("--expand",), exit_codes.USAGE, "--expand is for the format env, not for yaml"),
    ],
)
def test_an_option_that_does_not_fit_is_refused(store: Store, words: Any, code: int, said: str) -> None:
    assert said in store.take(DOCUMENTS, "yaml", *words, expect=code) and not store.values


# ---- references in .env


def test_references_are_expanded_on_request(store: Store) -> None:
    text = "A=Shop\nB=\"${A} Ltd\"\nC='${A}'\nD=$C\n"
    assert "--expand" in store.take(text, "env", expect=exit_codes.BAD_TREE)
    store.take(text, "env", "--expand")
    assert store.values == {"A": "Shop", "B": "Shop Ltd", "C": "${A}", "D": "${A}"}


PIECES = st.sampled_from(["$A/", "${A}", "${E}", "${E:-d}", "${E-d}", "${NONE:-d e}", "${NONE-}", "x", " "])


@settings(max_examples=30, deadline=None, derandomize=True)
@given(st.lists(PIECES, max_size=6))
def test_references_have_the_value_that_a_shell_gives_them(pieces: list[str]) -> None:
    text = f'A=a\nE=\nB="{"".join(pieces)}"\n'
    shell = subprocess.run(["/bin/sh", "-c", text + 'printf %s "$B"'], env={}, capture_output=True, text=True)
    assert parse(text, "env", expand=True)["B"] == shell.stdout


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("A=${PATH}", "line 1: no line above it sets the name"),
        ("A=$B\nB=1", "line 1: no line above it sets the name"),
        ("A=$(date)", "is $ or ` part of the value?"),
        ('A=1\nB="\\$A"', "is $ or ` part of the value?"),
        ("A=1\nB=${C:-${A}}", "is $ or ` part of the value?"),
        ("A0=x\n" + "".join(f"A{n + 1}=$A{n}$A{n}\n" for n in range(60)), "line 22: with its references"),
    ],
)
def test_a_reference_without_a_sure_value_is_refused(store: Store, text: str, said: str) -> None:
    assert said in store.take(text, "env", "--expand", expect=exit_codes.BAD_TREE) and not store.values


def test_keys_of_several_levels_are_exported_with_the_names_of_run(store: Store) -> None:
    store.take('{"db": {"host": "h", "ports": [1]}, "path": "/x"}', "json")
    exported = run(store.cluster, "export", "/p", "--format", "env")
    assert exported.stdout == "DB_HOST=h\nDB_PORTS_0=1\nPATH=/x\npath=/x\n" and "sets PATH" in exported.stderr
    store.take('{"db-host": "i"}', "json")
    refused = run(store.cluster, "export", "/p", "--format", "env", expect=exit_codes.BAD_TREE)
    assert "would both be DB_HOST" in refused.stderr


@pytest.mark.parametrize(("text", "key"), [("db:\n  password:", "db/password"), ("password:", "password")])
def test_a_blank_value_is_exported_as_no_variable(store: Store, text: str, key: str) -> None:
    store.take(f"MAIL: null\n{text}\n", "yaml")
    exported = run(store.cluster, "export", "/p", "--format", "env")
    assert exported.stdout == "MAIL=null\n" and f"left out /p/{key}" in exported.stderr


# ---- limits


@pytest.mark.parametrize(
    ("format_name", "text", "words"),
    [
        ("json", json.dumps({"n" * 100: [0] * 10}), ()),
        ("json", json.dumps({"n": "é" * 500}), ()),
        ("json", json.dumps([{"key": "k", "flags": 0, "value": ""}] * 10), ("--prefix", "/" + "p" * 100)),
        ("toml", "a = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10]", ("--prefix", "/" + "p" * 100)),
        # These two stop before their last line, which has another fault.
        ("yaml", f"a: &a {'x' * 100}\nb: [{'*a, ' * 10}]\nb: twice", ()),
        ("env", f"A={'x' * 100}\n" + "".join(f"B{at}=$A\n" for at in range(10)) + "C", ("--expand",)),
    ],
    ids=lambda each: str(each)[:8],
)
def test_the_limit_of_an_import_counts_what_the_file_stands_for(
    store: Store, monkeypatch: pytest.MonkeyPatch, format_name: str, text: str, words: tuple[str, ...]
) -> None:
    monkeypatch.setattr("kvstore.cli.formats.tree.MAX_BYTES", 1000)
    assert "1 GiB" in store.take(text, format_name, *words, expect=exit_codes.BAD_TREE) and not store.values


def test_a_lack_of_memory_is_named(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvstore.cli.transfer.from_file.leaves", Mock(side_effect=MemoryError))
    assert "import it in parts" in store.take("a = 1", "toml", expect=exit_codes.REFUSED)


@pytest.mark.parametrize("form", ["{} = 1", "[{}]", "[[{}]]", "a = {{{} = 1}}"])
@pytest.mark.parametrize("part", ["b", ' "b.c" ', "'\"'"])
def test_a_name_of_toml_has_at_most_100_parts(store: Store, form: str, part: str) -> None:
    dots = ".".join("x" * 200)
    first = f'''# {dots}\nx = ["\\"{dots}", '{dots}', """\n"{dots}"""", \'\'\'\n{dots}\'\'\']\n'''
    said = store.take(first + form.format(".".join([part] * 101)), "toml", expect=exit_codes.BAD_TREE)
    assert "line 5: a name has more than 100 dotted parts" in said
    store.take(first + form.format(".".join([part] * 100)), "toml")


@pytest.mark.parametrize("text", ["", "# nothing yet\n"])
def test_an_empty_toml_file_stores_nothing(store: Store, text: str) -> None:
    run(store.cluster, "put", "/p", "{}")
    assert "would not give back" in run(store.cluster, "export", "/p", "--format", "toml").stderr
    run(store.cluster, "put", "/p", "mine")
    store.take(text, "toml")
    assert store.values == {"": "mine"}


# ---- values of several lines in INI


def read_ini(text: str) -> dict[str, str]:
    parser = configparser.RawConfigParser()
    parser.read_string(text)
    return {f"{section}/{name}": value for section in parser for name, value in parser[section].items()}


def test_values_of_several_lines_are_read_as_python_reads_them(store: Store) -> None:
    text = "[test]\ndeps =\n    a ; python<3.9\n# no\n    {env:B=1}\n\n    c\nrun = x\n  y\n\n[more]\nz = 1\n"
    assert "--multiline" in store.take(text, "ini", expect=exit_codes.BAD_TREE)
    store.take(text, "ini", "--multiline")
    assert store.values == read_ini(text) == read_ini(store.give("ini"))


@pytest.mark.parametrize(
    ("format_name", "name", "value", "warning"),
    [
        ("env", "PATH", "/bin", "sets PATH, which decides what code"),
        ("env", "app.name", "x", "python-dotenv only: app.name"),
        ("env", "UID", "1000", "python-dotenv only: UID"),
        ("env", "LOG", "${DIR}/a", "for bash only: LOG"),
        ("ini", "a", "two\nlines", "needs --multiline"),
    ],
)
def test_an_export_warns_of_what_its_reader_must_know(
    store: Store, format_name: str, name: str, value: str, warning: str
) -> None:
    run(store.cluster, "put", "/p/plain", "1")
    assert not run(store.cluster, "export", "/p", "--format", format_name).stderr
    run(store.cluster, "put", f"/p/{name}", value)
    done = run(store.cluster, "export", "/p", "--format", format_name)
    assert warning in done.stderr and name in done.stdout


def test_a_path_needs_no_slash_if_its_user_may_not_read_the_other_spelling() -> None:
    def refuse(*_: object, **__: object) -> None:
        raise PermissionDenied("web may not read it")

    client: Any = SimpleNamespace(get=refuse, range=refuse)
    assert path_bytes(client, "app") == b"app"
    with pytest.raises(PermissionDenied, match="--recursive needs the right to read"):
        _look_below(client, b"/app", must=True)


def test_a_file_of_variables_with_levels_keeps_the_spelling_of_its_top(store: Store) -> None:
    store.take("{TF_VAR_region: a, db: {host: b}}", "yaml")
    assert store.give("env").split() == ["DB_HOST=b", "TF_VAR_REGION=a", "TF_VAR_region=a"]
