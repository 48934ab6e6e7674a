"""`import --comments`: where a comment after a value begins, in .env and INI files."""

from random import Random

import click
import pytest

from kvstore.cli.formats.registry import parse
from kvstore.cli.transfer.from_file import Reading, contents_of
from kvstore.errors import TreeError

BOTH = pytest.mark.parametrize("name", ["env", "ini"])


@BOTH
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize(("comments", "value"), [("strip", b"5432"), ("keep", b"5432 # the port")])
def test_a_file_from_windows_is_read_as_the_option_says(tmp_path, name, encoding, comments, value):
    (file := tmp_path / f"a.{name}").write_text("# all\r\nPORT=5432 # the port\r\n", encoding)
    reading = Reading(None, None, False, False, {"comments": comments})
    assert contents_of(str(file), "/", reading).items == [(b"/PORT", value)]


@BOTH
def test_without_the_option_the_refusal_names_it(name):
    with pytest.raises(TreeError, match=r"--comments strip.*--comments keep"):
        parse("PORT=5432 #the port", name)


def test_other_formats_refuse_the_option():
    with pytest.raises(click.UsageError, match="env or ini, not for json"):
        contents_of("a.json", "/", Reading(None, None, False, False, {"comments": "strip"}))


@pytest.mark.parametrize(
    ("name", "text", "options", "value"),
    [
        ("env", "a= # none", {}, ""),
        ("env", "a=#fff # white", {}, "#fff"),
        ("env", "export a=x ; y # z", {}, "x ; y"),
        ("env", "a=O'Brien # a name", {}, "O'Brien"),
        ("env", 'a="x # y\nz" # not $HOME', {}, "x # y\nz"),
        ("env", "b=1 # one\na=${b}0 # not ${c}", {"expand": True}, "10"),
        ("ini", "a = ; none", {}, ""),
        ("ini", "a=; ; a sign", {}, ";"),
        ("ini", r"a='C:\d ;x\' ; c", {"quotes": "keep"}, r"'C:\d ;x\'"),
        ("ini", "a = #fff ; white", {}, "#fff"),
        ("ini", "a:1 ; or a=2\n[b #1] ; c", {}, "1"),
        ("ini", 'a = "x ; y" ; "z"', {"quotes": "strip"}, "x ; y"),
        ("ini", "a = x ; one\n  # two\n  y # three", {"multiline": True}, "x\ny"),
    ],
)
def test_only_the_comment_is_stripped(name, text, options, value):
    assert parse(text, name, comments="strip", **options)["a"] == value


@BOTH
@pytest.mark.parametrize("text", ["a=O'Brien # the user's name", "a=cut -d' #'"])
def test_an_apostrophe_is_not_guessed(name, text):
    with pytest.raises(TreeError, match=r"line 1: .*apostrophe"):
        parse(text, name, comments="strip")


def test_a_backslash_before_a_quote_is_not_guessed():
    with pytest.raises(TreeError, match="backslash"):
        parse(r'dir="C:\data\" ; the "data" folder', "ini", comments="strip", quotes="keep")
    assert parse(r'a="C:\data\" ; it', "ini", comments="strip", quotes="keep") == {"a": r'"C:\data\"'}


@pytest.mark.parametrize("comments", ["strip", "keep"])
def test_other_doubts_are_still_refused(comments):
    with pytest.raises(TreeError, match="--expand"):
        parse("a=${b} # c", "env", comments=comments)


@BOTH
@pytest.mark.parametrize("seed", range(3))
def test_no_drawn_comment_changes_a_drawn_value(name, seed):
    random = Random(seed)
    words = ["x", "é", "a#b", "a;b", "k=v", "http://h/#top", '"a # b"', "'a ; #b'", 'k="it\'s #1"']
    for _ in range(200):
        value = " ".join(["v", *random.choices(words, k=random.randrange(5))])
        comment = random.choice([" ", "\t", "   "]) + random.choice("#" if name == "env" else "#;")
        comment += "".join(random.choices("ab #;'\"$`\\={}:“", k=random.randrange(12)))
        text = f"a={value}{comment}\nb={value}\n"
        assert parse(text, name, comments="strip") == {"a": value, "b": value}, text
        assert parse(f"a={value} # c", name, comments="keep") == {"a": f"{value} # c"}
