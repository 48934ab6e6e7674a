"""The commands about the past, against a real node without keys. Each test has a kept path of its own."""

import json
import os
import pty
import re
import subprocess
import sys
from datetime import datetime
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from kvstore import protocol
from kvstore.cli import cli, exit_codes, output
from kvstore.cli.admin import wal
from kvstore.cli.history import saved_plans, undo
from kvstore.cli.transfer import writing
from kvstore.client import Client, KeyValue, Operation
from kvstore.client.history import undo as plans
from kvstore.protocol import history
from kvstore.recipes import Counter, Queue
from tests.harness.bodies import keep_body
from tests.harness.file_calls import FileCalls
from tests.harness.process_cluster import ROOT, ProcessCluster
from tests.unit.kvstore.cli.terminal_tricks import TRICKS, WAIT_SECONDS, assert_is_text


class Desk:
    """Types commands, in which ~ stands for the test's path."""

    def __init__(self, client: Client, endpoint: str, path: str) -> None:
        self.client, self.endpoint, self.path = client, endpoint, path

    def __call__(self, typed: str, *more: str, data: str | None = None, expect: int = 0):
        words = ["--timeout", str(WAIT_SECONDS), *typed.replace("~", self.path).split(), *more]
        variables = {"ASSENT_ENDPOINTS": self.endpoint, "ASSENT_KEYS": None, "SUDO_USER": "alice"}
        done = CliRunner().invoke(cli, words, input=data, env=variables, prog_name="assent")
        assert done.exit_code == expect, f"{words}: {done.output} {done.exception!r}"
        return done

    def json(self, typed: str, *more: str, **options):
        return json.loads(self(f"{typed} -w json", *more, **options).stdout)

    def lines(self, typed: str, *more: str, **options) -> list[str]:
        return self(typed, *more, **options).stdout.replace(self.path, "~").splitlines()

    def put(self, name: str, value: str | bytes, **options) -> int:
        return self.client.put(f"{self.path}/{name}", value, **options).revision

    def forget(self) -> None:
        self.client.compact(self.client.put("/elsewhere", "").revision)

    @property
    def values(self) -> dict[str, bytes]:
        return {item.key.decode()[len(self.path) + 1 :]: item.value for item in self.client.walk(self.path)}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with (
        ProcessCluster(tmp_path_factory.mktemp("history"), size=1) as cluster,
        Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS, name="billing.py") as client,
    ):
        yield client, cluster.endpoints[0]


@pytest.fixture
def desk(node, tmp_path, monkeypatch) -> Desk:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    desk = Desk(*node, f"/{tmp_path.name}")
    desk("history keep ~ 30d")
    return desk


# ---- looking


@pytest.mark.nightly
def test_the_log_tells_who_did_what_and_why(desk):
    first = desk.put("a", "30")
    desk("put ~/a 90 -m slow")
    desk("txn -m both --then", f"put {desk.path}/b 1")
    desk("del --recursive ~ -m tidy")
    desk.forget()
    entries = desk.json("log ~ --patch")["entries"]
    assert [(each["stamp"]["client"], each["stamp"]["message"]) for each in entries] == [
        ("assent del by alice", "tidy"),
        ("assent txn by alice", "both"),
        ("assent put by alice", "slow"),
        ("billing.py", ""),
    ]
    assert [(each["kind"], each["before"]) for each in entries[0]["changes"]] == [
        ("deleted", "90"),
        ("deleted", "1"),
    ]
    shown = desk.lines(f"log ~ --patch --since {first + 1} --until {first + 1}")
    assert "'assent put by alice' (unverified)" in shown[0]
    assert shown[1:] == ["  message: slow", "  changed  ~/a", "    - 30", "    + 90", ""]
    assert len(desk.json("log ~ --user alice --since 1h")["entries"]) == 3
    assert f"--until {first + 2}" in desk("log ~ --limit 1").stderr
    assert len(desk.lines("log ~ -w table")) == 6
    assert "complete only after" in desk("log /elsewhere").stderr


@pytest.mark.nightly
def test_the_log_names_its_filters_and_advises_to_keep_only_a_path_that_is_not_kept(desk):
    revision = desk.put("a", "1")
    desk.forget()
    assert "by nobody" in desk("log ~ --user nobody").stderr
    assert "period" in desk(f"log ~ --since {revision + 1}").stderr
    assert "history keep" in desk("log /elsewhere").stderr
    desk("history keep ~-late 1d")
    said = desk("log ~-late/a").stderr
    assert "complete only after" in said and "history keep" not in said


@pytest.mark.nightly
def test_stored_text_names_and_messages_stay_text(desk):
    with Client(desk.endpoint, timeout_seconds=WAIT_SECONDS, name=TRICKS) as client:
        revision = client.put(f"{desk.path}/{TRICKS}", TRICKS, message=TRICKS).revision
    for command in (
        "log ~ -p",
        "log ~ -p -w table",
        f"undo {revision} --dry-run",
        f"diff ~ --from {revision - 1}",
    ):
        shown = desk(command).stdout
        assert_is_text(shown)
        assert "\n/forged" not in shown


@pytest.mark.nightly
def test_a_difference_shows_the_changed_lines_of_a_text_and_the_size_of_a_binary_value(desk):
    text = "".join(f"line {number}\n" for number in range(50))
    desk.put("text", text)
    start = desk.put("binary", b"\xff\x00")
    desk.put("text", text.replace("line 20", "other"))
    desk.put("binary", b"\xff\x01")
    shown = desk.lines(f"diff ~ --from {start}")
    assert [line.strip() for line in shown if line.startswith(("    -", "    +"))] == [
        "- (binary, 2 bytes)",
        "+ (binary, 2 bytes)",
        "- line 20",
        "+ other",
    ]
    assert len(shown) < 15
    assert desk.json(f"diff ~ --from {start}")["changes"][0]["after"] == {"base64": "/wE="}
    assert desk.lines(f"diff ~ --from {start} --to {start}") == []


READS = [
    "get ~/b",
    "ls ~",
    "tree ~ --values",
    "export ~",
    "get --prefix ~/",
    "get --prefix ~/ --count-only",
    "get --prefix ~/ --keys-only --limit 2",
    "get --prefix ~/ --sort-by value --order descending --limit 2",
    "get --prefix ~/ --sort-by mod --min-create-rev {second}",
]


@pytest.mark.nightly
def test_reads_of_a_kept_past_equal_the_reads_at_that_time(desk):
    second = desk.put("c/d", "2") + 1
    desk.put("b", "3")
    revision = desk.put("a", "1")
    reads = [read.format(second=second) for read in READS]
    then = [desk.lines(read) for read in reads]
    time = datetime.fromisoformat(desk.json("log ~ -n 1")["entries"][0]["stamp"]["time"])
    for _ in range(100_000):  # until changes get a later time
        desk.client.put("/tick", "")
        if desk.client.history.log("/tick", limit=1).entries[0].stamp.time > time:
            break
    desk("del --recursive ~")
    desk.forget()
    for read, shown in zip(reads, then):
        assert (
            desk.lines(f"{read} --rev {revision}") == shown == desk.lines(f"{read} --at {time.isoformat()}")
        )
    assert "slash" in desk(f"get --prefix ~ --rev {revision}", expect=exit_codes.COMPACTED).stderr
    desk("get ~/a --at 2001-01-01T00:00Z", expect=exit_codes.COMPACTED)
    desk("history release ~ --yes")
    assert "--from FILE" in desk(f"undo {revision}", expect=exit_codes.COMPACTED).stderr
    assert "newest" in desk("revert ~ --to 99999999", expect=exit_codes.REFUSED).stderr
    desk(f"ls ~ --rev {revision}", expect=exit_codes.COMPACTED)


@pytest.mark.nightly
@pytest.mark.parametrize("read", ["get ~/a", "get --prefix ~/", "ls ~", "tree ~", "export ~"])
@pytest.mark.parametrize("is_kept", [False, True])
def test_a_read_of_a_compacted_past_names_the_oldest_revision_that_it_can_read(desk, read, is_kept):
    desk("history release ~ --yes")
    gone = desk.put("a", "1")
    desk.forget()
    if is_kept:
        desk("history keep ~ 30d")
    desk.put("a", "2")
    desk.forget()
    for moment in (f"--rev {gone}", "--at 2001-01-01T00:00Z"):
        said = desk(f"{read} {moment}", expect=exit_codes.COMPACTED).stderr
        oldest = int(re.search(r"oldest revision left is (\d+)", said)[1])
        assert "assent history keep" in said and desk(f"{read} --rev {oldest}").stdout
        desk(f"{read} --rev {oldest - 1}", expect=exit_codes.COMPACTED)
    assert "the newest is" in desk(f"{read} --rev 99999999", expect=exit_codes.REFUSED).stderr


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("typed", "said"),
    [
        ("get ~ --at 1405", "--rev"),
        ("ls ~ --at now --rev 2", "not both"),
        ("diff ~ --from yesterday", "whole day"),
        ("history keep ~ 30", "30d"),
        ("history keep ~ 0d", "between"),
        ("revert ~", "either"),
        ("put ~ v -m " + "ü" * 129, "258 bytes"),
        ("import - --prefix ~ --replace --if-absent", "not both"),
        ("import --from-etcd http://127.0.0.1:1 --dry-run", "does not go with"),
    ],
)
def test_wrong_usage_says_what_to_do(desk, typed, said):
    assert said in desk(typed, expect=exit_codes.USAGE).stderr


# ---- taking back


@pytest.mark.nightly
def test_an_undo_needs_consent_names_what_it_leaves_and_can_be_undone(desk):
    desk.put("a", "secret")
    desk.put("b", "2")
    desk.put("lock", "me", lease=desk.client.grant_lease(3600).id)
    revision = desk.json("del --recursive ~")["revision"]
    desk.put("b", "later")
    assert "    + secret" in desk.lines(f"undo {revision}", data="y\n", expect=exit_codes.USAGE)
    assert desk.json(f"undo {revision} --dry-run")["revisions"] == [] and desk.values == {"b": b"later"}
    done = desk.json(f"undo {revision} --yes -m sorry", expect=exit_codes.REFUSED)
    assert [each["key"].rpartition("/")[2] for each in done["skipped"]] == ["b", "lock"]
    assert "secret" not in str(done) and desk.values == {"a": b"secret", "b": b"later"}
    assert desk.json("log ~")["entries"][0]["stamp"]["message"] == "sorry"
    desk(f"undo {done['revisions'][0]} --yes")
    assert desk.values == {"b": b"later"}
    desk(f"undo {revision} --yes --force")
    assert desk.values == {"a": b"secret", "b": b"2"}


def on_terminal(desk, typed, answer):
    """Returns the exit code, and what the command has said."""
    words = [
        sys.executable,
        "-m",
        "assentd",
        "--endpoints",
        desk.endpoint,
        *typed.replace("~", desk.path).split(),
    ]
    ours, theirs = pty.openpty()
    with open(ours, "wb", buffering=0) as keyboard, open(theirs, "rb"):
        keyboard.write(f"{answer}\n".encode())
        ended = subprocess.run(
            words, cwd=ROOT, stdin=theirs, stdout=theirs, stderr=subprocess.PIPE, timeout=WAIT_SECONDS
        )
    return ended.returncode, ended.stderr.decode()


@pytest.mark.nightly
@pytest.mark.parametrize(("answer", "code", "values"), [("y", 0, {}), ("", exit_codes.GENERAL, {"a": b"1"})])
def test_on_a_terminal_the_answer_decides(desk, answer, code, values):
    assert (on_terminal(desk, f"undo {desk.put('a', '1')}", answer)[0], desk.values) == (code, values)


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("typed", "how_much"),
    [
        ("history keep ~ 30d --bytes 1", "2 of the 3 kept changes"),
        ("history release ~", "3 of the 3 kept changes"),
        ("history purge ~ --recursive", "2 earlier values of 1 key"),
        ("compact {last}", "3 of 4"),
    ],
)
def test_on_a_terminal_nothing_is_discarded_before_its_amount_is_shown_and_agreed_to(desk, typed, how_much):
    def known():
        kept = [each[:3] for each in desk.client.history.kept()]
        return kept, desk.client.history.log(desk.path).entries, desk.client.status().compact_revision

    desk.forget()
    typed, before = typed.format(last=[desk.put("a", value) for value in "123"][-1]), known()
    code, said = on_terminal(desk, typed, "")
    assert (code, known()) == (exit_codes.GENERAL, before) and how_much in said
    assert on_terminal(desk, typed, "y")[0] == 0 and known() != before


@pytest.mark.nightly
@pytest.mark.parametrize("slip", ["history keep ~ 30d --bytes 1", "history keep ~ 1s", "history release ~"])
def test_without_a_terminal_a_slip_is_pending_and_the_named_command_takes_it_back(desk, slip):
    def kept():
        return next((each for each in desk.json("history list") if each["path"] == desk.path), None)

    for value in "123":
        desk.put("a", value)
    before, said = kept(), desk(slip).stderr
    assert kept() | {"pending": None} == before and kept()["pending"]["in_seconds"] > 0
    assert "pending: " in desk("history list").stdout
    desk(re.search("`assent (.*)` takes it back", said)[1])
    assert kept() == before
    desk(f"{slip} --yes")
    assert kept() is None or (kept() != before and not kept()["pending"])


@pytest.mark.nightly
def test_a_purge_that_leaves_values_below_its_name_fails_and_a_recursive_one_takes_them(desk):
    desk.put("db/password", "hunter2")
    desk.put("db-x", "neighbour")
    desk.put("db-x", "")
    assert "current values" in desk("history purge ~/db", expect=exit_codes.REFUSED).stderr
    desk.put("db/deep/token", "hunter2")
    desk("del --recursive ~/db")
    for name in ("~/db", "~/db/"):
        assert "--recursive" in desk(f"history purge {name}", expect=exit_codes.REFUSED).stderr
    desk(f"history purge {desk.path[1:]}/db --recursive", expect=exit_codes.BAD_KEY)
    assert desk.json("history purge ~/db/ --recursive")["values"] == 2
    shown = desk("log ~ --patch").stdout
    assert "hunter2" not in shown and "neighbour" in shown
    assert "no earlier value" in desk("history purge ~/db").stderr


@pytest.mark.nightly
def test_a_key_that_changes_while_the_question_is_open_stays_and_is_named(desk, monkeypatch):
    start = desk.put("a", "1")
    desk.put("a", "2")
    desk.put("b", "2")
    monkeypatch.setattr(undo, "_ask", lambda may_ask: desk.put("a", "meanwhile") and exit_codes.OK)
    shown = desk.lines(f"revert ~ --to {start}", expect=exit_codes.REFUSED)
    assert "billing.py" in shown[1] and shown[-2].startswith("  left out  ~/a")
    assert desk.values == {"a": b"meanwhile"}


def interrupted(desk, monkeypatch, typed):
    """Deletes six keys, and presses Ctrl-C when the command has brought two of them back."""
    write = plans._write_steps

    def until_two(*arguments):
        if desk.values:
            raise KeyboardInterrupt
        return write(*arguments)

    for name in "abcdef":
        desk.put(name, name.encode() + b"\xff")
    wanted, stamp = desk.values, desk.client.history.log(desk.path).entries[0].stamp
    while (
        desk.client.history.log("/tick", until=desk.client.put("/tick", "").revision).entries[0].stamp.time
        <= stamp.time
    ):
        pass
    deleted = desk.client.delete_tree(desk.path).revision
    typed = typed.format(deleted=deleted, before=deleted - 1, time=stamp.time.isoformat())
    monkeypatch.setattr(plans, "KEYS_AT_ONCE", 2)
    with monkeypatch.context() as patch:
        patch.setattr(plans, "_write_steps", until_two)
        said = desk(typed, expect=exit_codes.INTERRUPTED).stderr
    file, notes = sorted(saved_plans.directory().iterdir())
    assert str(file) in said and len(desk.values) == 2
    assert (file.stat().st_mode | notes.stat().st_mode) & 0o077 == 0
    desk.client.history.release(desk.path)
    desk.forget()
    return typed, wanted, file


@pytest.mark.nightly
@pytest.mark.parametrize(
    "typed", ["undo {deleted} -y", "revert ~ --to {before} -y", "revert ~ --to {time} -y"]
)
def test_an_interrupted_repair_is_finished_from_its_file_when_its_history_is_gone(desk, monkeypatch, typed):
    typed, wanted, file = interrupted(desk, monkeypatch, typed)
    assert len(desk.json(f"{typed} --dry-run")["changes"]) == 4 and file.exists()
    assert desk.json(typed)["skipped"] == []
    assert desk.values == wanted and not file.exists()


@pytest.mark.nightly
def test_a_saved_plan_overwrites_no_later_change_and_stays_for_that_key(desk, monkeypatch):
    typed, wanted, file = interrupted(desk, monkeypatch, "undo {deleted} -y")
    desk.put("f", "later")
    assert str(file) in desk(typed, expect=exit_codes.REFUSED).stderr
    assert desk.values == wanted | {"f": b"later"}
    desk(f"{typed} --force")
    assert desk.values == wanted and not file.exists()


@pytest.mark.nightly
@pytest.mark.parametrize("typed", ["undo {deleted} -y", "revert ~ --to {before} -y"])
def test_a_repeated_repair_writes_no_piece_again(desk, monkeypatch, typed):
    typed, wanted, _ = interrupted(desk, monkeypatch, typed)
    desk.client.delete(f"{desk.path}/a")
    desk.forget()
    assert "left out  ~/a: changed since" in "".join(desk.lines(typed, expect=exit_codes.REFUSED))
    assert desk.values.keys() == wanted.keys() - {"a"}


@pytest.mark.nightly
@pytest.mark.parametrize("has_notes", [True, False])
def test_a_resumed_revert_names_newer_keys_outside_its_plan(desk, monkeypatch, has_notes):
    typed, wanted, _ = interrupted(desk, monkeypatch, "revert ~ --to {before} -y")
    for notes in () if has_notes else saved_plans.directory().glob("*.written"):
        notes.unlink()  # as before the answer to the first piece
    desk.put("new", "1")
    assert "left out  ~/new" in "".join(desk.lines(f"{typed} --strict", expect=exit_codes.REFUSED))
    assert desk.values == wanted | {"new": b"1"}


@pytest.mark.nightly
def test_a_repeated_revert_from_an_archive_keeps_its_moment(desk, monkeypatch, tmp_path):
    def store_in(source, when, *_):
        asked.append(when)
        return SimpleNamespace(revision=77), "the archive"

    asked, records = [], [KeyValue(f"{desk.path}/{name}".encode(), b"1", 1, 1, 1, 0) for name in "abcdef"]
    monkeypatch.setattr(undo, "store_in", store_in)
    monkeypatch.setattr(undo, "_records_in", lambda *_: records)
    typed, _, _ = interrupted(desk, monkeypatch, f"revert ~ --from {tmp_path.parent} --to now -y")
    desk(typed)
    assert isinstance(asked[0], datetime) and asked[1:] == [77] and len(desk.values) == 6


@pytest.mark.nightly
def test_the_log_and_the_plan_show_the_pieces_of_a_change(desk, monkeypatch):
    monkeypatch.setattr(plans, "KEYS_AT_ONCE", 1)
    before = desk.put("a", "1") - 1
    desk.put("b", "2")
    first, last = desk.json(f"revert ~ --to {before} -y -m why")["revisions"]
    lines = desk.lines("log ~ --limit 1")
    assert lines[1] == "  message: why" and lines[2].startswith("  piece 2, the last, of change ")
    assert desk.json(f"undo {last} -y")["pieces"] == [first, last]
    assert desk.lines(f"undo {first} -y --strict")[-1] == "nothing to change"
    assert desk.values == {"a": b"1", "b": b"2"}


@pytest.mark.nightly
@pytest.mark.parametrize(
    "typed", ["log {}", "diff {} --from {}", "revert {} --to {} -y", "tree {} --rev {}", "export {} --rev {}"]
)
def test_deleted_keys_without_a_first_slash_make_a_path_ambiguous(desk, typed):
    before = desk.client.put("bare/tea", "1").revision
    desk.client.delete("bare/tea")
    code = exit_codes.code_of(exit_codes.BadKey(""))
    assert "without a slash" in desk(typed.format("bare", before), expect=code).stderr


@pytest.mark.nightly
def test_the_same_words_for_a_time_mean_the_same_moment_only_for_a_while(desk, monkeypatch):
    _, wanted, file = interrupted(desk, monkeypatch, "revert ~ --to {time} -y")
    file.write_bytes(saved_plans.encode(saved_plans.decode(file.read_bytes())._replace(typed="now")))
    os.utime(file, (0, 0))
    assert str(file) in desk("revert ~ --to now -y").stderr and len(desk.values) == 2
    file.touch()
    desk("revert ~ --to now -y")
    assert desk.values == wanted


@pytest.mark.nightly
def test_a_revert_that_has_reached_its_end_keeps_no_moment(desk, monkeypatch):
    _, _, file = interrupted(desk, monkeypatch, "revert ~ --to {time} -y")
    file.write_bytes(saved_plans.encode(saved_plans.decode(file.read_bytes())._replace(typed="now")))
    with monkeypatch.context() as patch:
        patch.setattr(undo, "_ask", lambda may_ask: desk.put("f", "meanwhile") and exit_codes.OK)
        desk("revert ~ --to now", expect=exit_codes.REFUSED)
    assert file.exists() and "This finishes" not in desk("revert ~ --to now --dry-run").stderr


@pytest.mark.nightly
def test_an_unmarked_piece_fails_a_strict_undo(desk):
    last = [desk.client.put(f"{desk.path}/{name}", "1", message="x" * 220) for name in "ab"][-1].revision
    assert "one piece" in desk(f"undo {last} -y --strict", expect=exit_codes.REFUSED).stderr


@pytest.mark.nightly
def test_a_plan_says_where_a_lease_goes_or_comes_and_fails_if_it_has_ended(desk):
    before, lease = desk.put("ban", "eve"), desk.client.grant_lease(600)
    desk.client.put(f"{desk.path}/ban", "eve", lease=lease)
    assert "loses its lease" in desk.json(f"revert ~ --to {before} --dry-run")["changes"][0]["lease_note"]
    assert "(it loses its lease, and becomes permanent)" in desk(f"revert ~ --to {before} -y").stdout
    assert "(it gets its lease back)" in desk(f"undo {before + 2} --dry-run").stdout
    desk.client.revoke_lease(lease)
    assert "--ttl" in desk(f"undo {before + 2} -y", expect=exit_codes.REFUSED).stderr


@pytest.mark.nightly
@pytest.mark.parametrize("now", ["1", '{"a": 1}'])
def test_an_import_names_the_items_that_it_deletes_and_those_of_a_former_list(desk, now):
    typed = "import - --format json --prefix ~"
    assert not desk(typed, data='{"l": [{"a": 1}, 2, 3]}').stderr
    assert desk.json(typed, data='{"l": [{"a": 1}, 2]}')["deleted"] == [f"{desk.path}/l/2"]
    for flags in ("--dry-run", ""):
        said = desk(f"{typed} {flags}", data=f'{{"l": {now}}}').stderr
        assert re.findall(r"/l/(\S+) stays", said) == ["0/a", "1"]


@pytest.mark.nightly
def test_one_undo_takes_back_a_large_import_with_a_long_message(desk, monkeypatch):
    monkeypatch.setattr(writing, "_MAX_OPERATIONS", 1)
    desk.put("a", "1")
    desk(f"import - --format json --prefix ~ -m {'x' * 250}", data='{"a": 2, "b": 2}')
    stamp = desk.client.history.log(desk.path).entries[0].stamp
    assert stamp.is_import and set(stamp.message) == {"x"}
    desk(f"undo {stamp.revision} -y")
    assert desk.values == {"a": b"1"}


@pytest.mark.nightly
def test_a_plan_that_a_quota_would_refuse_says_so_before_anybody_agrees(desk):
    desk.put("a", "1")
    desk.put("b", "2")
    deleted = desk.client.delete_tree(desk.path).revision
    desk("quota set ~ --keys 1 --bytes 1000")
    assert "would be refused: quota" in desk(f"undo {deleted} --dry-run").stderr
    assert "--keys 1" in desk("quota set ~ --bytes 2000").stderr


@pytest.mark.nightly
def test_a_path_is_reverted_to_a_backup_and_its_neighbours_stay(desk, tmp_path):
    large = {f"large{number}": bytes([number]) * 900_000 for number in range(6)}  # more than a page
    for name, value in (large | {"z": b"1"}).items():
        desk.put(name, value)
    desk("put ~-x 1")
    desk(f"snapshot save {tmp_path}/backup")
    desk("del --recursive ~")
    desk("put ~-x 2")
    desk.put("new", "1")
    assert len(desk.json(f"revert ~ --from {tmp_path}/backup --yes")["revisions"]) > 1
    assert desk.values == large | {"z": b"1"} and desk.lines("get ~-x") == ["2"]
    desk(f"revert /unknown --from {tmp_path}/backup --yes", expect=exit_codes.KEY_NOT_FOUND)
    desk(f"revert ~ --from {os.devnull} --yes", expect=exit_codes.CORRUPT)
    desk("revert --to 1 --yes", "", expect=exit_codes.BAD_KEY)


@pytest.mark.nightly
def test_a_purged_value_is_not_read_exported_or_brought_back(desk):
    desk.put("a", "1")
    revision = desk.put("oops", "hunter2")
    assert "still has its current value" in desk("history purge ~/oops").stderr
    desk("del ~/oops")
    assert desk.json("history purge ~/oops")["values"] == 1
    assert "hunter2" not in desk("log ~ --patch").stdout
    desk(f"get ~/oops --rev {revision}", expect=exit_codes.COMPACTED)
    assert json.loads(desk(f"export ~ --rev {revision}").stdout) == {"a": 1}
    desk("import - --format json", data=desk(f"get --prefix ~/ --rev {revision} -w json").stdout)
    for read in ("get --prefix ~/", "get --prefix ~/ -w json", "tree ~ --values", "tree ~ --values -w json"):
        shown = desk(f"{read} --rev {revision}")
        assert "(purged)" not in shown.stdout and "/oops: it was purged" in shown.stderr
    desk(f"undo {revision + 1} --yes", expect=exit_codes.REFUSED)
    left = desk.json(f"revert ~ --to {revision} --yes", expect=exit_codes.REFUSED)["skipped"]
    assert [each["code"] for each in left] == ["purged"]
    assert desk.values == {"a": b"1"}


@pytest.mark.nightly
def test_kept_paths_are_listed_with_their_bounds(desk):
    [kept] = desk.json("history keep ~ 2w --bytes 1MiB")
    assert (kept["seconds"], kept["max_bytes"]) == (14 * 86_400, 1 << 20) and kept in desk.json(
        "history list"
    )
    assert any(line.startswith("~\t14 days\t0 bytes of 1.0 MiB") for line in desk.lines("history list"))
    assert [desk.json("history release ~")["released"] for _ in range(2)] == [True, False]


# ---- files


@pytest.mark.nightly
def test_the_json_of_get_is_imported_as_it_was_except_for_keys_of_leases(desk):
    values = {"a": b"\xff\x00", "b/c": b"two\nlines", "empty": b""}
    for name, value in values.items():
        desk.put(name, value)
    desk.put("lock", "me", lease=desk.client.grant_lease(3600).id)
    dump, single = desk("get --prefix ~/ -w json").stdout, desk("get ~/a -w json").stdout
    for words in ("", "--prefix ~ --replace"):
        desk("del --recursive ~")
        assert "/lock" in desk(f"import - --format json {words}", data=dump).stderr
        assert desk.values == values
    desk("import - --format json --prefix ~/copy", data=single)
    assert desk.values[f"copy{desk.path}/a"] == values["a"]


@pytest.mark.nightly
@pytest.mark.parametrize(
    "read", ["get --prefix ~/ --limit 1", "get --prefix ~/ --keys-only", "ls ~", "tree ~"]
)
def test_json_that_lacks_keys_or_values_is_not_imported(desk, read):
    desk.put("a", "1")
    desk.put("b", "2")
    dump = desk(f"{read} -w json").stdout
    desk("import - --format json --prefix ~", data=dump, expect=exit_codes.BAD_TREE)
    assert desk.values == {"a": b"1", "b": b"2"}


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("words", "kinds"),
    [
        ("", ["changed", "created"]),
        ("--if-absent", ["created"]),
        ("--replace", ["changed", "created", "deleted"]),
    ],
)
def test_a_dry_run_shows_what_the_import_then_does(desk, words, kinds):
    for name in ("a", "c", "same"):
        start = desk.put(name, "1")
    typed, file = f"import - --format json --prefix ~ {words}", '{"a": 2, "b": 2, "same": 1}'
    foretold = desk.json(f"{typed} --dry-run", data=file)
    assert [each["kind"] for each in foretold["changes"]] == kinds and not desk.lines(
        f"diff ~ --from {start}"
    )
    assert ("/a: it exists" in desk(f"{typed} -m why", data=file).stderr) == (words == "--if-absent")
    assert desk.json(f"diff ~ --from {start}") == foretold
    assert desk.json("log ~")["entries"][0]["stamp"]["message"] == "why"


@pytest.mark.parametrize(
    ("body", "shown"),
    [
        (history.time_body(1500), "time=1970-01-01T00:00:01.500+00:00"),
        (history.time_body(1 << 62), f"arguments={1 << 62}"),
        (history.name_body(7, "root", "a\nb", "web1"), 'session=7 user="root" client="a\\nb" host="web1"'),
        (keep_body(0, 0, 0, b"/app", 60, 0), 'key="/app" seconds=60 max_bytes=0'),
        (history.with_message(protocol.put_body(1, 1, 0, b"k", b"vv"), "why"), 'value_bytes=2 message="why"'),
    ],
)
def test_a_dump_of_the_log_names_the_fields_of_history(body, shown):
    assert wal._cells(wal._command(body, False))[-1].endswith(shown)


@pytest.mark.nightly
def test_a_saved_plan_survives_a_loss_of_power(desk, monkeypatch):
    file_calls = FileCalls(monkeypatch)
    _, _, file = interrupted(desk, monkeypatch, "undo {deleted} -y")
    assert file_calls.survives(file)


# ---- exit codes, and the state of jobs in an import


@pytest.mark.nightly
def test_an_undo_fails_if_it_leaves_out_a_setting_but_not_for_a_lease(desk):
    desk.put("a", "1")
    desk.put("alive", "1", ttl_seconds=60)
    mistake = desk.client.delete_tree(desk.path).revision
    for _ in range(2):
        desk(f"undo {mistake} -y")
    desk.put("a", "2")
    desk(f"undo {mistake} -y", expect=exit_codes.REFUSED)
    assert desk.values["a"] == b"2"


@pytest.mark.nightly
@pytest.mark.parametrize("option", ["", "--replace", "--if-absent"])
def test_an_import_of_an_export_repeats_no_job_and_no_number(desk, option):
    mails, numbers = Queue(desk.client, f"{desk.path}/mails"), Counter(desk.client, f"{desk.path}/numbers")
    mails.put("pay Ann")
    numbers.add()
    desk.put("a", "old")
    typed, edited = (
        f"import - --format json --prefix ~ {option}",
        desk("export ~").stdout.replace("old", "new"),
    )
    desk(typed, data=desk("export ~").stdout)  # nothing differs, and the counter stays known as one
    assert desk.client.get(f"{desk.path}/numbers").version == 1
    mails.take().done()
    numbers.add()
    said = desk(typed, data=edited, expect=exit_codes.BAD_TREE).stderr
    assert "--keep-jobs" in said and desk.values["a"] == b"old"
    desk(f"{typed} --keep-jobs", data=edited)
    assert (mails.length(), numbers.value()) == (0, 2)
    assert desk.values["a"] == (b"old" if option == "--if-absent" else b"new")
    desk(f"{typed} --jobs", data=edited)
    assert (mails.length(), numbers.value()) == (1, 2 if option == "--if-absent" else 1)


@pytest.mark.nightly
def test_a_counter_that_an_undo_has_brought_back_is_still_one(desk):
    numbers = Counter(desk.client, f"{desk.path}/numbers")
    numbers.add(3)
    desk.put("limit", "3")
    desk(f"undo {desk.client.delete_tree(desk.path).revision} -y")
    typed = "import - --format yaml --prefix ~"
    desk(typed, data="numbers: 1", expect=exit_codes.BAD_TREE)
    desk(typed, data="limit: 1")
    assert numbers.add() == 4


@pytest.mark.nightly
def test_a_replacing_import_deletes_no_job_and_no_counter_unasked(desk):
    Queue(desk.client, f"{desk.path}/mails").put("pay Ann")
    Counter(desk.client, f"{desk.path}/numbers").add()
    typed, before = "import - --format yaml --prefix ~ --replace", desk.values
    assert "and 1 more" in desk(typed, data="a: 1", expect=exit_codes.BAD_TREE).stderr
    desk(f"{typed} --keep-jobs", data="a: 1")
    assert desk.values == before | {"a": b"1"}


@pytest.mark.nightly
def test_jobs_move_to_an_empty_path_unasked(desk):
    Queue(desk.client, f"{desk.path}/old/mails").put("pay Ann")
    desk("import - --format json --prefix ~/new", data=desk("export ~/old").stdout)
    assert Queue(desk.client, f"{desk.path}/new/mails").length() == 1


@pytest.mark.nightly
def test_a_dump_brings_jobs_back_only_to_a_queue_without_keys(desk):
    mails = Queue(desk.client, f"{desk.path}/mails")
    mails.put("pay Ann")
    dump = desk("get --prefix ~/ -w json").stdout
    mails.take().done()
    mails.put("pay Bob")
    desk("import - --format json", data=dump, expect=exit_codes.BAD_TREE)
    mails.take().done()
    desk("import - --format json", data=dump)
    assert mails.length() == 1


@pytest.mark.nightly
def test_an_undo_does_not_miss_a_key_that_the_change_put_with_the_same_value(desk):
    for text in "{a: 1, b: 1}", "{a: 2, b: 1}":
        desk("import - --format yaml --prefix ~", data=text)
    desk(f"undo {desk.put('b', '7') - 1} -y --strict")
    assert desk.values == {"a": b"1", "b": b"7"}


def test_a_long_plan_is_not_written_line_by_line(desk, monkeypatch):
    desk.client.txn().then(*(Operation.put(f"{desk.path}/k{at:03}", "v") for at in range(120))).commit()
    revision = desk.client.delete_tree(desk.path).revision
    writes = []
    monkeypatch.setattr(output, "write_raw", writes.append)
    desk(f"undo {revision} --dry-run")
    assert b"".join(writes).count(b"  create  ") == 120
    assert len(writes) < 10
