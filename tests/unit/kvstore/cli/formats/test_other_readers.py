"""An export is read back equal by bash, and by python-dotenv unless it warns. No error shows a value."""

import io
import json
import os
import subprocess
from contextlib import suppress

import pytest
import yaml
from dotenv import dotenv_values
from hypothesis import example, given, settings
from hypothesis import strategies as st

from kvstore.cli.formats.dumps import count_flagged, items_of_dump
from kvstore.cli.formats.flat import is_for_dotenv, is_for_shells
from kvstore.cli.formats.registry import dump, parse
from kvstore.cli.formats.tree import encode_value
from kvstore.cli.options import read_at_most
from kvstore.errors import TooLarge, TreeError

PARTS = [
    *"'\"\\$`{}[]()!~#=:- \t\n\r\0n5*;&ü\x85\u2028",
    "${HOME}",
    "$[V0]",
    "$(touch ran)",
    "\\\\",
    "x[$(touch ran)]",
]
# The only surrogates in a value from the store are those that stand for a byte which is not UTF-8.
VALUES = st.lists(st.sampled_from([*PARTS, "\udcff"]) | st.characters(codec="utf-8"), max_size=5).map("".join)


def run_bash(script, folder):
    environment = {"PATH": os.environ["PATH"], "HOME": "/home", "LC_ALL": "C.UTF-8"}
    return subprocess.run(
        ["bash", "-c", script], cwd=folder, env=environment, capture_output=True, timeout=60
    )


def check_readers(table, folder):
    """Returns the names that were written."""
    written = {}
    for name, value in table.items():
        try:
            dump({name: value}, "env")
            written[name] = encode_value(value)
        except TreeError as error:
            assert error.where == name
    (folder / "a.env").write_bytes(dump({name: table[name] for name in written}, "env"))
    shown = "".join(f'; printf "%s\\0" "${name}"' for name in written)
    done = run_bash(f". ./a.env{shown}", folder)
    assert dict(zip(written, done.stdout.decode().split("\0"))) == written and not done.stderr
    read = dotenv_values(folder / "a.env")
    assert read.keys() == written.keys() and os.listdir(folder) == ["a.env"]
    assert all(read[name] == value for name, value in written.items() if is_for_dotenv(value))
    return written


@settings(max_examples=60, deadline=None)
@given(st.lists(VALUES, min_size=10, max_size=20))
@example(["x[$(touch ran)]", "it's $5", "pa'$$word", "a\\b$1", "it's $[V0]", "${HOME}", "a'\\", "it's"])
def test_bash_and_dotenv_read_any_value_that_is_written(tmp_path_factory, values):
    folder = tmp_path_factory.getbasetemp() / "readers"
    folder.mkdir(exist_ok=True)
    check_readers({f"V{number}": value for number, value in enumerate(values)}, folder)


def test_everyday_values_are_written(tmp_path):
    table = {"A": "it's", "B": "pa$$word", "C": "C:\\new", "D": "two\nlines", "E": '{"a": "b"}', "F": ""}
    assert len(check_readers(table, tmp_path)) == len(table)


def test_values_for_bash_alone_are_written_and_spoil_no_other(tmp_path):
    values = ["${LOG}/a", "it's 5$", "it's $(>ran) `>ran`", "C:\\a b\\", "x\nEVIL=1\n", "a\r\nB=1", "'\n~\\"]
    table = {f"V{number}": value for number, value in enumerate(values)}
    assert check_readers(table, tmp_path) == table


def test_no_name_that_bash_knows_changes_its_value_or_runs_it(tmp_path):
    names = run_bash("true; compgen -v", tmp_path).stdout.decode().split()
    table = dict.fromkeys(filter(is_for_shells, names), "x[$(>ran)]")
    table.pop("LC_ALL")  # bash warns of a locale that does not exist
    table.pop("BASH_COMPAT", None)
    assert "HOME" in check_readers(table, tmp_path)


@pytest.mark.parametrize("value", ["x[$(>ran)]", "A=2", "a;>ran", "/usr/bin/touch ran", "1000"])
def test_a_name_for_dotenv_only_runs_nothing_in_bash_and_sets_nothing_else(tmp_path, value):
    names = run_bash("f() { compgen -v; }; true | true; f", tmp_path).stdout.decode().split()
    table = {"A": "1"}
    for name in [*names, "MAILCHECK", "log-level", "app.name"]:
        with suppress(TreeError):
            if not is_for_shells(name) and dump({name: value}, "env"):
                table[name] = value
    table["Z"] = "last"
    assert table.keys() >= {"UID", "GROUPS", "log-level", "app.name"}
    (tmp_path / "a.env").write_bytes(dump(table, "env"))
    assert run_bash(". ./a.env\necho $A $Z; alias; hash -l", tmp_path).stdout == b"1 last\n"
    assert dotenv_values(tmp_path / "a.env") == table and os.listdir(tmp_path) == ["a.env"]


@pytest.mark.parametrize("format_name", ["yaml", "toml"])
def test_bytes_that_are_not_utf8_are_refused_by_name(format_name):
    with pytest.raises(TreeError, match=r"^a/b: .* not UTF-8"):
        dump({"a": {"b": "\udcff"}}, format_name)


@pytest.mark.parametrize("text", ["pw: *hunter2", "pw: !hunter2!x y", "a: &hunter2 1\nb: &hunter2 2"])
def test_the_slower_loader_of_yaml_shows_no_value(monkeypatch, text):
    monkeypatch.setattr("kvstore.cli.formats.yaml._Loader", yaml.SafeLoader)
    with pytest.raises(TreeError) as raised:
        parse(text, "yaml")
    assert "hunter2" not in str(raised.value)


def test_a_reference_without_a_value_is_not_shown():
    with pytest.raises(TreeError) as raised:
        parse("pw=ab$hunter2", "env", expand=True)
    assert "hunter2" not in str(raised.value)


@pytest.mark.parametrize(
    ("format_name", "text"),
    [
        ("env", 'PASSWORD="hunter2\n'),
        ("env", "A=1\nhunter2\n"),
        ("env", "hunter2+x==\n"),
        ("env", "PASSWORD=a$hunter2\n"),
        ("env", "PASSWORD=hunter2\u200b\n"),
        ("properties", "password hunter2\n"),
        ("ini", "[db]\npassword hunter2\n"),
        ("ini", "[db]\nhunter2\n"),
        ("properties", "password=\\uhunter2\n"),
        ("properties", "password=\n<hunter2=\n"),
        ("yaml", "hunter2\n"),
        ("yaml", "password: !hunter2\n"),
        ("yaml", "password: *hunter2\n"),
        ("yaml", "db: {password:hunter2}\n"),
        ("yaml", 'password: "hunter2\n'),
        ("toml", 'password = "hunter2\n'),
        ("json", '{"password": "hunter2}'),
        ("json", '[{"key": "password", "flags": 0, "value": "hunter2!"}]'),
    ],
)
def test_an_error_shows_no_value(format_name, text):
    with pytest.raises(TreeError) as raised:
        items_of_dump(parse(text, format_name), "/p")
    assert "hunt" not in str(raised.value)


def test_a_name_that_occurs_twice_is_found_in_a_large_table():
    text = json.dumps(dict.fromkeys(map(str, range(200_000)), 1))[:-1] + ', "199999": 2}'
    with pytest.raises(TreeError, match="'199999' occurs twice"):
        parse(text, "json")


def test_the_flags_of_consul_are_counted():
    assert count_flagged([{"key": "a", "flags": 0}, {"key": "b", "flags": 42}]) == 1


def test_an_input_is_read_only_up_to_its_limit():
    assert read_at_most(io.BytesIO(bytes(3 << 20)), 3 << 20, "it") == bytes(3 << 20)
    with open("/dev/zero", "rb") as endless, pytest.raises(TooLarge, match="more than 5000000 bytes"):
        read_at_most(endless, 5_000_000, "it")
