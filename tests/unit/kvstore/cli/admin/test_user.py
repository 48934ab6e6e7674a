"""`assent user` against a state machine: what a user may do afterwards, and what becomes of its key file."""

import json
import os
from collections.abc import Callable, Generator
from pathlib import Path
from typing import Any

import msgpack
import pytest
from click.testing import CliRunner, Result

from kvstore.base import codes
from kvstore.cli import cli, exit_codes
from kvstore.client.ops.call import Call
from kvstore.client.ops.users import Users
from kvstore.errors import AssentError, OutcomeUnknown, Unreachable, error_of_result
from kvstore.etcd.passwords import is_right
from kvstore.protocol.users import user_body
from kvstore.system.key_files import ClusterKeys, key_text, new_pair, read_client_keys, write_client_keys
from tests.harness.file_calls import FileCalls
from tests.unit.kvstore.state_machine.machine_log import Log

ENDPOINTS = ("tcp://127.0.0.1:1",)


class Cluster:
    """All its clients ask one state machine, as root."""

    def __init__(self) -> None:
        self.log = Log()
        self.log.apply(user_body(0, 0, 0, codes.ADD_USER, "somebody"))  # so that no member is asked
        self.fails_at: int | None = None  # an action; None: all goes well
        self.is_lost = False  # whether what fails was carried out

    def client(self, *_: object) -> Cluster:
        return self

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, *_: object) -> None:
        pass

    @property
    def users(self) -> Users:
        return Users(self._carry_out)

    def _carry_out(self, steps: Generator[Call, Any, Any], timeout_seconds: float | None) -> Any:
        step: Callable[[], Call] = lambda: next(steps)  # noqa: E731
        try:
            while True:
                call = step()
                try:
                    result = self._answer(call)
                except AssentError as error:
                    step = lambda error=error: steps.throw(error)  # noqa: E731
                else:
                    step = lambda result=result: steps.send(result)  # noqa: E731
        except StopIteration as end:
            return end.value

    def _answer(self, call: Call) -> Any:
        if call.kind == codes.STATUS:
            return _Status()
        if call.encode is None:
            result = self.log.ask(call.body)
        else:
            body = call.encode(0, 0, 0, b"", b"", flags=0)
            fails = msgpack.unpackb(body)[4] == self.fails_at
            if fails and not self.is_lost:
                raise Unreachable(ENDPOINTS)
            [result] = self.log.apply(body)
            if fails:
                raise OutcomeUnknown("the answer was lost")
        if result[0] != codes.OK:
            raise error_of_result(result)
        return call.decode(result)


class _Status:
    users = 1


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """Root has its key in the working directory."""
    monkeypatch.chdir(tmp_path)
    write_client_keys("root.key", ClusterKeys(new_pair(), endpoints=ENDPOINTS).root_client())
    return Cluster()


def run(cluster: Cluster, *words: str, expect: int = 0, keys: str = "root.key", typed: str = "") -> Result:
    environment = {"ASSENT_ENDPOINTS": None, "ASSENT_KEYS": keys}
    result = CliRunner().invoke(
        cli, ["user", *words], input=typed, obj=cluster, env=environment, prog_name="assent"
    )
    assert result.exit_code == expect, f"{words}: {result.output} {result.exception!r}"
    return result


def rights(cluster: Cluster, name: str) -> list[str]:
    shown: list[str] = json.loads(run(cluster, "show", name, "-w", "json").stdout)["rights"]
    return shown


def test_one_command_makes_a_user_its_rights_and_its_key(cluster: Cluster, monkeypatch) -> None:
    file_calls = FileCalls(monkeypatch)
    shown = run(cluster, "add", "web", "--read", "/app", "--write", "/app/web/").stdout.splitlines()
    key = read_client_keys("web.key")
    assert (key.name, key.cluster_keys) == ("web", read_client_keys("root.key").cluster_keys)
    assert key.endpoints == ENDPOINTS
    assert os.stat("web.key").st_mode & 0o777 == 0o600
    assert file_calls.survives("web.key")
    [known] = cluster.log.machine.users.named("web")[0].keys
    assert known.public_key == key.pair.public
    assert shown == [
        "user\tweb",
        "may\tread /app, write /app/web",
        f"key\tmain {known.number} {key_text(key.pair.public)}",
        "file\tweb.key",
    ]
    assert sorted(os.listdir()) == ["root.key", "web.key"]


@pytest.mark.parametrize("is_lost", [False, True])
@pytest.mark.parametrize("action", [codes.ADD_USER, codes.GRANT, codes.INCLUDE, codes.ADD_KEY])
def test_the_same_command_finishes_what_failed_in_the_middle(
    cluster: Cluster, action: int, is_lost: bool
) -> None:
    run(cluster, "add", "readers", "--read", "/r", "--no-key")
    words = "add", "web", "--read", "/app", "--write", "/w", "--operate", "--rights-of", "readers"
    cluster.fails_at, cluster.is_lost = action, is_lost
    run(cluster, *words, expect=exit_codes.OUTCOME_UNKNOWN if is_lost else exit_codes.UNREACHABLE)
    assert not os.path.exists("web.key")
    cluster.fails_at = None
    for _ in range(2):  # the second time, there is nothing to finish
        run(cluster, *words)
        [web] = cluster.log.machine.users.named("web")
        assert [key.public_key for key in web.keys] == [read_client_keys("web.key").pair.public]
        assert (len(web.rights), web.includes) == (3, ("readers",))
        assert sorted(os.listdir()) == ["root.key", "web.key"]


def test_a_user_that_is_there_gets_no_more_rights_by_being_added(cluster: Cluster) -> None:
    run(cluster, "add", "web", "--read", "/app")
    os.unlink("web.key")
    for words in (("--read", "/app"), ("--admin",), ("--read", "/app", "--no-key")):
        assert "has other rights or keys" in run(cluster, "add", "web", *words, expect=10).stderr
    assert rights(cluster, "web") == ["read /app"]
    assert os.listdir() == ["root.key"]


def test_a_removed_key_does_not_come_back_because_its_file_is_there(cluster: Cluster) -> None:
    run(cluster, "add", "web")
    run(cluster, "key", "add", "web", "host-b")
    run(cluster, "key", "remove", "web", "host-b")
    refused = run(cluster, "key", "add", "web", "host-b", expect=exit_codes.USAGE)
    assert "web-host-b.key exists, and web has no such key 'host-b'" in refused.stderr
    run(cluster, "remove", "web")
    run(cluster, "add", "web", expect=exit_codes.USAGE)
    assert cluster.log.machine.users.named("web") == []


def test_a_key_that_is_refused_leaves_no_file(cluster: Cluster) -> None:
    run(cluster, "key", "add", "nobody", "a", expect=exit_codes.REFUSED)
    assert os.listdir() == ["root.key"]


def test_a_file_of_another_user_or_cluster_is_left_alone(cluster: Cluster) -> None:
    run(cluster, "add", "web")
    assert "is the key of web" in run(cluster, "add", "api", "--file", "web.key", expect=2).stderr
    write_client_keys("other.key", ClusterKeys(new_pair()).root_client())
    assert "for another cluster" in run(cluster, "add", "web", expect=2, keys="other.key").stderr
    assert [user.name for user in cluster.log.machine.users.named("")] == ["somebody", "web"]


def test_a_name_with_a_slash_puts_no_file_elsewhere(cluster: Cluster) -> None:
    for words in (["add", "../web"], ["key", "add", "somebody", "a/b"]):
        assert "Choose one with --file" in run(cluster, *words, expect=exit_codes.USAGE).stderr
    run(cluster, "add", "../web", "--file", "web.key")
    assert sorted(os.listdir()) == ["root.key", "web.key"] and not os.path.exists("../web.key")


def test_a_public_key_is_added_without_a_file(cluster: Cluster) -> None:
    run(cluster, "add", "web", "--no-key")
    public = new_pair().public
    run(cluster, "key", "add", "web", "hsm", "--public", key_text(public))
    assert [key.public_key for key in cluster.log.machine.users.named("web")[0].keys] == [public]
    run(cluster, "key", "add", "web", "x", "--public", "short", expect=exit_codes.USAGE)
    assert os.listdir() == ["root.key"]


def test_rights_are_given_and_taken(cluster: Cluster) -> None:
    run(cluster, "add", "web", "--read-prefix", "jobs", "--operate")
    run(cluster, "grant", "web", "--write-prefix", "", "--rights-of", "somebody")
    assert rights(cluster, "web") == ["operate", "write all keys", "read prefix jobs"]
    run(cluster, "revoke", "web", "--operate", "--rights-of", "somebody")
    assert rights(cluster, "web") == ["write all keys", "read prefix jobs"]
    run(cluster, "grant", "web", expect=exit_codes.USAGE)
    assert run(cluster, "list").stdout == (
        "somebody\tnothing\t-\nweb\twrite all keys, read prefix jobs\tmain\n"
    )


def test_a_command_says_what_was_not_there_to_be_taken_away(cluster: Cluster) -> None:
    """It succeeds: this may be the second time that it is given, because the first answer was lost."""
    run(cluster, "add", "web", "--read", "/app")
    told = run(cluster, "key", "remove", "web", "mian")
    assert "web has no key 'mian', so none was removed" in told.stderr
    told = run(cluster, "revoke", "web", "--read", "/app", "--read", "/ap", "--rights-of", "somebody")
    assert told.stderr.splitlines() == [
        "assent: web was not given `read /ap`, so it was not taken away",
        "assent: web does not have the rights of somebody, so they were not taken away",
    ]
    assert rights(cluster, "web") == []
    run(cluster, "grant", "web", "--read", "/app")
    for words in (["key", "remove", "web", "main"], ["revoke", "web", "--read", "/app"]):
        assert [run(cluster, *words).stderr == "" for _ in range(2)] == [True, False]


def test_a_user_that_does_not_exist_is_named(cluster: Cluster) -> None:
    run(cluster, "add", "web")
    told = run(cluster, "grant", "web", "--rights-of", "readers", expect=exit_codes.REFUSED).stderr
    assert "there is no user 'web' or 'readers'" in told
    assert "there is no user 'api'" in run(cluster, "remove", "api", expect=exit_codes.REFUSED).stderr


def test_root_is_no_user_to_add(cluster: Cluster) -> None:
    assert "may do everything already" in run(cluster, "add", "root", expect=exit_codes.USAGE).stderr
    assert "root.key may do everything" in run(cluster, "show", "root", expect=exit_codes.REFUSED).stderr


def test_without_keys_a_user_has_rights_and_no_key(cluster: Cluster) -> None:
    assert "web has no key" in run(cluster, "add", "web", "--read", "/app", keys="").stderr
    run(cluster, "key", "add", "web", "a", expect=exit_codes.USAGE, keys="")
    assert rights(cluster, "web") == ["read /app"]


def test_a_password_is_stored_as_its_hash(cluster: Cluster) -> None:
    run(cluster, "add", "web", "--no-key")
    run(cluster, "password", "web", typed="sécret\r\nmore\n")
    [web] = cluster.log.machine.users.named("web")
    assert is_right("sécret", web.password)
    assert "the password is empty" in run(cluster, "password", "web", typed="\n", expect=2).stderr
    run(cluster, "password", "web", "--remove")
    assert cluster.log.machine.users.named("web")[0].password == b""


def test_an_empty_path_or_a_mistyped_user_grants_nothing(cluster: Cluster) -> None:
    for wrong in (["--write", ""], ["--rights-of", "nobody"]):
        for words in (["add", "web"], ["grant", "somebody"]):
            run(cluster, *words, "--read", "/app", *wrong, expect=exit_codes.REFUSED)
    assert run(cluster, "list").stdout == "somebody\tnothing\t-\n" and os.listdir() == ["root.key"]
    assert "stands only for itself" in run(cluster, "grant", "somebody", "--write", "/a/*").stderr


@pytest.mark.parametrize(
    ("given", "taken", "keeps_all"),
    [
        ("--write /a", "--write /a/x", True),
        ("--write /a/x", "--read /a", False),
        ("--write-prefix /p/", "--write /p/", False),
        ("--write-prefix /p", "--write /p", True),
        ("--admin", "--operate", True),
        ("--rights-of somebody", "--read /shared", True),
    ],
)
def test_a_revoke_that_leaves_access_warns_and_fails_if_it_leaves_all(
    cluster: Cluster, given: str, taken: str, keeps_all: bool
) -> None:
    run(cluster, "grant", "somebody", "--read", "/shared")
    run(cluster, "add", "web", "--read", "/other", *given.split())
    left = [right for right in rights(cluster, "web") if right != "read /other"]
    for more, code in (["--strict"], exit_codes.REFUSED), ([], exit_codes.REFUSED if keeps_all else 0):
        told = run(cluster, "revoke", "web", "--read", "/other", *taken.split(), *more, expect=code)
        assert "and keeps that" in told.stderr and rights(cluster, "web") == left
    run(cluster, "revoke", "web", *given.split(), "--strict")


def test_the_key_file_proves_which_user_is_meant(cluster: Cluster) -> None:
    run(cluster, "add", "web", "--write", "/app")
    assert not run(cluster, "add", "web", "--write", "/app", "--read", "/shared").stderr
    assert "and keeps them" in run(cluster, "add", "web", "--write", "/app").stderr
    assert rights(cluster, "web") == ["write /app", "read /shared"]
    run(cluster, "add", "web", "--admin", "--file", "other.key", expect=exit_codes.REFUSED)


def test_a_right_that_another_one_covers_goes_with_a_warning(cluster: Cluster) -> None:
    run(cluster, "add", "web", "--write", "/a", "--write", "/a/x")
    told = run(cluster, "revoke", "web", "--write", "/a/x", expect=exit_codes.REFUSED)
    assert "has `write /a`, and keeps that" in told.stderr
    assert rights(cluster, "web") == ["write /a"]


def test_a_writer_becomes_a_reader_in_one_step(cluster: Cluster) -> None:
    run(cluster, "add", "web", "--write", "/d")
    for _ in range(2):
        run(cluster, "revoke", "web", "--write", "/d", "--keep-read")
        assert rights(cluster, "web") == ["read /d"]


def test_a_password_is_shown_to_exist(cluster: Cluster) -> None:
    cluster.users.set_password("somebody", "scrypt:1:1:1:c2FsdA==:aGFzaA==")
    assert "password\tis set" in run(cluster, "show", "somebody").stdout


@pytest.mark.parametrize("more", [("--write", "/b"), ("--rights-of", "somebody")])
@pytest.mark.parametrize("use", ["password web", "grant somebody --rights-of web"])
def test_a_user_that_is_in_use_gains_no_right_by_being_added(
    cluster: Cluster, use: str, more: tuple[str, str]
) -> None:
    run(cluster, "add", "web", "--read", "/a", "--no-key")
    run(cluster, *use.split(), typed="secret\n")
    before = cluster.users.show("web"), sorted(os.listdir())
    run(cluster, "add", "web", "--read", "/a", *more, expect=exit_codes.REFUSED)
    assert (cluster.users.show("web"), sorted(os.listdir())) == before
    assert not run(cluster, "add", "web", "--read", "/a").stderr


def test_an_add_widens_no_user_that_it_has_not_begun(cluster: Cluster) -> None:
    """A user without key and password may log in by a certificate."""
    told = run(cluster, "add", "somebody", "--read", "/a b", "--admin", expect=exit_codes.REFUSED).stderr
    assert "`assent user grant somebody --admin --read '/a b'`" in told
    assert rights(cluster, "somebody") == [] and os.listdir() == ["root.key"]
    cluster.fails_at = codes.GRANT
    run(cluster, "add", "web", "--read", "/a", expect=exit_codes.UNREACHABLE)
    cluster.fails_at = None
    run(cluster, "add", "web", "--admin", expect=exit_codes.REFUSED)
    assert rights(cluster, "web") == []


def test_what_makes_an_admin_is_revoked_last(cluster: Cluster) -> None:
    run(cluster, "add", "admins", "--admin", "--no-key")
    for admin in (["--admin"], ["--rights-of", "admins"]):
        run(cluster, "grant", "somebody", "--read", "/r")
        run(cluster, "add", "adm", *admin, "--rights-of", "somebody", "--no-key")
        cluster.fails_at, cluster.is_lost = codes.EXCLUDE, True
        run(cluster, "revoke", "adm", *admin, "--rights-of", "somebody", expect=exit_codes.OUTCOME_UNKNOWN)
        cluster.fails_at = None
        left = cluster.users.show("adm")
        assert "somebody" not in left.includes and (left.rights or left.includes)
        run(cluster, "remove", "adm")


def test_an_unfinished_key_is_kept_while_it_is_known_and_never_comes_back(cluster: Cluster) -> None:
    run(cluster, "add", "x")
    os.rename("x.key", "x.key.new")
    old = read_client_keys("x.key.new").pair
    run(cluster, "key", "add", "x", "other", "--file", "x.key", expect=exit_codes.USAGE)
    cluster.fails_at = codes.ADD_KEY
    run(cluster, "add", "x", expect=exit_codes.UNREACHABLE)
    cluster.fails_at = None
    assert read_client_keys("x.key.new").pair == old
    run(cluster, "remove", "x")
    run(cluster, "add", "x", "--admin")
    assert read_client_keys("x.key").pair != old


def test_too_many_rights_change_nothing(cluster: Cluster) -> None:
    many = [f"--read=/{number}" for number in range(codes.MAX_USER_ITEMS)]
    run(cluster, "add", "web", "--read=/one", *many, expect=exit_codes.REFUSED)
    run(cluster, "grant", "somebody", "--read=/one")
    run(cluster, "grant", "somebody", *many, expect=exit_codes.REFUSED)
    assert run(cluster, "list").stdout == "somebody\tread /one\t-\n"
    run(cluster, "add", "web", *many)


def test_an_empty_prefix_to_write_is_warned_of(cluster: Cluster) -> None:
    assert "may write all keys" in run(cluster, "add", "web", "--write-prefix", "").stderr


@pytest.mark.parametrize(
    ("words", "code"),
    [
        (["add", "x", "--admin", "--label", ""], exit_codes.REFUSED),
        (["add", "x", "--admin", "--label", "a\tb"], exit_codes.REFUSED),
        (["add", "x", "--admin", "--file", "no/dir/x.key"], exit_codes.USAGE),
        (["revoke", "somebody", "--write", "/", "--rights-of", ""], exit_codes.REFUSED),
        (["revoke", "somebody", "--write", ""], exit_codes.REFUSED),
        (["password", "somebody"], exit_codes.USAGE),
        (["password", "somebody", "hunter2"], exit_codes.USAGE),
    ],
)
def test_a_wrong_command_fails_before_it_changes_anything(
    cluster: Cluster, words: list[str], code: int
) -> None:
    run(cluster, "grant", "somebody", "--write", "/")
    before = cluster.users.list()
    assert "hunter2" not in run(cluster, *words, typed="\r\n", expect=code).output
    assert cluster.users.list() == before and os.listdir() == ["root.key"]


def test_the_client_takes_no_empty_path_and_no_text_for_a_flag(cluster: Cluster) -> None:
    with pytest.raises(AssentError, match="is empty"):
        cluster.users.revoke("somebody", write="")
    with pytest.raises(TypeError, match="admin"):
        cluster.users.add("z", admin="false")  # type: ignore[arg-type]
    assert cluster.log.machine.users.named("z") == []
    cluster.users.add("z", operate="yes")  # type: ignore[arg-type]
    assert rights(cluster, "z") == ["operate"]
