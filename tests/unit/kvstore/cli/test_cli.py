"""The command line against a store in memory: what is written where, and every documented exit code."""

import base64
import json
import os
import re
import subprocess
import sys
import time
from pathlib import Path
from typing import Any
lazy import importlib

import pytest
from click.testing import CliRunner

from kvstore import errors
from kvstore.base import default_endpoints
from kvstore.cli import COMMANDS, cli, exit_codes
from kvstore.client import Alarm, KeyValue
from tests.unit.kvstore.cli.fake_clients import FakeCluster, event
from tests.unit.kvstore.cli.invocation import ENDPOINTS, ROOT, fill, run, status_of


@pytest.fixture
def cluster() -> FakeCluster:
    return FakeCluster()


# ---- put, get, del ----


def test_put_then_get(cluster: FakeCluster) -> None:
    assert run(cluster, "put", "/a", "30").stdout == "revision 2\n"
    assert run(cluster, "get", "/a").stdout == "30\n"
    assert cluster.opened_with == (ENDPOINTS, 5.0)


def test_a_value_goes_through_pipes_byte_for_byte(cluster: FakeCluster) -> None:
    value = bytes(range(256)) + b"\r\n\n"
    run(cluster, "put", "/a", "-", data=value)
    assert run(cluster, "get", "/a", "--raw").stdout_bytes == value
    assert run(cluster, "get", "/a").stdout_bytes == value + b"\n"


def test_a_value_may_begin_with_a_dash_and_be_empty(cluster: FakeCluster) -> None:
    run(cluster, "put", "--", "/a", "-1")
    run(cluster, "put", "/b", "")
    assert cluster.records[b"/a"].value == b"-1"
    assert cluster.records[b"/b"].value == b""


def test_a_value_that_looks_like_an_option_is_told_where_to_go(cluster: FakeCluster) -> None:
    said = run(cluster, "put", "/a", "-5", expect=exit_codes.USAGE).stderr
    assert "No such option" in said and "assent put KEY -- -5" in said
    run(cluster, "put", "/a", "--", "-5")
    assert cluster.records[b"/a"].value == b"-5"


def test_keys_are_the_bytes_of_the_shell(cluster: FakeCluster) -> None:
    run(cluster, "put", os.fsdecode(b"/\xff"), os.fsdecode(b"\xfe"))
    assert cluster.records[b"/\xff"].value == b"\xfe"


def test_put_shows_what_was_there_before(cluster: FakeCluster) -> None:
    assert run(cluster, "put", "/a", "1", "--previous").stdout == "revision 2\n"
    assert run(cluster, "put", "/a", "2", "--previous").stdout == "revision 3\n1\n"
    shown = json.loads(run(cluster, "-w", "json", "put", "/a", "3", "--previous").stdout)
    assert shown["revision"] == 4 and shown["previous"]["value"] == "2"
    assert json.loads(run(cluster, "-w", "json", "put", "/a", "3").stdout) == {"revision": 5}


def test_get_in_json_has_text_where_it_is_text(cluster: FakeCluster) -> None:
    run(cluster, "put", "/a", "grün")
    run(cluster, "put", "/b", "-", data=b"\xff\x00")
    assert json.loads(run(cluster, "-w", "json", "get", "/a").stdout) == {
        "key": "/a", "value": "grün", "create_revision": 2, "mod_revision": 2, "version": 1, "lease": 0,
    }  # fmt: skip
    value = json.loads(run(cluster, "-w", "json", "get", "/b").stdout)["value"]
    assert base64.b64decode(value["base64"]) == b"\xff\x00"


def test_get_prefix(cluster: FakeCluster) -> None:
    fill(cluster, "/a/2", "/a/1", "/b")
    assert run(cluster, "get", "--prefix", "/a/").stdout == "/a/1\tv/a/1\n/a/2\tv/a/2\n"
    assert run(cluster, "get", "--prefix", "/a/", "--keys-only").stdout == "/a/1\n/a/2\n"
    assert run(cluster, "get", "--prefix", "/a/", "--limit", "1").stdout == "/a/1\tv/a/1\n"
    assert run(cluster, "get", "--prefix", "/none").stdout == ""
    table = run(cluster, "-w", "table", "get", "--prefix", "/a/").stdout.splitlines()
    assert table[0].split() == ["KEY", "REVISION", "VERSION", "VALUE"]
    assert table[1].split() == ["/a/1", "3", "1", "v/a/1"]
    shown = json.loads(
        run(cluster, "-w", "json", "get", "--prefix", "/a/", "--keys-only", "--limit", "1").stdout
    )
    assert (shown["revision"], shown["count"], shown["more"]) == (4, 2, True)
    assert [item["key"] for item in shown["items"]] == ["/a/1"] and "value" not in shown["items"][0]


def test_a_value_of_several_lines_breaks_no_row_of_a_table(cluster: FakeCluster) -> None:
    value = b"one\n\ttwo\x1b[2J \xc3\xa9"
    run(cluster, "put", "/a", "-", data=value)
    table = run(cluster, "-w", "table", "get", "/a").stdout.splitlines()
    assert len(table) == 2 and table[1].endswith(r"  one\n\ttwo\x1b[2J é")
    assert run(cluster, "get", "/a").stdout_bytes == value + b"\n"


def test_get_is_linearizable_unless_local(cluster: FakeCluster) -> None:
    fill(cluster, "/a")
    run(cluster, "get", "/a")
    run(cluster, "get", "/a", "--local")
    run(cluster, "get", "--prefix", "/", "--local")
    assert cluster.consistencies == ["linearizable", "local", "local"]


def test_del_says_how_many(cluster: FakeCluster) -> None:
    fill(cluster, "/a/1", "/a/2", "/b")
    assert run(cluster, "del", "/b").stdout == "deleted 1\n"
    assert run(cluster, "del", "/b").stdout == "deleted 0\n"
    assert json.loads(run(cluster, "-w", "json", "del", "--prefix", "/a").stdout) == {
        "revision": 6,
        "deleted": 2,
        "pieces": 1,
    }
    assert cluster.records == {}


def test_an_unset_variable_does_not_delete_the_store(cluster: FakeCluster) -> None:
    fill(cluster, "/a")
    assert "would delete everything" in run(cluster, "del", "--prefix", "", expect=exit_codes.BAD_KEY).stderr
    assert len(cluster.records) == 1


# ---- status ----


def test_status_shows_every_node_and_who_does_not_answer(cluster: FakeCluster) -> None:
    cluster.statuses = {ENDPOINTS[0]: status_of(1, "leader"), ENDPOINTS[1]: status_of(2, "follower")}
    table = [line.split() for line in run(cluster, "status").stdout.splitlines()]
    assert table == [
        ["NODE", "ROLE", "MEMBER", "TERM", "COMMIT", "APPLIED", "REVISION", "ENDPOINT"],
        ["n1", "leader", "voter", "4", "10", "9", "7", ENDPOINTS[0]],
        ["n2", "follower", "voter", "4", "10", "9", "7", ENDPOINTS[1]],
        ["n3", "unreachable", "-", "-", "-", "-", "-", ENDPOINTS[2]],
    ]


def test_status_of_a_single_node_shows_no_others(cluster: FakeCluster) -> None:
    """Unless they were asked for, or a member is missing that may be there."""
    only = status_of(1, "leader")._replace(peers={"n1": ENDPOINTS[0]}, members={"n1": "voter"})
    cluster.statuses = {ENDPOINTS[0]: only}
    assert len(run(cluster, "status").stdout.splitlines()) == 2
    asked = ("--endpoints", f"{ENDPOINTS[0]},tcp://127.0.0.1:7999", "status")
    assert "tcp://127.0.0.1:7999" in run(cluster, *asked).stdout
    cluster.statuses = {ENDPOINTS[0]: only._replace(members={"n1": "voter", "n2": "voter"})}
    assert run(cluster, "status").stdout.count("unreachable") == 2


def test_status_tells_a_node_of_another_cluster_from_one_that_is_down(cluster: FakeCluster) -> None:
    cluster.statuses = {ENDPOINTS[0]: status_of(1, "leader")}
    cluster.strangers = {ENDPOINTS[1]: "c2"}
    result = run(cluster, "status")
    assert [line.split()[:3] for line in result.stdout.splitlines()[1:]] == [
        ["n1", "leader", "voter"],
        ["n2", "other", "cluster"],
        ["n3", "unreachable", "-"],
    ]
    assert f"{ENDPOINTS[1]} is of cluster c2" in result.stderr and "--join" in result.stderr


def test_status_finds_the_others_from_one_endpoint(cluster: FakeCluster) -> None:
    cluster.statuses = {ENDPOINTS[0]: status_of(1, "leader"), ENDPOINTS[1]: status_of(2, "follower")}
    shown = json.loads(run(cluster, "--endpoints", ENDPOINTS[1], "-w", "json", "status").stdout)
    assert [(row["node"], row["role"]) for row in shown["nodes"]] == [
        ("n1", "leader"), ("n2", "follower"), ("n3", "unreachable"),
    ]  # fmt: skip


def test_status_waits_for_distant_nodes_as_long_as_timeout_says(cluster: FakeCluster) -> None:
    cluster.statuses = {ENDPOINTS[0]: status_of(1, "leader"), ENDPOINTS[1]: status_of(2, "follower")}
    cluster.answer_seconds = 4.0
    one = ["--endpoints", ENDPOINTS[1], "status"]  # n1 is asked because n2 names it
    assert [line.split()[1] for line in run(cluster, *one).stdout.splitlines()[1:]] == [
        "leader", "follower", "unreachable",
    ]  # fmt: skip
    run(cluster, "--timeout", "3", *one, expect=exit_codes.UNREACHABLE)


def test_status_says_which_node_is_fenced_and_who_differs(cluster: FakeCluster) -> None:
    values = {"index": 512, "own": "00" * 8, "theirs": "0f" * 8}
    fenced = status_of(2, "follower")._replace(fenced={**values, "reason": "because"})
    leader = status_of(1, "leader")._replace(divergence={"n2": values, "n3": values})
    cluster.statuses = {ENDPOINTS[0]: leader, ENDPOINTS[1]: fenced}
    result = run(cluster, "status")
    assert [line.split()[2] for line in result.stdout.splitlines()] == ["MEMBER", "voter", "fenced", "-"]
    assert result.stderr.splitlines() == [
        f"assent: n1 has another state than n3: index 512, own {'00' * 8}, theirs {'0f' * 8}",
        f"assent: n2 is fenced: because, index 512, own {'00' * 8}, theirs {'0f' * 8}",
    ]
    shown = json.loads(run(cluster, "-w", "json", "status").stdout)
    assert shown["nodes"][0]["divergence"]["n3"] == values
    assert shown["nodes"][1]["fenced"] == {**values, "reason": "because"}


def test_status_has_a_line_for_each_alarm_whoever_reports_it(cluster: FakeCluster) -> None:
    now = int(time.time())
    silent = Alarm("member_silent", "n3", "nothing is heard from n3", now - 600)
    full = Alarm("space_low", "n2", "the disk of n2 is nearly full", now - 7200)
    cluster.statuses = {
        ENDPOINTS[0]: status_of(1, "leader")._replace(alarms=(silent, full)),
        ENDPOINTS[1]: status_of(2, "follower")._replace(
            alarms=(silent._replace(since=now - 500), full),
            space="low",
            space_low=("n2",),
            space_wanted_bytes=96 << 20,
        ),
    }
    assert run(cluster, "status").stderr.splitlines() == [
        "assent: alarm space_low for 2 h: the disk of n2 is nearly full, so puts are refused: 0 MiB free, "
        "96 MiB wanted (says n1, n2)",
        "assent: alarm member_silent for 10 min: nothing is heard from n3 (says n1, n2)",
    ]
    shown = json.loads(run(cluster, "-w", "json", "status").stdout)["nodes"]
    assert [row["alarms"] for row in shown][::2] == [[silent._asdict(), full._asdict()], None]


def test_status_in_json_tells_of_the_log_the_snapshot_and_the_priority(cluster: FakeCluster) -> None:
    told: dict[str, Any] = {
        "priority": 0, "last_index": 10, "log_first_index": 6, "log_bytes": 99,
        "snapshot_index": 8, "snapshot_term": 3,
    }  # fmt: skip
    cluster.statuses = {ENDPOINTS[0]: status_of(1, "leader")._replace(**told)}
    rows = json.loads(run(cluster, "-w", "json", "status").stdout)["nodes"]
    assert [{name: row[name] for name in told} for row in rows] == [told, *[dict.fromkeys(told)] * 2]


def test_status_fails_when_nobody_answers(cluster: FakeCluster) -> None:
    result = run(cluster, "status", expect=exit_codes.UNREACHABLE)
    assert "no node answered at" in result.stderr and result.stdout.count("unreachable") == 3


# ---- failures ----


@pytest.mark.parametrize(
    ("failure", "code", "said"),
    [
        (errors.Unreachable(("tcp://127.0.0.1:7001",)), 3, "no node answered at tcp://127.0.0.1:7001"),
        (errors.EmptyKey("key is not provided"), 5, "key is not provided"),
        (errors.NoLeader("no leader is known at the moment"), 6, "no leader is known"),
        (errors.DeadlineExceeded("too late"), 6, "too late"),
        (errors.OutcomeUnknown("leadership was lost"), 7, "(the write may or may not have been applied)"),
        (errors.SessionExpired("session expired"), 7, "may or may not"),
        (errors.Compacted("required revision has been compacted", 9), 8, "compacted"),
        (errors.TreeError("/a", "no"), 9, "/a: no"),
        (errors.TooLarge("key and value have at most 1572800 bytes"), 10, "at most"),
        (errors.Overloaded("too much is waiting"), 10, "too much"),
        (errors.ClientClosed(), 1, "the client was closed"),
    ],
)
def test_a_failure_has_its_code_and_its_sentence(
    cluster: FakeCluster, failure: Exception, code: int, said: str
) -> None:
    cluster.failure = failure
    result = run(cluster, "put", "/a", "1", expect=code)
    assert result.stderr.startswith("assent: ") and said in result.stderr
    assert result.stdout == "" and result.stderr.count("\n") == 1


def test_a_key_that_is_not_there(cluster: FakeCluster) -> None:
    result = run(cluster, "get", "/no", expect=exit_codes.KEY_NOT_FOUND)
    assert (result.stdout, result.stderr) == ("", "assent: key not found: /no\n")
    run(cluster, "-w", "json", "get", "/no", expect=exit_codes.KEY_NOT_FOUND)
    run(cluster, "export", "/no", expect=exit_codes.KEY_NOT_FOUND)


def test_a_key_that_is_too_long(cluster: FakeCluster) -> None:
    assert "4097 bytes, more than 4096" in run(cluster, "get", "k" * 4097, expect=exit_codes.BAD_KEY).stderr


def test_a_defect_is_not_hidden(cluster: FakeCluster) -> None:
    cluster.failure = ZeroDivisionError("a defect")
    result = run(cluster, "get", "/a", expect=1)
    assert isinstance(result.exception, ZeroDivisionError)


@pytest.mark.parametrize(
    "words",
    [
        ["nonsense"],
        ["get"],
        ["get", "/a", "--limit", "2"],
        ["get", "--prefix", "/a", "--raw"],
        ["--endpoints", "127.0.0.1", "get", "/a"],
        ["--endpoints", ",", "get", "/a"],
        ["--timeout", "0", "get", "/a"],
        ["watch", "/a", "--rev", "0"],
        ["watch", "/a", "--no-puts", "--no-deletes"],
    ],
)
def test_wrong_usage_is_code_2(cluster: FakeCluster, words: list[str]) -> None:
    assert run(cluster, *words, expect=exit_codes.USAGE).stderr.startswith("Usage: ")


@pytest.mark.parametrize("words", [[], ["cluster"], ["lease"], ["member"], ["snapshot"], ["wal"]])
def test_a_group_without_a_command_shows_its_help_as_an_error(cluster: FakeCluster, words: list[str]) -> None:
    result = run(cluster, *words, expect=exit_codes.USAGE)
    assert result.stdout == ""
    assert result.stderr == run(cluster, *words, "--help").stdout


def test_endpoints_come_from_flag_or_environment(cluster: FakeCluster) -> None:
    fill(cluster, "/a")
    environment = {"ASSENT_ENDPOINTS": "tcp://127.0.0.1:1, ipc://x"}
    CliRunner().invoke(cli, ["get", "/a"], obj=cluster, env=environment)
    assert cluster.opened_with == (("tcp://127.0.0.1:1", "ipc://x"), 5.0)
    words = ["--endpoints", "ipc://y", "--timeout", "0.5", "get", "/a"]
    CliRunner().invoke(cli, words, obj=cluster, env=environment)
    opened: list[object] = [cluster.opened_with]
    assert opened == [(("ipc://y",), 0.5)]


def test_wrong_endpoints_of_the_environment_stop_only_who_needs_them(
    cluster: FakeCluster, tmp_path: Path
) -> None:
    environment = {"ASSENT_ENDPOINTS": "http://a:1"}
    for words, code in (
        (["node", "--help"], exit_codes.OK),
        (["wal", "check", str(tmp_path)], exit_codes.DATA_DIRECTORY),
        (["get", "/a"], exit_codes.USAGE),
        (["get", "/a", "--endpoints", "ipc://x"], exit_codes.KEY_NOT_FOUND),
    ):
        result = CliRunner().invoke(cli, words, obj=cluster, env=environment)
        assert result.exit_code == code, result.output
        assert ("'http://a:1' does not begin with" in result.stderr) is (code == exit_codes.USAGE)


def test_every_error_class_that_has_a_code_exists() -> None:
    """The table names classes by text; a renamed class would silently lose its code."""
    for name in exit_codes._CODES:
        module, _, kind = name.rpartition(".")
        assert issubclass(getattr(importlib.import_module(module), kind), Exception), name


def test_every_error_that_leaves_the_outcome_open_has_the_code_that_says_so() -> None:
    for kind in (*errors._REFUSALS.values(), *errors._PLAIN_FAILURES.values()):
        code = exit_codes.code_of(kind("why"))
        assert (code == exit_codes.OUTCOME_UNKNOWN) is kind.may_be_applied, kind


# ---- node ----


def test_a_node_with_wrong_settings_names_all_of_them(cluster: FakeCluster) -> None:
    result = run(cluster, "node", "--name", "a b", "--client", "x", expect=exit_codes.USAGE)
    assert "3 problems with the settings" in result.stderr
    for name in ("name: 'a b'", "data_dir: missing", "client: 'tcp://x'"):
        assert f"\n  {name}" in result.stderr


# ---- the process ----


def python(*words: str, env: dict[str, str] | None = None) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, *words],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=30,
        env={**os.environ, "PYTHONPATH": str(ROOT), **(env or {})},
    )


def test_help_lists_every_command_and_imports_none() -> None:
    code = "import sys; from kvstore.cli import run; run(['--help'])\nprint(*sys.modules)"
    shown = python("-c", code).stdout
    for name, (_module, _attribute, line) in COMMANDS.items():
        assert re.search(rf"^  {name} +{re.escape(line[:30])}", shown, re.MULTILINE), name
    modules = shown.splitlines()[-1].split()
    assert not {"zmq", "msgpack", "asyncio", "psutil", "json", "kvstore.cli.data.kv"} & set(modules)


def test_a_get_loads_nothing_that_it_does_not_need() -> None:
    """asyncio alone would cost as much as the request and all the rest of the start together."""
    code = "import sys; before = set(sys.modules); from kvstore.cli import run\n"
    code += "run(['--timeout', '0.05', '--endpoints', 'ipc:///nowhere/x', 'get', '/a'])\n"
    code += "print(*(set(sys.modules) - before))"
    modules = set(python("-c", code).stdout.split())
    assert "kvstore.client.blocking.client" in modules
    libraries = {"asyncio", "logging", "hashlib", "pathlib", "psutil", "sortedcontainers"}
    assert not (libraries | {"raft", "actors.actor", "kvstore.node.node", "kvstore.client.ops.txn"}) & modules


def test_no_cluster_is_told_without_a_traceback() -> None:
    done = python(
        "-m", "kvstore.cli", "--timeout", "0.2", "get", "/a", env={"ASSENT_ENDPOINTS": "ipc:///nowhere/x"}
    )
    assert done.returncode == exit_codes.UNREACHABLE
    assert done.stderr == "assent: no node answered at ipc:///nowhere/x\n"


@pytest.mark.parametrize("unbuffered", ["", "1"])
@pytest.mark.parametrize(
    "writes", ["while True: o.write_line(b'x' * 1000)", "o.write_json([*range(1_000_000)], indent=0)"]
)
def test_a_reader_that_goes_away_is_no_error(writes: str, unbuffered: str) -> None:
    """Be it many lines or one document, and whether or not Python has a buffer before the pipe."""
    code = "from kvstore.cli import run\nimport sys, kvstore.cli.output as o, kvstore.cli as c, click\n"
    code += f"@click.command()\ndef spam():\n    {writes}\n"
    code += "c.COMMANDS['spam'] = ('__main__', 'spam', '')\nsys.exit(run(['spam']))"
    spam = subprocess.Popen(
        [sys.executable, "-c", code],
        cwd=ROOT,
        env={**os.environ, "PYTHONUNBUFFERED": unbuffered},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    assert spam.stdout is not None and spam.stderr is not None
    with spam:
        assert spam.stdout.readline().strip() in (b"x" * 1000, b"[")
        spam.stdout.close()
        assert spam.stderr.read() == b""
        assert spam.wait(30) == exit_codes.BROKEN_PIPE


@pytest.mark.parametrize(
    ("words", "code", "said"),
    [
        ("ls >&-", 0, ""),
        ("ls 2>&-", 0, ""),
        ("put /a - <&-", exit_codes.USAGE, "standard input is closed"),
        (
            "ls >/dev/full",
            exit_codes.GENERAL,
            "assent: the output cannot be written: No space left on device",
        ),
    ],
)
def test_standard_files_may_be_closed_or_full(words: str, code: int, said: str) -> None:
    program = "import sys; from kvstore.cli import cli, main\n"
    program += "from tests.unit.kvstore.cli.fake_clients import FakeCluster\n"
    program += (
        "cluster = FakeCluster(); cluster.put(b'/a', b'1'); cli.context_settings['obj'] = cluster; main()"
    )
    command = ["sh", "-c", f'"$1" -c "$2" {words}', "sh", sys.executable, program]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=30)
    assert done.returncode == code and "Traceback" not in done.stderr
    assert said in done.stderr and bool(said) == bool(done.stderr)


def test_a_record_is_not_mistaken_for_an_event() -> None:
    """item_json takes both: the fields which it shows have the same names in either."""
    assert set(KeyValue._fields) < set(event(0, b"k", b"v", 1)._fields)


# ---- global options behind the command ----


def test_global_options_may_stand_behind_the_command_and_go_before_those_in_proxy(
    cluster: FakeCluster,
) -> None:
    run(cluster, "put", "/a", "30")
    written = run(cluster, "-w", "simple", "get", "/a", "-w", "json").stdout
    assert json.loads(written)["value"] == "30"
    run(cluster, "--timeout", "9", "get", "/a", "--timeout", "2", "--endpoints", "tcp://127.0.0.1:1")
    assert cluster.opened_with == (("tcp://127.0.0.1:1",), 2.0)


def test_a_wrong_endpoint_behind_the_command_is_named_too(cluster: FakeCluster) -> None:
    result = run(cluster, "get", "/a", "--endpoints", "nonsense", expect=exit_codes.USAGE)
    assert "nonsense" in result.output


def test_a_user_without_a_cluster_learns_how_to_start_one() -> None:
    usual = tuple(default_endpoints.LOCAL_CLUSTER.split(","))
    assert "`assent up` runs a cluster there" in exit_codes.message_of(errors.Unreachable(usual))
    assert "assent up" not in exit_codes.message_of(errors.Unreachable(("tcp://db:7001",)))
