"""Files as people and programs save them: read as they are meant, or refused with the cause."""

import json
from typing import Any

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from kvstore.cli.formats.flat import ini_options, is_for_dotenv
from kvstore.cli.formats.registry import FORMATS, dump, format_of, parse
from kvstore.cli.formats.text import decode
from kvstore.cli.formats.tree import OWN_VALUE, Tree, flatten
from kvstore.errors import TreeError

SETTINGS = {
    "json": '{"db": {"host": "db.internal", "port": 5432}}',
    "toml": '[db]\nhost = "db.internal"\nport = 5432\n',
    "yaml": "db:\n  host: db.internal\n  port: 5432\n",
    "ini": "[db]\nhost = db.internal\nport = 5432\n",
    "env": "host=db.internal\nport=5432\n",
    "properties": "host=db.internal\nport=5432\n",
}
VARIANTS = {
    "as it is": str.encode,
    "a byte order mark": lambda text: text.encode("utf-8-sig"),
    "lines of Windows": lambda text: text.replace("\n", "\r\n").encode(),
    "lines of old Macs": lambda text: text.replace("\n", "\r").encode(),
    "UTF-16, as PowerShell writes it": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "no newline at the end": lambda text: text.rstrip().encode(),
    "empty lines around it": lambda text: f"\n{text}\n\n".encode(),
}


def stored(data: bytes, format_name: str, **options: object) -> dict[str, str]:
    items = flatten(parse(decode(data, "the file"), format_name, **options), "/p")
    return {key.decode().removeprefix("/p"): value.decode() for key, value in items}


@pytest.mark.parametrize("variant", VARIANTS)
@pytest.mark.parametrize("format_name", FORMATS)
def test_settings_are_read_however_they_were_saved(format_name: str, variant: str) -> None:
    above = "" if format_name in ("env", "properties") else "/db"
    wanted = {f"{above}/host": "db.internal", f"{above}/port": "5432"}
    assert stored(VARIANTS[variant](SETTINGS[format_name]), format_name) == wanted


@pytest.mark.parametrize(
    ("format_name", "text", "wanted"),
    [
        (
            "yaml",
            "country: 'NO'\nversion: 1.10\nday: 2024-05-06\nmode: 0644\nid: '007'",
            "NO 1.10 2024-05-06 0644 007",
        ),
        ("yaml", "a: &base {x: 1, y: 2}\nb: {<<: *base, y: 3}", "1 2 1 3"),
        ("yaml", "a: ~\nb:\nc: ''", "null null "),
        ("yaml", "---\n# one document\na: <<\nb: =\n---\n", "<< ="),
        ("yaml", "- one\n- two", "one two"),
        ("yaml", "a: [SE, NO, on, True, !!bool yes]\nb: [yes, off, 1]", "SE NO on true true true false 1"),
        ("yaml", "a: &a {x: 1}\nb: &b {x: 2, y: 3}\nc: {<<: [*a, *b]}", "1 2 3 1 3"),
        (
            "env",
            'A=1 # see #2\nB=http://h/#top\nC="5 #1" # in $US\nD= #\nE=C#\nA=1',
            "1 http://h/#top 5 #1  C#",
        ),
        ("properties", 'a="x"\nb=y \nc=>\\ \nd\nhost db1\na="x"', '"x" y  >   db1'),
        ("properties", "  a=\n  b=1", " 1"),
        ("json", '{\n  // why\n  "a": 1, /* and */ "b": [2, 3,],\n}', "1 2 3"),
        ("env", "export A=1\n# no\nB='$x #'\nC=\"two words\"\nD=\nE = 5", "1 $x # two words  5"),
        ("properties", "a.b=1\n! no\nc : two words\n\\u0064=\\u00e9", "1 two words é"),
        ("ini", "; no\n[DEFAULT]\nA=1\n[Two]\nb : %(x)s", "1 %(x)s"),
        ("ini", "[ a ] ; as in [b]\ncolour = #fff", "#fff"),
        ("yaml", "url:\n  https://a.b/c\nshift:\n  -5\nports: [80:8080]", "https://a.b/c -5 80:8080"),
        ("env", "A=' \\d'\nB=\"C:\\\\new\"\nC=a b=c\x1a", " \\d C:\\new a b=c"),
        ("properties", 'a=C\\:\\\\temp\nb=\\"x\\"\nc=1,\\\n  2', 'C:\\temp "x" 1,2'),
    ],
)
def test_values_are_stored_as_they_are_written(format_name: str, text: str, wanted: str) -> None:
    assert " ".join(stored(text.encode(), format_name).values()) == wanted


# Seven lists, each of which has the one before it ten times.
LAUGHS = "a: &a [1, 1, 1, 1, 1, 1, 1, 1, 1, 1]\n" + "".join(
    f"{name}: &{name} [{', '.join([f'*{before}'] * 10)}]\n" for before, name in zip("abcdef", "bcdefg")
)


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("format_name", "text", "said"),
    [
        ("yaml", "a: 1\na: 2", "line 2: the name 'a' occurs twice"),
        ("yaml", "a:\n  port:1\n  host:b", "line 2: write a space after the colon"),
        ("yaml", "a: !Ref b", "line 1: a tag cannot be stored"),
        ("yaml", "a:\n  port:1", "line 2: write a space after the colon"),
        ("yaml", "a:\n  -one\n  -two", "line 2: write a space after the colon of a name or the dash"),
        ("yaml", "a:\n  b=1\n  c=2", "line 2: write a space after the colon"),
        ("yaml", "a: {b:1, c:2}", "line 1: the name in column 5 has no colon with a space behind it"),
        ("yaml", "a: 1\nb: {name}", "line 2: the name in column 5 has no colon with a space behind it"),
        ("yaml", "a:\xa01", "write a space after the colon"),
        ("yaml", "a: 1\xa0", "line 1: a name or value begins or ends with the character U+00A0"),
        ("yaml", "a: \u201cb\u201d", "line 1: are \u201c and \u201d meant as quotes?"),
        ("yaml", 'a: "b\x85c"', "line 1: it has an odd end of a line"),
        ("yaml", "<<: {a: 1}\n<<: {a: 2}", "line 2: << occurs twice"),
        (
            "yaml",
            "a: 1\n---\nb: 2",
            "2 documents, which begin in lines 1, 3. Choose one with --document 1 to 2",
        ),
        ("yaml", "a: !!bool maybe", "line 1: the value is no boolean"),
        ("yaml", "a:\n  b:\xa01\n\n  c: 2", "Is the character U+00A0 in line 2 meant as a plain space"),
        ("yaml", "a: 1\nb:\xa02\n", "Is the character U+00A0 in line 2 meant as a plain space"),
        ("yaml", "a:\n  b:\xa01", "Is the character U+00A0 meant as a plain space"),
        ("yaml", "a:\n  -\xa0b", "Is the character U+00A0 meant as a plain space"),
        ("yaml", "a:\n\t- b", "not YAML: line 2: it is indented with a tab"),
        ("toml", "a\xa0= 1", "Is the character U+00A0 meant as a plain space or quote?"),
        ("yaml", "a: &a [*a]", "nested too deeply"),
        ("yaml", LAUGHS, "it stands for more than 1000000 values"),
        ("json", "{'a': 1, 'a': 2}", "the name 'a' occurs twice"),
        ("env", "A=b #c", "line 1: is what follows # a comment?"),
        ("env", "A=b# c", "line 1: is what follows # a comment?"),
        ("env", "A=# c", "line 1: is what follows # a comment?"),
        ("env", "A=C:\\new", "line 1: programs differ about \\ without quotes"),
        ("env", "A='\\\\server'", "line 1: programs differ about \\\\ and \\' in single quotes"),
        ("env", '{"a": 1,\n"b":"c=d"}', "line 1: it is not NAME=VALUE"),
        ("env", '{"b":"c=d"}', "line 1: what stands before = is no name"),
        (
            "env",
            'A=1\nB="${A}"',
            "line 2: does what follows $ stand for another value of the file? Then use --expand",
        ),
        ("env", "A=`date`", "line 1: is $ or ` part of the value?"),
        ("env", '\nA="C:\\new\\table"', "line 2: programs differ about a \\ in these double quotes"),
        ("properties", "[s]\na=1", "line 1: is it the name of a section?"),
        ("env", "A", "line 1: it has no value"),
        ("env", "A=1\nA=2", "line 2: the name 'A' occurs twice"),
        ("env", "not a line", "line 1: it is not NAME=VALUE"),
        ("properties", "not a line", "line 1: it is not NAME=VALUE"),
        ("properties", "\nexport A=1", "line 2: it is not NAME=VALUE"),
        ("properties", "a:\n  b: 1", "line 2: is it indented as in YAML?"),
        ("properties", '{"a": 1}', "line 1: a name begins with '{'"),
        ("properties", "a=1\n//b=2", "line 2: a name begins with '/'"),
        ("properties", "a=C:\\temp", "line 1: Java would lose a backslash"),
        ("properties", "a=\\d+", "line 1: Java would lose a backslash"),
        ("properties", "a=1\\", "line 1: the file ends with a \\: is something missing?"),
        ("properties", "a=1\nexport b=2", "line 2: it is not NAME=VALUE"),
        ("properties", "a=1\nConnection reset by peer", "line 2: it is not NAME=VALUE"),
        ("properties", "a=1\na=2", "line 2: the name 'a' occurs twice"),
        ("properties", "a=\\u12", "Invalid \\u escape sequence"),
        ("ini", "a=1\n[a]\nb=2", "[a]: a setting before the first section has the same name"),
        ("ini", "a=1\na=2", "line 2: option 'a' already exists"),
        ("ini", "[s]\nquick", "write NAME=1"),
        ("ini", "[s]\na=1\n  b=2", "[s] a: a line after it is indented"),
        ("ini", "[s]\na=\n  {b:c=d}", "as in tox.ini and setup.cfg, use --multiline"),
        ("ini", "[s]\na=\n\n  b", "line 4: it is neither a [section] nor NAME=VALUE. If it continues"),
        ("ini", "[s]\na=1 ; one", "[s] a: is what follows ; or # a comment?"),
        ("ini", "[s]\na=; one", "[s] a: is what follows ; or # a comment?"),
        ("ini", "[s] a=1", "line 1: it is more than a [section]"),
        ("ini", "[s]\nC:\\data = 1", "line 2: is 'C' the name?"),
        ("ini", '[s]\na="1"', "[s] a: some programs read the quotes"),
        ("ini", "[s]\na=1\na=2", "line 3: option 'a' in section 's' already exists"),
        ("ini", "[s]\nword", "line 2: it is neither a [section] nor NAME=VALUE"),
    ],
)
def test_what_can_be_read_in_two_ways_is_refused_with_its_place(
    format_name: str, text: str, said: str
) -> None:
    with pytest.raises(TreeError) as caught:
        stored(text.encode(), format_name)
    assert said in str(caught.value)


@pytest.mark.parametrize(
    ("data", "said"),
    [
        (b'\xef\xbb\xbf{\n"a": "\xe9"}', "not UTF-8 at byte 8, in line 2: save it as UTF-8"),
        (b'{"a": 1}\0\0\0\0', "zero bytes"),
        ("a=1\n\ufeffb=2".encode("utf-8-sig"), "line 2 begins with a byte order mark"),
        (b"\n<!DOCTYPE html>\n<html>", "it is a web page or XML"),
        (b"<html>Error: no such page</html>", "it is a web page or XML"),
        (rb"{\rtf1\ansi a=1}", "it is rich text"),
        (b"```yaml\na: 1\n```", "it begins with a code fence"),
    ],
)
def test_what_is_no_settings_file_is_named(data: bytes, said: str) -> None:
    with pytest.raises(TreeError, match=said):
        decode(data, "the file")


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("Service unavailable, try again later", "only a text, and no table"),
        ("404", "only a text, and no table. Put the text in quotes to store it"),
        ("a:1", "write a space after the colon"),
        ("# a: 1", "it is empty"),
        ("---", "it is empty"),
    ],
)
def test_yaml_that_is_one_text_needs_quotes(text: str, said: str) -> None:
    """Nearly any text is YAML, even the error message of a server."""
    with pytest.raises(TreeError, match=said):
        parse(text, "yaml")


@pytest.mark.parametrize("value", ["Service unavailable", "a\nb", 5, None, "404", "\xa0"])
def test_a_single_value_survives_yaml(value: Tree) -> None:
    assert flatten(parse(dump(value, "yaml").decode(), "yaml"), "/p") == flatten(value, "/p")


@pytest.mark.parametrize(
    ("name", "format_name"),
    [
        ("a/b.YML", "yaml"),
        (".env", "env"),
        (".env.production", "env"),
        ("x.env", "env"),
        ("a.conf", None),
        ("-", None),
    ],
)
def test_a_file_tells_its_format_by_its_name(name: str, format_name: str | None) -> None:
    assert format_of(name) == format_name


TEXT = st.text(st.characters(exclude_categories=["Cs"]), max_size=6) | st.text(
    "a='\"\\$#;: \n\t%{}[]", max_size=6
)
VALUES = st.one_of(
    TEXT, st.integers(), st.booleans(), st.sampled_from(["no", "1.10", "null", "~", "0x1f", "2024-05-06"])
)
FLAT = st.dictionaries(TEXT | st.sampled_from("ABC"), VALUES, max_size=3)
NAMES = TEXT.filter(lambda name: name != OWN_VALUE)
DEEP = st.recursive(
    VALUES, lambda inner: st.lists(inner, max_size=3) | st.dictionaries(NAMES, inner, max_size=3)
)


@pytest.mark.nightly
@settings(max_examples=200, deadline=None)
@given(st.dictionaries(NAMES, DEEP, max_size=3))
@example({"a\x85b": "\u2028", "\ufeff": "\xa0", "c": "a\n\ufeffb"})
@example({"<?": {}})
def test_any_tree_survives_yaml(tree: Tree) -> None:
    assert flatten(parse(decode(dump(tree, "yaml"), ""), "yaml"), "/p") == flatten(tree, "/p")


@settings(max_examples=200, deadline=None)
@given(FLAT, st.sampled_from(["env", "properties"]))
@example({"A": "a\rb"}, "env")
@example({"a": '"x"', "b=c": "\u201cx\u201d"}, "properties")
@example({"<a>": "b"}, "properties")
def test_names_and_values_survive_a_flat_file_or_are_refused(tree: Any, format_name: str) -> None:
    if format_name == "env":  # test_other_readers.py has the values for bash alone
        tree = {name: value for name, value in tree.items() if is_for_dotenv(str(value))}
    _survives_or_is_refused(tree, format_name)


@settings(max_examples=200, deadline=None)
@given(st.dictionaries(NAMES | st.sampled_from("ABC"), FLAT, max_size=3))
@example({"\r": {}})
def test_sections_survive_ini_or_are_refused(tree: Any) -> None:
    _survives_or_is_refused(tree, "ini")


def _survives_or_is_refused(tree: Any, format_name: str) -> None:
    try:
        data = dump(tree, format_name)
    except TreeError:
        return
    options = ini_options("") if format_name == "ini" else {}
    assert dict(flatten(parse(decode(data, ""), format_name, **options), "/p")) == dict(flatten(tree, "/p"))


@settings(max_examples=200, deadline=None)
@given(st.sampled_from(FORMATS), st.text(max_size=40) | st.text("a:=-#'\"\\${}[]<*&!|>, \n\t1", max_size=40))
def test_any_text_is_read_or_refused(format_name: str, text: str) -> None:
    """No other error, whatever the file."""
    option = {"yaml": {"document": "all"}, "env": {"expand": True}, "ini": {"multiline": True}}
    for options in ({}, option.get(format_name, {})):
        try:
            flatten(parse(text, format_name, **options), "/p")
        except TreeError as error:
            assert str(error)


@pytest.mark.parametrize(
    ("tree", "format_name", "said"),
    [
        ({"a": {"b": 1}}, "env", "a: env has no lists, and no tables"),
        ({"a": [1]}, "ini", "a: ini has no lists"),
        ({"a b": "1"}, "env", "a b: is not the name of an environment variable"),
        ("text", "properties", "a single value is no properties file"),
        ({"a": "1", "b": "x\0"}, "env", "b: cannot be written as env and read back"),
        ({"a": {"b": "1", "c": "l1\n l2"}}, "ini", "a/c: cannot be written as ini and read back"),
    ],
)
def test_what_a_format_cannot_say_is_refused(tree: Tree, format_name: str, said: str) -> None:
    with pytest.raises(TreeError, match=said):
        dump(tree, format_name)


def test_a_written_file_is_what_a_person_would_write() -> None:
    tree: Tree = {"host": "db.internal", "port": 5432, "motto": "it works"}
    assert dump(tree, "env") == b"host=db.internal\nport=5432\nmotto='it works'\n"
    assert dump(tree, "properties") == b"host=db.internal\nport=5432\nmotto=it works\n"
    assert dump({"db": tree}, "ini") == b"[db]\nhost = db.internal\nport = 5432\nmotto = it works\n"
    assert dump({"db": tree}, "yaml") == b"db:\n  host: db.internal\n  port: 5432\n  motto: it works\n"
    assert json.loads(dump(tree, "json")) == tree


def test_ini_is_read_only_up_to_its_first_wrong_line() -> None:
    """Python's parser needs a minute for 100 000 wrong lines."""
    with pytest.raises(TreeError, match="line 2: it is neither"):
        parse("a=1\nsome prose\na=2", "ini")


PHP_INI = """; limits of the site
memory_limit=256M
[PHP]
variables_order = "GPCS"
include_path = '.;/usr/share/php' ; two places
empty = ""
"""


@pytest.mark.parametrize(
    ("quotes", "values"),
    [("strip", ["GPCS", ".;/usr/share/php", ""]), ("keep", ['"GPCS"', "'.;/usr/share/php'", '""'])],
)
def test_ini_has_names_before_its_first_section_and_the_advice_about_quotes_works(quotes, values):
    with pytest.raises(TreeError, match=f"--quotes {quotes}"):
        parse(PHP_INI, "ini")
    tree = parse(PHP_INI, "ini", quotes=quotes)
    assert (tree["memory_limit"], [*tree["PHP"].values()]) == ("256M", values)
    assert dump({"s": {"b": 2}, "a": 1}, "ini") == b"a = 1\n\n[s]\nb = 2\n"


@pytest.mark.parametrize("value", [r'"a\"b"', '"${HOME}/x"', '"a" "b"', '"a'])
def test_quotes_whose_meaning_depends_on_the_program_are_not_stripped(value):
    with pytest.raises(TreeError, match="--quotes keep"):
        parse(f"a={value}", "ini", quotes="strip")
    assert parse(f"a={value}", "ini", quotes="keep") == {"a": value}
