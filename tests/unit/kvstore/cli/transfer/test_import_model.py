"""`import` and `export` with real clients. Drawn imports in tiny pieces are compared with a plain model."""

import base64
import json
import random
import re
import signal

import pytest
from click.testing import CliRunner

from kvstore.cli import cli
from kvstore.cli.transfer import paced, storing, writing
from kvstore.client import Client, Operation
from kvstore.errors import PermissionDenied, Throttled
from kvstore.recipes import Queue, RateLimit
from tests.harness.draws import draws
from tests.harness.process_cluster import ProcessCluster
from tests.unit.kvstore.client.fake_server import FakeCluster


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


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ProcessCluster(tmp_path_factory.mktemp("cluster"), size=1) as cluster:
        yield cluster


@pytest.fixture
def real(node):
    """Only a real node records which command has written."""
    with Client(node.endpoints, timeout_seconds=30) as client:
        client.delete_tree("/p")
        yield Store(node, client)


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
        is_listed = any(re.match(rf"{path}/\d+(/|$)", key) for path in lists)
        is_listed |= value == "[]" and any(each.startswith(key + "/") for each in wanted)
        is_doomed = {"--replace": key.startswith("/p/"), "--if-absent": False, "--replace-lists": is_listed}[
            mode
        ]
        if key not in wanted and not is_doomed:
            continue
        if mode == "--if-absent" and (key in before or would_mix(key, lists, before, wanted)):
            named.add(key)
        elif key in wanted:
            after[key] = wanted[key], 0
        elif lease:
            named.add(key)
        else:
            del after[key]
            named |= set() if mode == "--replace" else {key}
    return after, named


def would_mix(key, lists, before, wanted):
    outermost = [path for path in lists if key.startswith(path + "/")][:1]
    differs = is_new = False
    for item in (f"{path}/{number}/" for path in outermost for number in range(3)):
        new = {each for each in wanted if (each + "/").startswith(item)}
        old = {each for each in before if (each + "/").startswith(item) and not before[each][1]}
        differs |= bool(old and new) and {before[each][0] == wanted[each] for each in old & new} != {True}
        is_new |= bool(new - before.keys())
    return differs and is_new


def named_in(result):
    return set(re.findall(r"^(?:left out|deleted) (\S+):", result.stderr, re.MULTILINE))


def interrupt(_count, _done):
    raise KeyboardInterrupt


@pytest.mark.parametrize("seed", draws(range(6)))
def test_drawn_imports_agree_with_the_model(store, tiny, monkeypatch, seed):
    chance, lease = random.Random(seed), store.client.grant_lease(3600).id
    store.client.put("/p2/0", "beside")
    for _ in range(12):
        tree, mode = draw_tree(chance), chance.choice(["--replace-lists", "--replace", "--if-absent"])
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


@pytest.mark.nightly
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


@pytest.mark.parametrize("name", ["jobs/128-0a-00-1f/claim", "partitions/3", "schedule/0000abcd"])
def test_an_export_leaves_a_claim_out_unless_all_keys_have_a_lease(store, name):
    store.client.put(f"/p/{name}", "worker", lease=store.client.grant_lease(3600).id)
    assert "worker" in store.run("export", "/p").stdout
    store.client.put("/p/port", "1")
    done = store.run("export", "/p")
    assert (json.loads(done.stdout), named_in(done)) == ({"port": 1}, {f"/p/{name}"})
    store.client.put(f"/p/{name}", "a setting")
    assert "a setting" in store.run("export", "/p").stdout


def test_the_keys_of_rate_limits_and_marks_are_not_exported(store):
    store.client.put("/p/port", "1")
    RateLimit(store.client, "/p/limit", 5000, 3600).acquire()
    Queue(store.client, "/p/queue").put(once="mark")
    done = store.run("export", "/p")
    assert json.loads(done.stdout) == {"port": 1} and "rate limits and marks of jobs: 2" in done.stderr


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
    if format_name == "env" and "q" not in odd:
        assert lost and exported.stderr.count("an import") == 1, "one line tells of all renamed keys"
        return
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


# ---- lists, and records with numbers

BOB, GUEST, ADMIN = {"name": "bob"}, {"name": "guest"}, {"admin": True}


def exported(store):
    return json.loads(store.run("export", "/p").stdout)


@pytest.mark.nightly
@pytest.mark.parametrize(
    "versions",
    [
        [[*"abc"], ["a"], [*"ab"], []],
        [["a"], []],
        [[BOB | ADMIN, GUEST], [GUEST], [{"id": 1}]],
        [[*"abcdefghijklm"], ["b"]],
        [None, ["a"]],
        [{}, BOB],
    ],
)
def test_a_list_or_placeholder_follows_its_file(real, tiny, versions):
    for version in versions:
        real.take({"l": version})
        assert exported(real) == {"l": version}


def test_a_list_is_shortened_after_an_interruption(store, tiny, monkeypatch):
    store.take({"l": [*"abcdefghijklm"]})
    with monkeypatch.context() as patch:
        patch.setattr(storing.Count, "reach", interrupt)
        store.take({"l": ["a"]})
    store.take({"l": ["a"]})
    assert exported(store) == {"l": ["a"]}


def is_refused(store, tree, *words, naming=()):
    before, revision = store.state(), store.revision()
    for more in (), ("--dry-run",):
        done = store.take(tree, *words, *more)
        if done.exit_code != 9 or not all(option in done.stderr for option in naming):
            return False
    return (store.state(), store.revision()) == (before, revision)


OF_LISTS = "--replace-lists", "--keep-numbered"


@pytest.mark.parametrize("transactions", [[[0]], [[0], [1], [2]], [[0, 1, 2]], [[0, 1, 7]]])
def test_records_from_0_on_stop_an_import_until_an_option_decides(store, transactions):
    store.take({"a": 1, "l": []})
    for numbers in transactions:
        put_together(store, {f"l/{at}/{name}": "v" for at in numbers for name in "xy"})
    before = store.state()
    assert is_refused(store, {"a": 2, "l": []}, naming=OF_LISTS)
    for _ in range(2):
        done = store.take({"a": 1, "l": []}, "--keep-numbered")
        assert (done.exit_code, done.stderr, store.state()) == (0, "", before)
    store.take({"a": 1, "l": []}, "--replace-lists")
    assert exported(store) == {"a": 1, "l": []}


@pytest.mark.parametrize(
    ("name", "stops"),
    [
        ("l/1", True),
        ("l/0/roles/1", True),
        ("l/0/roles/1/scope/name", True),
        ("l/0/health", False),
        ("l/0/health/seen", False),
        ("l/note", False),
        ("ids/48213", False),
    ],
)
def test_only_what_may_be_an_added_item_stops_an_import(store, name, stops):
    tree = {"l": [{"roles": ["reader"]}], "ids": []}
    store.take(tree)
    store.client.put(f"/p/{name}", "eve")
    assert is_refused(store, tree, naming=OF_LISTS) == stops and f"/p/{name}" in store.state()


def undo_the_drop_of_a_right(store, *words):
    store.take({"l": [BOB | ADMIN]})
    store.take({"l": [BOB]})
    store.run("undo", str(store.revision()), "--yes", *words)


def test_a_right_that_an_undo_has_brought_back_is_not_kept(store):
    undo_the_drop_of_a_right(store)
    assert is_refused(store, {"l": [BOB]}, naming=OF_LISTS)


@pytest.mark.nightly
def test_an_undo_with_its_own_message_is_told_by_the_name_of_its_program(real):
    undo_the_drop_of_a_right(real, "-m", "sorry")
    assert is_refused(real, {"l": [BOB]}, naming=OF_LISTS)


def test_records_that_an_undo_has_brought_back_are_no_list(store):
    store.take({"a": 1, "l": []})
    for number in range(2):
        store.client.put(f"/p/l/{number}", "order")
    store.client.delete_tree("/p")
    store.run("undo", str(store.revision()), "--yes", "-m", "sorry")
    assert is_refused(store, {"a": 1, "l": []}, naming=OF_LISTS)


@pytest.mark.parametrize("empty", [[], None])
def test_the_only_list_is_emptied_where_stamps_name_no_program(store, empty):
    store.take({"l": ["eve"]})
    assert store.take({"l": empty}).exit_code == 0 and exported(store) == {"l": empty}


def test_records_that_a_program_writes_with_a_key_of_the_file_are_no_list(store):
    put_together(store, {"next": "2", "l/0": "x", "l/1": "y"})
    assert is_refused(store, {"next": 0, "l": []}, naming=OF_LISTS)


def test_a_whole_file_that_is_null_empties_no_list(store):
    store.take(["ann"])
    assert "/p/0 stays" in store.take(None).stderr and "/p/0" in store.state()


@pytest.mark.parametrize("other", ["--replace", "--replace-lists"])
def test_numbered_keys_cannot_be_both_kept_and_deleted(store, other):
    assert "not both" in store.take(BOB, "--keep-numbered", other).stderr and not store.state()


@pytest.mark.nightly
def test_records_that_were_copied_from_etcd_are_no_list(real, monkeypatch):
    def copy(invocation, _gateway, **_):
        with invocation.client() as client:
            put_together(Store(real.nodes, client), {"l/0": "x", "l/1": "y"})

    monkeypatch.setattr("kvstore.cli.transfer.commands._gateway", lambda *_: None)
    monkeypatch.setattr("kvstore.cli.transfer.commands.import_etcd", copy)
    assert real.run("import", "--from-etcd", "unused").exit_code == 0
    assert is_refused(real, {"l": []}, naming=OF_LISTS)


def put_together(store, values):
    puts = [Operation.put(f"/p/{name}", value) for name, value in values.items()]
    return store.client.txn().then(*puts).commit().revision


@pytest.mark.parametrize(
    "transactions",
    [["l/0 next", "l/1 next", "l/2 next"], ["l/0/name l/0/sum", "l/1/name l/1/sum", "l/0/sum l/1/sum"]],
)
def test_records_stay_despite_a_counter_or_a_transfer(store, transactions):
    store.take({"next": "v", "l": []})
    for names in transactions:
        put_together(store, dict.fromkeys(names.split(), "v"))
    before = store.state()
    assert (store.take({"next": "v", "l": []}, "--keep-numbered").exit_code, store.state()) == (0, before)


@pytest.mark.nightly
def test_records_stay_despite_an_import_of_each(real):
    for number in range(2):
        real.take(BOB, "--prefix", f"/p/l/{number}")
    real.take({"l": []}, "--keep-numbered")
    assert real.state().keys() == {"/p/l", "/p/l/0/name", "/p/l/1/name"}


def test_a_placeholder_stays_despite_its_file_if_the_user_may_not_delete_it(store, monkeypatch):
    def refuse(_keys):
        raise PermissionDenied("web may not write it")

    store.client.put("/p", "{}")
    monkeypatch.setattr("kvstore.cli.transfer.storing.rights_steps", refuse)
    assert "/p stays" in store.take(BOB).stderr and store.state().keys() == {"/p", "/p/name"}


@pytest.mark.nightly
def test_records_are_undone_despite_swapped_values(real):
    put_together(real, {"0/name": "bob", "0/state": "up", "1/name": "guest", "1/state": "down"})
    revision = put_together(real, {"0/state": "down", "1/state": "up"})
    real.client.put("/p/0/load", "5")
    real.run("undo", str(revision), "--yes")
    assert exported(real) == [BOB | {"state": "up", "load": 5}, GUEST | {"state": "down"}]


def test_a_field_that_came_with_its_item_is_no_note_of_a_program(store):
    put_together(store, {"l/0/name": "bob", "l/0/admin": "true"})  # as an import before 2.0 by a user
    refused = store.take({"l": [BOB]})
    assert refused.exit_code == 9 and "--replace-lists" in refused.stderr


def test_a_list_with_a_hotfix_shrinks_after_a_compaction(store):
    store.take({"l": [*"abc"]})
    store.client.compact(store.client.put("/p/l/2", "hotfix").revision)
    assert store.take({"l": ["a"]}).exit_code == 0 and exported(store) == {"l": ["a"]}


def test_only_a_changed_item_is_refused_a_foreign_field(store):
    store.take({"l": [BOB]})
    store.client.put("/p/l/0/admin", "true")
    assert store.take({"l": [BOB | {"id": 1}]}).exit_code == 0
    refused = store.take({"a": 1, "l": [GUEST]})
    assert refused.exit_code == 9 and exported(store) == {"l": [BOB | ADMIN | {"id": 1}]}


@pytest.mark.parametrize(("first", "result"), [(GUEST, [BOB]), (BOB, [BOB | ADMIN, GUEST])])
def test_absent_fields_join_only_their_own_item(store, first, result):
    store.take({"l": [BOB]})
    store.take({"l": [first | ADMIN, GUEST]}, "--if-absent")
    assert exported(store) == {"l": result}


def test_absent_items_join_no_list_that_differs(store):
    store.take({"l": [*"bc"]})
    assert "/p/l/2" in named_in(store.take({"l": [*"abc"]}, "--if-absent"))
    assert exported(store) == {"l": [*"bc"]}


@pytest.mark.nightly
@pytest.mark.parametrize("words", [(), ("--replace",)])
@pytest.mark.parametrize(
    ("first", "mistake", "later", "result"),
    [
        ([GUEST, BOB], [BOB], [BOB | ADMIN], None),
        ([GUEST], [BOB], [BOB | ADMIN], None),
        ([BOB | ADMIN], [BOB], [GUEST], None),
        ([BOB, GUEST], [BOB], [BOB | ADMIN], [BOB | ADMIN, GUEST]),
        ([GUEST, BOB], [BOB], [BOB], [GUEST, BOB]),
    ],
)
def test_an_undo_skips_a_list_only_if_items_would_mix(real, words, first, mistake, later, result):
    real.take({"l": first})
    real.take({"l": mistake}, *words)
    revision = real.revision()
    real.take({"l": later}, *words)
    done = real.run("undo", str(revision), "--yes", "--strict")
    assert (done.exit_code, exported(real)["l"]) == ((0, result) if result else (10, later))
    assert ("would mix" in done.stdout) == ("--per-key" in done.stdout) == (not result)


@pytest.mark.nightly
def test_an_undo_that_would_lose_an_item_skips_the_list_which_a_revert_restores(real):
    real.take({"l": [*"abc"]})
    real.take({"l": [*"bc"]})
    revision = real.revision()
    real.take({"l": [*"bcd"]})
    assert real.run("undo", str(revision), "--yes", "--strict").exit_code == 10
    assert exported(real) == {"l": [*"bcd"]}
    real.run("revert", "/p/l/", "--to", str(revision - 1), "--yes")
    assert exported(real) == {"l": [*"abc"]}


def test_an_undo_of_a_record_does_not_warn_of_a_newer_sibling(store):
    revision = store.client.put("/p/0", "a").revision
    store.client.put("/p/1", "b")
    done = store.run("undo", str(revision), "--yes", "--strict")
    assert (done.exit_code, done.stderr, store.state()) == (0, "", {"/p/1": ("b", 0)})


@pytest.mark.nightly
@pytest.mark.parametrize("is_command", [True, False])
def test_only_an_undo_per_key_restores_records_that_look_like_a_list(real, is_command):
    real.take({"l": [BOB | {"seen": 1}, GUEST | {"seen": 1}]})
    real.take({"other": 1}, "--replace")
    revision = real.revision()
    real.client.put("/p/l/1/seen", "2")
    assert "--per-key" in json.loads(real.run("undo", str(revision), "--yes", "-w", "json").stdout)["hint"]
    assert real.state().keys() == {"/p/l/1/seen"}
    if is_command:
        assert real.run("undo", str(revision), "--yes", "--per-key").exit_code == 10  # for `seen`
    else:
        real.client.history.undo(revision, per_key=True)
    assert exported(real) == {"l": [BOB | {"seen": 1}, GUEST | {"seen": 2}]}


def test_the_result_in_json_names_only_items_that_stay(store):
    store.take({"l": [*"ab"]})
    assert "staying" not in json.loads(store.take({"l": ["a"]}, "-w", "json").stdout)
    store.client.put("/p/l/1", "c")
    assert json.loads(store.take({"l": ["a"]}, "--keep-numbered", "-w", "json").stdout)["staying"] == [
        "/p/l/1"
    ]


def test_a_field_of_a_record_is_undone_beside_a_newer_one(store):
    store.client.put("/p/0/state", "up")
    revision = store.client.put("/p/0/state", "down").revision
    store.client.put("/p/0/load", "5")
    store.run("undo", str(revision), "--yes")
    assert exported(store) == [{"state": "up", "load": 5}]


def test_a_table_changes_single_items(store):
    store.take({"l": [[*"ab"], "c"]})
    assert store.take({"l": {"0": {"0": "x"}}}).stderr == ""
    assert exported(store) == {"l": [[*"xb"], "c"]}


# ---- leases, limits and hints


@pytest.mark.parametrize(
    ("name", "seconds", "value", "is_stored"),
    [
        ("level", 61, "new", True),
        ("level", 60, "new", False),
        ("level", 600, "old", False),
        ("{:x}", 600, "new", False),
        ("10.0.0.7:80", 600, "new", False),
    ],
)
def test_only_an_override_loses_its_lease(store, name, seconds, value, is_stored):
    lease = store.client.grant_lease(seconds).id
    name = name.format(lease)
    store.client.put(f"/p/{name}", "old", lease=lease)
    assert name != "level" or is_stored or is_refused(store, {name: value}, naming=["--keep-temporary"])
    said = store.take({name: value}, *["--keep-temporary"] * (name == "level")).stderr
    assert f"/p/{name}" in said and ("will be deleted" in said) == (not is_stored)
    assert store.state() == {f"/p/{name}": (value, 0) if is_stored else ("old", lease)}


def test_a_file_adopts_an_override_only_with_the_option(store):
    lease = store.client.grant_lease(600).id
    store.client.put("/p/level", "debug", lease=lease)
    for words in (), ("--replace",):
        assert is_refused(
            store, {"level": "debug"}, *words, naming=["--replace-temporary", "--keep-temporary"]
        )
    assert "/p/level" in store.take({"level": "debug"}, "--replace-temporary", "--dry-run").output
    assert store.state() == {"/p/level": ("debug", lease)}
    assert store.take({"level": "debug"}, "--replace-temporary").exit_code == 0
    assert store.state() == {"/p/level": ("debug", 0)}


def test_a_file_adopts_no_lock_and_no_short_lease(store):
    long, short = (store.client.grant_lease(seconds).id for seconds in (600, 60))
    for name, lease in (long, long), ("alive", short), ("other", long):
        store.client.put(f"/p/{name}", "x", lease=lease)
    before = store.state()
    assert "--replace-temporary" not in store.take({long: "x"}).stderr
    tree, words = {long: "x", "alive": "x"}, ("--replace-temporary", "--replace")
    assert is_refused(store, tree, *words, naming=["/p/alive", "--keep-temporary"])
    assert store.take(tree, *words, "--keep-temporary").exit_code == 0
    assert store.state() == before


def test_the_override_of_another_user_is_replaced_and_its_lock_is_not(store, monkeypatch):
    def refuse(*_, **__):
        raise PermissionDenied("it is not web's lease")

    lease = store.client.grant_lease(600).id
    for name in ("level", lease):
        store.client.put(f"/p/{name}", "old", lease=lease)
    monkeypatch.setattr(Client, "lease_info", refuse)
    store.take({"level": "new", lease: "new"})
    assert store.state() == {"/p/level": ("new", 0), f"/p/{lease}": ("old", lease)}


def test_a_large_request_gets_more_time_and_outlasts_a_limit():
    asked = []

    def request(timeout_seconds):
        asked.append(timeout_seconds)
        if len(asked) == 1:
            raise Throttled("too many bytes")

    paced.Paced(None, 5).ask(request, 128 << 10)
    assert asked == [15, 15]


@pytest.mark.parametrize(("value", "warns"), [("MQ==", True), ("a text", False)])
def test_rows_for_consul_without_flags_get_a_hint(store, value, warns):
    assert ("Consul" in store.take([{"key": "a", "value": value}]).stderr) == warns


@pytest.mark.parametrize("path", ["/p", "/p/*"])
def test_a_revert_warns_of_a_path_without_keys(store, path):
    store.take({"a": 1})
    done = store.run("revert", path, "--to", str(store.revision()))
    assert done.exit_code == 0 and ("has no keys" in done.stderr) == (path != "/p")
