"""A format's usual reader gets the stored values from an export, and an import guesses nothing.

`test_other_readers.py` has bash and python-dotenv.
"""

import configparser
import json
import shutil
import subprocess
import tomllib
from contextlib import suppress

import javaproperties
import pytest
import yaml
from hypothesis import example, given, settings
from hypothesis import strategies as st

from kvstore.cli import exit_codes
from kvstore.cli.formats.registry import dump, parse
from kvstore.errors import TreeError
from tests.unit.kvstore.cli.fake_clients import FakeCluster
from tests.unit.kvstore.cli.invocation import run

WORDS = ["no", "on", "~", "null", "1.10", "0644", "1e3", "1:30", "2024-05-06", "<<", "=", "${A}", "%(a)s"]
SIGNS = "a1ü€😀 \t\n'\"\\$#;:=%&|!~^()[]{}*-"
TEXTS = (
    st.sampled_from(WORDS) | st.text(SIGNS, max_size=5) | st.text(st.characters(codec="utf-8"), max_size=4)
)
NAMES = TEXTS.filter(lambda name: name != "~value")
TREES = st.recursive(
    TEXTS
    | st.integers(-(2**63), 2**63 - 1)
    | st.booleans()
    | st.floats(allow_nan=False, allow_infinity=False),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(NAMES, inner, max_size=3),
    max_leaves=6,
)


@pytest.mark.parametrize(
    ("format_name", "read"), [("json", json.loads), ("toml", tomllib.loads), ("yaml", yaml.safe_load)]
)
@settings(max_examples=60, deadline=None)
@given(tree=st.dictionaries(NAMES, TREES, max_size=3))
def test_a_tree_is_read_with_its_types(format_name, read, tree):
    assert json.dumps(read(dump(tree, format_name).decode()), sort_keys=True) == json.dumps(
        tree, sort_keys=True
    )


@settings(max_examples=100, deadline=None)
@given(st.dictionaries(st.sampled_from(["a", "b.c", "ü", "a b", "a=b"]), TEXTS, min_size=1))
@example({"town": "Zürich", "motto": "“tea”", "face": "😀"})
def test_java_reads_properties_in_either_encoding(table):
    data = dump(table, "properties")
    assert javaproperties.loads(data.decode("latin-1")) == javaproperties.loads(data.decode()) == table


def test_properties_cannot_have_bytes_that_are_no_text():
    with pytest.raises(TreeError, match="not UTF-8"):
        dump({"a": "\udcff"}, "properties")


@settings(max_examples=150, deadline=None)
@given(TEXTS, st.sampled_from([{}, {"quotes": "keep"}]))
@example("a \\", {"quotes": "keep"})
def test_configparser_reads_ini_unless_quotes_are_added(value, options):
    table, parser = {"a": value, "b": "last"}, configparser.RawConfigParser()
    try:
        parser.read_string(dump({"s": table}, "ini", **options).decode())
    except TreeError as error:
        assert error.where == "s/a"
    else:
        assert dict(parser["s"]) == table


CUT_OR_COMPUTED = [
    "red&blue",
    "2;/var",
    "a|b",
    "a^b",
    "~/x",
    "!a",
    "(a)",
    "it's",
    '{"a": 1}',
    "${A}",
    "a#b",
    " a",
    "mysql:host=db",
    "Secret!23",
    "pa~ss",
    "Shop (EU)",
    "x$",
    "No reply",
]
PLAIN = ["true", "off", "50%", "%(a)s", "#fff", "C:\\temp", "Tea, please", ">=3.8", "E_ALL & ~E_NOTICE", ""]


@pytest.mark.parametrize("value", CUT_OR_COMPUTED)
def test_a_value_that_a_reader_of_ini_would_change_needs_an_option(value):
    with pytest.raises(TreeError, match=r"^a, s/b: .*--quotes add .*--quotes keep"):
        dump({"a": value, "s": {"b": value}}, "ini")
    assert parse(dump({"a": value}, "ini", quotes="add").decode(), "ini", quotes="strip") == {"a": value}


@pytest.mark.parametrize("value", PLAIN)
def test_other_values_of_ini_need_none(value):
    assert dump({"a": value}, "ini") == f"a = {value}\n".encode()


def test_a_file_that_php_cannot_read_anyway_may_have_what_only_php_stumbles_over():
    assert dump({"a": "x=1 (no)", "b": "one\ntwo"}, "ini").startswith(b"a = x=1 (no)\n")


@pytest.mark.skipif(not shutil.which("php"), reason="needs PHP")
def test_php_reads_ini_with_added_quotes():
    table = {}
    for number, value in enumerate(
        [*CUT_OR_COMPUTED, *(a + b for a in SIGNS for b in SIGNS), "None", "null", "no way"]
    ):
        with suppress(TreeError):
            dump({"a": value}, "ini", quotes="add")
            table[f"v{number}"] = value
    assert len(table) > 600
    data = dump(table | {"flag": "off", "level": "E_ERROR | E_WARNING"}, "ini", quotes="add")
    script = "echo json_encode(parse_ini_string(file_get_contents('php://stdin')));"
    done = subprocess.run(["php", "-r", script], input=data, capture_output=True, check=True, timeout=60)
    assert json.loads(done.stdout) == table | {"flag": "", "level": "3"}


def take(cluster, text, format_name, *words, expect=0):
    words = "import", "-", "--format", format_name, "--prefix", "/p", *words
    return run(cluster, *words, data=text.encode(), expect=expect).stderr


@pytest.mark.parametrize(("taken", "given"), [("keep", "keep"), ("strip", "add")])
def test_a_file_with_quotes_comes_back_without_a_word(taken, given):
    cluster, text = FakeCluster(), '[shop]\nopen = on\ntitle = "Tea & more"\n'
    take(cluster, text, "ini", "--quotes", taken)
    done = run(cluster, "export", "/p", "--format", "ini", "--quotes", given)
    assert (done.stdout, done.stderr) == (text, "")
    run(cluster, "export", "/p", "--quotes", given, expect=exit_codes.USAGE)


@pytest.mark.parametrize(
    ("format_name", "text", "said"),
    [
        ("properties", "a=1\n#---\nspring.config.activate.on-profile=dev\nb=2", "2 documents.* lines 1, 3"),
        ("properties", "a=1\n!--- \nspring.config.activate.on-profile=dev\na=2", "2 documents"),
        ("properties", "a=1\n#---\nspring.profiles=dev\nb=2", "2 documents"),
        ("env", r'HASH="\$2b\$12"', "line 1: programs differ about a"),
        ("ini", "[s]\nrun=/shop \\\n--port=80", "line 2: does .* continue"),
        ("ini", "[s]\nrun=\\\n/shop --port=80", "line 2: does .* continue"),
        ("ini", "[s]\nrun=env \\\n# why\nPORT=80", "line 2: does .* continue"),
    ],
)
def test_what_readers_differ_about_is_refused(format_name, text, said):
    with pytest.raises(TreeError, match=said):
        parse(text, format_name)


@pytest.mark.parametrize(
    ("format_name", "text", "values"),
    [
        ("properties", "a=1\n#---\nb=2", ["1", "2"]),
        ("properties", "#---\nspring.config.activate.on-profile=dev\n#---", ["dev"]),
        ("env", "A='\\$2'\nB=\"\\\\$ 5\"", ["\\$2", "\\$ 5"]),
        ("ini", "a=C:\\data\\\nsign = \\\n; so \\\nb=x \\\n\nc=1", ["C:\\data\\", "\\", "x \\", "1"]),
    ],
)
def test_what_only_looks_like_that_is_read(format_name, text, values):
    assert [*parse(text, format_name).values()] == values


def test_a_document_of_properties_is_chosen():
    text = "a=1\n#---\na=2\n"
    assert parse(text, "properties", document=2) == {"a": "2"}
    assert parse(text, "properties", document="all") == [{"a": "1"}, {"a": "2"}]


@pytest.mark.parametrize(
    ("format_name", "text"),
    [
        ("ini", "[urls]\n/reports/** = staff\n/** = anybody"),
        ("ini", "[urls]\n/login = anybody\n/** = staff"),
        ("yaml", "hosts: [{'db-*.org': {port: 1}, '*.org': {port: 2}}]"),
        ("json", '{"rules": {"^/admin/.*$": "deny", "^/.*$": "allow"}}'),
    ],
)
def test_rules_that_sorting_would_swap_need_an_option(format_name, text):
    cluster = FakeCluster()
    assert (
        "--any-order" in take(cluster, text, format_name, expect=exit_codes.BAD_TREE) and not cluster.records
    )
    take(cluster, text, format_name, "--any-order")


@pytest.mark.parametrize(
    "tree",
    [
        {"compilerOptions": {"paths": {"@app/*": ["src/*"], "*": ["types/*"]}}},
        {"exports": {"./tools/*": "./t/*.js", "./*": "./*.js"}},
        {"levels": {"shop": "debug", "*": "info"}},
        {"*.py": "ruff", "*.js": "biome"},
        {"*": "all", "*.py": "ruff"},
        {"*.py": "same", "*": "same"},
        {"*": {"indent_size": 2}, "*.md": {"indent_size": 4}},
        {"lint-staged": {"*.js": "biome", "*": "prettier"}},
        {"tool": {"ruff": {"per-file-ignores": {"tests/*.py": ["D"], "tests/*": ["S"]}}}},
        {"mypy-shop.tests.*": {"strict": 0}, "mypy-shop.*": {"strict": 1}},
    ],
)
def test_other_patterns_pass(tree):
    assert "order" not in take(FakeCluster(), json.dumps(tree), "json")


def test_an_export_has_a_name_before_those_that_begin_with_it():
    cluster, text = FakeCluster(), "[*]\nsize = 2\n\n[*.md]\nsize = 4\n"
    take(cluster, text, "ini")
    assert run(cluster, "export", "/p", "--format", "ini").stdout == text
