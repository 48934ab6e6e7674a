"""import and export on the command line, against a store in memory: what goes in comes out."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from kvstore import errors
from kvstore.cli import cli, exit_codes
from kvstore.client import Client
from tests.unit.kvstore.cli.fake_clients import FakeCluster
from tests.unit.kvstore.cli.invocation import fill, run
from tests.unit.kvstore.client import fake_server


@pytest.fixture
def cluster() -> FakeCluster:
    return FakeCluster()


TREE = {
    "db": {"host": "db.internal", "ports": [1, 2], "tls": None},
    "a b": {"x.y": True},
    "n": 1.5,
    "e": {},
    "t": "7a",
}
TOML_TREE = {
    "top": 'ü"\\\n\x7f',
    "db": {"host": "h", "deep": {"on": True}, "no": {}},
    "l": [[1], {"a b": 2.5}],
}


def test_a_json_tree_comes_out_as_it_went_in(cluster: FakeCluster, tmp_path: Path) -> None:
    file = tmp_path / "tree.json"
    file.write_text(json.dumps(TREE))
    assert run(cluster, "import", str(file), "--prefix", "/p/").stdout == "imported 8\n"
    assert cluster.records[b"/p/db/host"].value == b"db.internal"
    assert json.loads(run(cluster, "export", "/p").stdout) == TREE


def test_a_toml_tree_comes_out_as_it_went_in(cluster: FakeCluster) -> None:
    run(cluster, "import", "-", "--format", "json", "--prefix", "/p", data=json.dumps(TOML_TREE).encode())
    toml = run(cluster, "export", "/p", "--format", "toml").stdout
    again = FakeCluster()
    run(again, "import", "-", "--format", "toml", "--prefix", "/p", data=toml.encode())
    assert json.loads(run(again, "export", "/p").stdout) == TOML_TREE


@pytest.mark.parametrize(("format_name", "text"), [("json", '{"a": "b"}'), ("toml", 'a = "b"')])
def test_a_tree_may_begin_with_a_byte_order_mark(cluster: FakeCluster, format_name: str, text: str) -> None:
    run(cluster, "import", "-", "--format", format_name, data=text.encode("utf-8-sig"))
    assert cluster.records[b"/a"].value == b"b"


def test_an_export_does_not_take_the_neighbours_along(cluster: FakeCluster) -> None:
    fill(cluster, "/p/a", "/pq", "/p.x")
    assert json.loads(run(cluster, "export", "/p").stdout) == {"a": "v/p/a"}


def test_an_export_is_of_one_revision_whatever_changes_meanwhile(cluster: FakeCluster) -> None:
    fill(cluster, *(f"/p/{number}" for number in "abcdefg"))
    cluster.before_page = lambda: cluster.put(b"/p/g", b"new") and None
    result = run(cluster, "export", "/p")
    assert json.loads(result.stdout)["g"] == "v/p/g" and result.stderr == ""


def test_an_export_whose_revision_is_compacted_is_read_again_and_not_for_ever(cluster: FakeCluster) -> None:
    fill(cluster, "/p/a", "/p/b")
    readings = 0

    def compact_once() -> None:
        nonlocal readings
        readings += 1
        if readings < 3:
            raise errors.Compacted("required revision has been compacted", 9)

    cluster.before_page = compact_once
    assert json.loads(run(cluster, "export", "/p").stdout) == {"a": "v/p/a", "b": "v/p/b"}
    readings = -99
    run(cluster, "export", "/p", expect=8)


@pytest.mark.parametrize(
    ("name", "text", "said"),
    [
        ("t.json", "{", "not JSON"),
        ("t.json", '{"a": 1, "a": 2}', "the name 'a' occurs twice"),
        ("t.json", "[1]", "only a table"),
        ("t.json", "[" * 100_000, "nested too deeply"),
        ("t.json", json.dumps({"k" * 5000: 1}), "more than 4096"),
        ("t.json", json.dumps({"k": "v" * 1_572_799}), "more than 1572800"),
        ("t.json", b"\xff", "not UTF-8 at byte 0"),
        ("t.toml", "a = ", "not TOML"),
    ],
)
def test_a_file_that_is_no_tree_changes_nothing(
    cluster: FakeCluster, tmp_path: Path, name: str, text: str | bytes, said: str
) -> None:
    file = tmp_path / name
    file.write_bytes(text if isinstance(text, bytes) else text.encode())
    assert said in run(cluster, "import", str(file), expect=exit_codes.BAD_TREE).stderr
    assert cluster.revision == 1


@pytest.mark.parametrize("words", [("x.env",), ("x.yaml",), ("x.toml", "--replace", "--prefix", "/a")])
def test_an_empty_file_is_not_taken_for_an_empty_tree(
    cluster: FakeCluster, tmp_path: Path, words: tuple[str, ...]
) -> None:
    fill(cluster, "/a/b")
    (tmp_path / words[0]).write_text("\n")
    said = run(cluster, "import", str(tmp_path / words[0]), *words[1:], expect=exit_codes.BAD_TREE).stderr
    assert "it is empty" in said
    assert b"/a/b" in cluster.records


@pytest.mark.parametrize(
    ("name", "words"),
    [("x.env", ()), ("x.properties", ()), ("x.ini", ()), ("x.yaml", ()), ("x.toml", ["--replace"])],
)
def test_a_file_of_comments_is_not_taken_for_an_empty_tree(
    cluster: FakeCluster, tmp_path: Path, name: str, words: tuple[str, ...]
) -> None:
    (tmp_path / name).write_text("# a: 1\n")
    run(cluster, "import", str(tmp_path / name), "--prefix", "/a", *words, expect=exit_codes.BAD_TREE)
    assert not cluster.records


@pytest.mark.parametrize("text", ["null", '"Service unavailable"', "404", "[]"])
def test_a_file_that_is_one_value_is_named_and_replaces_no_tree(cluster: FakeCluster, text: str) -> None:
    """As jq writes it for a missing name, and `consul kv export` for a missing path."""
    fill(cluster, "/a/b")
    words = ("import", "-", "--format", "json", "--prefix", "/a")
    refused = run(cluster, *words, "--replace", data=text.encode(), expect=exit_codes.BAD_TREE)
    assert "it is the single value" in refused.stderr and list(cluster.records) == [b"/a/b"]
    assert "stored as /a" in run(cluster, *words, data=text.encode()).stderr
    assert cluster.records[b"/a"].value == text.strip('"').encode()


def test_a_slash_that_is_stored_otherwise_is_named(cluster: FakeCluster) -> None:
    words = ("import", "-", "--format", "json", "--prefix", "/p~1q")
    assert "/p~1q/a~1b. Is it a path?" in run(cluster, *words, data=b'{"a/b": 1, "c": 2}').stderr
    assert run(cluster, *words, "--slashes", "name", data=b'{"a/b": 1, "c": 2}').stderr == ""
    assert run(cluster, *words, data=b'{"c": 2}').stderr == ""


def test_two_names_for_one_key_are_refused(cluster: FakeCluster) -> None:
    words = ("import", "-", "--format", "json", "--slashes", "path")
    said = run(cluster, *words, data=b'{"a/b": 1, "/a/b": 2}', expect=exit_codes.BAD_TREE).stderr
    assert "'/a/b': two names in the file stand for this key" in said and not cluster.records


@pytest.mark.parametrize(
    ("data", "said"),
    [
        ('{"header": {"cluster_id": 1, "revision": 4}}', "a dump of etcd without any key"),
        ('{"header": {"cluster_id": 1}, "count": 5}', "it has only 0 of 5 keys"),
        ('{"header": {}, "kvs": [{"key": "YQ=="}], "count": 1}', "no key has a value, as after --keys-only"),
    ],
)
def test_a_dump_of_etcd_without_its_values_is_refused(cluster: FakeCluster, data: str, said: str) -> None:
    result = run(cluster, "import", "-", "--format", "json", data=data.encode(), expect=exit_codes.BAD_TREE)
    assert said in result.stderr and not cluster.records


@pytest.mark.parametrize(
    ("format_name", "data"),
    [
        ("json", '[{"LockIndex": 0, "Key": "a/b", "Flags": 0, "Value": "eA=="}]'),
        ("yaml", '[{"key": "a/b", "flags": 0, "value": "eA=="}]'),
        ("yaml", '{"header": {}, "kvs": [{"key": "YS9i", "value": "eA=="}], "count": 1}'),
    ],
)
def test_a_dump_is_recognised_however_it_was_made(cluster: FakeCluster, format_name: str, data: str) -> None:
    """The first one is an answer of Consul's HTTP API."""
    assert "is a dump of" in run(cluster, "import", "-", "--format", format_name, data=data.encode()).stderr
    assert {key: item.value for key, item in cluster.records.items()} == {b"/a/b": b"x"}


def test_an_import_needs_a_file_and_a_format(cluster: FakeCluster, tmp_path: Path) -> None:
    assert (
        "No such file" in run(cluster, "import", str(tmp_path / "no.json"), expect=exit_codes.BAD_TREE).stderr
    )
    assert "--format is needed" in run(cluster, "import", "-", data=b"{}", expect=exit_codes.USAGE).stderr


def test_toml_cannot_say_null(cluster: FakeCluster) -> None:
    run(cluster, "import", "-", "--format", "json", data=b'{"a": {"b": null}}')
    assert (
        "a/b: TOML has no null"
        in run(cluster, "export", "/", "--format", "toml", expect=exit_codes.BAD_TREE).stderr
    )


def test_an_empty_tree_is_imported(cluster: FakeCluster) -> None:
    assert run(cluster, "import", "-", "--format", "json", data=b"{}").stdout == "imported 0\n"


@pytest.mark.nightly
@pytest.mark.parametrize(("words", "count"), [((), 2), ((), 8104), (("--if-absent",), 2701)])
def test_an_import_that_fits_into_one_transaction_is_one_revision(words, count) -> None:
    tree = json.dumps({f"k{number}": "new" for number in range(count)})
    with fake_server.FakeCluster(1) as nodes, Client(nodes.endpoints) as client:
        before = client.put("/k1", "old").revision
        typed = ["--endpoints", ",".join(nodes.endpoints), "import", "-", "--format", "json", *words]
        result = CliRunner().invoke(cli, typed, input=tree)
        assert result.stdout == f"imported {count - len(words)}\n", result.stderr
        assert ("left out /k1: it exists" in result.stderr) == bool(words)
        assert client.get("/k1").value == (b"old" if words else b"new")
        assert client.put("/next", "").revision == before + 2


@pytest.mark.nightly
def test_an_import_of_large_leaves_is_not_refused_by_its_own_client() -> None:
    """256 puts of 1.5 MB at a time are more than a client lets wait: each attempt ended there."""
    tree = json.dumps({f"{number:02}": "x" * 1_500_000 for number in range(50)})
    with fake_server.FakeCluster(1) as nodes:
        words = [
            "--endpoints",
            ",".join(nodes.endpoints),
            "--timeout",
            "20",
            "import",
            "-",
            "--format",
            "json",
        ]
        result = CliRunner().invoke(cli, words, input=tree)
    assert result.output.endswith("imported 50\n") and not result.exit_code, result.output


@pytest.mark.parametrize(
    "words",
    [("export",), ("ls",), ("tree",), ("del", "--recursive"), ("watch", "--recursive", "--count", "1")],
)
def test_a_path_without_its_slash_is_not_taken_for_keys_that_have_none(
    cluster: FakeCluster, words: tuple[str, ...]
) -> None:
    fill(cluster, "/app/x", "app/x")
    said = run(cluster, *words, "app", expect=exit_codes.BAD_KEY).stderr
    assert "write /app" in said and "--prefix app/" in said
    assert {b"/app/x", b"app/x"} <= cluster.records.keys()


def test_a_path_may_lack_its_slash_where_nothing_else_is_meant(cluster: FakeCluster) -> None:
    fill(cluster, "/app/x")
    assert run(cluster, "ls", "app").stdout == "x\n"
    assert json.loads(run(cluster, "export", "app").stdout) == {"x": "v/app/x"}
    assert run(cluster, "del", "--recursive", "app").stdout == "deleted 1\n"


@pytest.mark.parametrize(
    ("name", "text", "said"),
    [("a.json", "{", "a.json: not JSON: "), ("b.env", "\nA", "b.env: line 2: it has no value")],
)
def test_a_file_that_cannot_be_read_is_named(
    cluster: FakeCluster, tmp_path: Path, name: str, text: str, said: str
) -> None:
    (tmp_path / name).write_text(text)
    result = run(cluster, "import", str(tmp_path / name), expect=exit_codes.BAD_TREE)
    assert result.stderr.startswith(f"assent: {tmp_path}/{said}")


@pytest.mark.parametrize("store", ["consul", "etcd"])
def test_a_dump_for_another_store_is_read_back_as_the_same_keys(cluster: FakeCluster, store: str) -> None:
    fill(cluster, "/p/a/b", "/p/c", "/q")
    dump = run(cluster, "export", "/p", "--format", store).stdout_bytes
    again = FakeCluster()
    assert "dump of" in run(again, "import", "-", "--format", "json", "--prefix", "/p", data=dump).stderr
    assert {key: item.value for key, item in again.records.items()} == {
        b"/p/a/b": b"v/p/a/b",
        b"/p/c": b"v/p/c",
    }
    fill(cluster, "/p")
    said = run(cluster, "export", "/p", "--format", store, expect=exit_codes.BAD_TREE).stderr
    assert f"the root of a dump of {store} has no value" in said
