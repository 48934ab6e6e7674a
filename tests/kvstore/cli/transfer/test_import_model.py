"""`import` and `export` with real clients. Drawn imports in tiny pieces are compared with a plain model."""

from __future__ import annotations

import base64
import json
import random
import re
import signal

import pytest
from click.testing import CliRunner

from kvstore.cli import cli
from kvstore.cli.transfer import storing, writing
from kvstore.client import Client
from kvstore.errors import PermissionDenied
from tests.harness.draws import draws
from tests.kvstore.client.fake_server import FakeCluster


class Store:
    def __init__(self, nodes, client):
        self.nodes, self.client = nodes, client

    def run(self, *words, data=None):
        return CliRunner().invoke(cli, ["--endpoints", ",".join(self.nodes.endpoints), *words], input=data)

    def take(self, tree, *words):
        return self.run("import", "-", "--format", "json", "--prefix", "/p", *words, data=json.dumps(tree))

    def state(self):
        return {each.key.decode(): (each.value.decode(), each.lease) for each in self.client.walk("/")}

    def revision(self):
        return self.client.prefix("/", count_only=True).revision


@pytest.fixture
def store():
    with FakeCluster(1) as nodes, Client(nodes.endpoints, timeout_seconds=30) as client:
        nodes.tell_time(1_900_000_000)
        yield Store(nodes, client)


@pytest.fixture
def tiny(monkeypatch):
    monkeypatch.setattr(writing, "_MAX_OPERATIONS", 6)
    monkeypatch.setattr(writing, "_PIECE_KEYS", 3)


def draw_tree(chance, depth=0):
    kind = chance.choice(["table", "list", "list", "text"][: 4 if depth else 1]) if depth < 3 else "text"
    if kind == "table":
        return {name: draw_tree(chance, depth + 1) for name in chance.sample("abc", chance.randint(1, 3))}
    if kind == "list":
        return [draw_tree(chance, depth + 1) for _ in range(chance.randint(0, 3))]
    return chance.choice("xyz")


def nodes_of(tree, path="/p"):
    yield path, tree
    if not isinstance(tree, str):
        for name, child in tree.items() if isinstance(tree, dict) else enumerate(tree):
            yield from nodes_of(child, f"{path}/{name}")


def model(before, tree, mode):
    """Returns the state after an import, and the keys that it must name."""
    wanted = {path: node or "[]" for path, node in nodes_of(tree) if isinstance(node, str) or not node}
    lists = [path for path, node in nodes_of(tree) if isinstance(node, list)]
    after, named = dict(before), set()
    for key in before.keys() | wanted.keys():
        value, lease = before.get(key, (None, 0))
        is_listed = any(re.match(rf"{path}/\d+(/|$)", key) or (key, value) == (path, "[]") for path in lists)
        is_doomed = {"--replace": key.startswith("/p/"), "--if-absent": False, "": is_listed}[mode]
        if key not in wanted and not is_doomed:
            continue
        if lease or (mode == "--if-absent" and key in before):
            named.add(key)
        elif key in wanted:
            after[key] = wanted[key], 0
        else:
            del after[key]
            named |= set() if mode else {key}
    return after, named


def named_in(result):
    return set(re.findall(r"^(?:left out|deleted) (\S+):", result.stderr, re.MULTILINE))


def interrupt(_count, _done):
    raise KeyboardInterrupt


@pytest.mark.parametrize("seed", draws(range(6)))
def test_drawn_imports_agree_with_the_model(store, tiny, monkeypatch, seed):
    chance, lease = random.Random(seed), store.client.grant_lease(3600).id
    store.client.put("/p2/0", "beside")
    for _ in range(12):
        tree, mode = draw_tree(chance), chance.choice(["", "", "--replace", "--if-absent"])
        path = chance.choice([path for path, _node in nodes_of(tree)][1:])
        other = path + chance.choice(["", "/0", "/7", "/7/a", "/note", "/1st"])
        store.client.put(other, "other", lease=chance.choice([0, lease]))
        before, revision = store.state(), store.revision()
        after, named = model(before, tree, mode)
        differing = {key for key in before.keys() | after.keys() if before.get(key) != after.get(key)}

        foreseen = store.take(tree, *mode.split(), "--dry-run", "-w", "json")
        assert {each["key"] for each in json.loads(foreseen.stdout)["changes"]} == differing
        assert named_in(foreseen) == named - differing and store.revision() == revision

        if differing and chance.random() < 0.4:
            with monkeypatch.context() as patch:
                patch.setattr(storing.Count, "reach", interrupt)
                stopped = store.take(tree, *mode.split())
            assert stopped.exit_code and f"`assent undo {revision + 1}`" in stopped.stderr
            half = store.state()
            assert all(half.get(key) in (before.get(key), after.get(key)) for key in half.keys() | before)
            assert before.keys() <= half.keys() or after.items() <= half.items(), "deletes come last"
            named, revision = model(half, tree, mode)[1], store.revision()

        done = store.take(tree, *mode.split())
        assert (done.exit_code, store.state(), named_in(done)) == (0, after, named), done.stderr
        if (taken := store.revision() - revision) > 1:
            pieces = [entry.stamp.piece for entry in store.client.history.log(limit=taken).entries]
            assert len({each.change for each in pieces}) == 1 and pieces[0][1:] == (taken, True)


@pytest.mark.full
def test_a_large_file_takes_pieces_whose_events_are_all_published(store):
    before = store.revision()
    assert store.take({f"k{number}": "v" for number in range(8193)}).stdout == "imported 8193\n"
    assert store.revision() == before + 3
    assert store.client.prefix("/p/", revision=before + 1, count_only=True).count == 4096


def test_a_quota_refuses_a_file_before_its_first_piece(store, tiny):
    store.client.quotas.set("/p", keys=5)
    refused = store.take(dict.fromkeys("abcdefg", "v"))
    assert refused.exit_code and "Nothing was written" in refused.stderr and not store.state()


def test_an_import_that_is_terminated_says_how_far_it_came(store, tiny, monkeypatch):
    monkeypatch.setattr(storing.Count, "reach", lambda *_: signal.raise_signal(signal.SIGTERM))
    stopped = store.take(dict.fromkeys("abcdefg", "v"))
    assert stopped.exit_code == 143 and "stopped after 3 of 7 keys; import again to go on" in stopped.stderr


@pytest.mark.parametrize("names", ["a", "abc"])
def test_a_key_that_is_created_after_the_comparison_is_not_absent(store, monkeypatch, names):
    monkeypatch.setattr(storing, "confirm_size", lambda *_, yes: store.client.put("/p/a", "theirs"))
    done = store.take(dict.fromkeys(names, "v"), "--if-absent")
    assert (done.stdout, named_in(done)) == (f"imported {len(names) - 1}\n", {"/p/a"})
    assert store.state()["/p/a"] == ("theirs", 0)


def test_a_user_who_may_only_write_imports_with_a_warning(store, monkeypatch):
    def refuse(*_):
        raise PermissionDenied("web may not read it")

    monkeypatch.setattr(storing, "changes_of", refuse)
    assert store.take({"a": ["x"]}, "--dry-run").exit_code and store.take({"a": ["x"]}, "--replace").exit_code
    assert "you may not read" in store.take({"a": ["x"]}).stderr and store.state() == {"/p/a/0": ("x", 0)}


def test_stored_lists_that_are_too_large_for_one_answer_are_shortened(store):
    store.take({name: ["v" * 1_400_000] * 4 for name in "ab"})
    assert len(named_in(store.take({"a": ["x"], "b": []}))) == 7
    assert store.state() == {"/p/a/0": ("x", 0), "/p/b": ("[]", 0)}


def test_the_keys_of_leases_in_a_dump_of_etcd_are_left_out(store):
    rows = [{"key": base64.b64encode(key).decode(), "value": "MQ=="} for key in (b"a", b"b")]
    done = store.take({"header": {}, "kvs": [rows[0], rows[1] | {"lease": 7}]})
    assert named_in(done) == {"b"} and store.state() == {"/p/a": ("1", 0)}
    store.client.put("/p/b", "lasting")
    store.take({"header": {}, "kvs": [rows[0], rows[1] | {"lease": 7}]}, "--replace")
    assert store.state() == {"/p/a": ("1", 0), "/p/b": ("lasting", 0)}


def test_an_export_names_leases_and_counts_keys_without_a_slash(store):
    store.client.put("/p/service", "here", lease=store.client.grant_lease(3600).id)
    for key in ("#a", "b"):
        store.client.put(key, "")
    done = store.run("export", "/")
    assert json.loads(done.stdout) == {"p": {"service": "here"}}
    assert "/p/service: it has a lease" in done.stderr and "2 keys without a first slash" in done.stderr


@pytest.mark.parametrize(
    "format_name", ["json", "toml", "yaml", "env", "properties", "ini", "consul", "etcd"]
)
@pytest.mark.parametrize("odd", [{"q": '"1234"', "e": "1e-05", "n": "1.10"}, {"/b": "x"}, {"db/host": "h"}])
def test_an_export_names_exactly_the_keys_that_an_import_does_not_give_back(store, format_name, odd):
    for name, value in {"plain": "v", **odd}.items():
        store.client.put(f"/p/{name}", value)
    before, exported = store.state(), store.run("export", "/p", "--format", format_name)
    if exported.exit_code:
        assert "q" not in odd and not exported.stdout, "some formats refuse levels or empty names"
        return
    store.client.delete_tree("/p")
    read_as = "json" if format_name in ("consul", "etcd") else format_name
    assert not store.run("import", "-", "--format", read_as, "--prefix", "/p", data=exported.stdout).exit_code
    lost = {key for key, _value in before.items() - store.state().items()}
    assert set(re.findall(r"^(\S+): an import of this file", exported.stderr, re.MULTILINE)) == lost


@pytest.mark.parametrize("words", [(), ("--replace",), ("--if-absent",)])
@pytest.mark.parametrize("is_interrupted", [False, True])
def test_one_undo_takes_all_pieces_of_an_import_back(store, tiny, monkeypatch, words, is_interrupted):
    def stop_late(_count, done):
        if is_interrupted and done > 6:
            raise KeyboardInterrupt

    store.take({"a": "old", "list": ["x", "y", "z"]})
    before, revision = store.state(), store.revision()
    monkeypatch.setattr(storing.Count, "reach", stop_late)
    store.take({**dict.fromkeys("abcdefghijklmn", "new"), "list": ["w"]}, *words)
    assert store.revision() > revision + 1
    undone = store.run("undo", str(revision + 1), "--yes")
    assert (undone.exit_code, store.state()) == (0, before), undone.output
