"""The installed assent.exe: what users type stays exact or is refused, and commands end when they must."""

import json
import shutil
import socket
from contextlib import ExitStack, suppress

import pytest

from tests.lab.campaigns.windows.fixtures import PROGRAMS, WAIT_SECONDS
from tests.lab.campaigns.windows.rig import on_windows

ALL_BYTES = bytes(range(256)) + b"\r\n."
FIRST_CHANGE = "--rev", "1", "--count", "1"
END_SECONDS = 30  # far less than a family works by itself

# ---- values


def test_values_are_stored_as_they_were_typed(user):
    user.start_cluster(has_keys=True)
    for value in ("*", "~/Zürich 東京", "$PATH %PATH%", 'a "b" c\\'):
        user.assent("put", "/typed", value)
        assert user.client.get("/typed").value == value.encode()
    user.assent("put", "/bytes", "-", input=ALL_BYTES)
    assert user.client.get("/bytes").value == ALL_BYTES
    assert user.assent("get", "/bytes").stdout.removesuffix(b"\n") == ALL_BYTES


def test_a_file_of_notepad_is_imported(user):
    user.start_cluster()
    (user.folder / "app.env").write_bytes("TOWN=Köln\r\nPORT=5\r\n".encode("utf-8-sig"))
    user.assent("import", "app.env", "--prefix", "/app")
    assert [user.client.get(key).value for key in ("/app/TOWN", "/app/PORT")] == ["Köln".encode(), b"5"]


def test_what_git_bash_has_made_a_file_name_is_refused(user):
    """Git Bash does not run here. The test gives its variable, and the argument that it makes of /app."""
    user.start_cluster(has_keys=True)
    made, revision = "C:/Program Files/Git/app", user.client.put("/before", "").revision
    for words in ("put", made, "1"), ("put", "path", made), ("user", "add", "bob", "--read", made):
        assert b"MSYS_NO_PATHCONV" in user.assent(*words, code=5, MSYSTEM="MINGW64").stderr
    assert user.client.put("/after", "").revision == revision + 1
    user.assent("put", "meant", made)
    user.assent("put", "meant", made, MSYSTEM="MINGW64", MSYS_NO_PATHCONV="1")
    assert user.client.get("meant").value == made.encode()


@pytest.mark.parametrize("words", [("lock", "/lock"), ("run", "/app"), ("watch", "/app/v", *FIRST_CHANGE)])
def test_a_batch_file_gets_its_arguments_as_they_are_or_is_not_started(user, words):
    user.start_cluster()
    user.client.put("/app/v", "stored")
    (user.folder / "show.py").write_text("import json, sys; print(json.dumps(sys.argv[1:]))")
    (user.folder / "tool.cmd").write_text("@python show.py %*\n")
    arguments = ["?a=1&b=2", "two words", "^", "a|b", "", "(x)", "C:\\a b\\", "plain"]
    assert json.loads(user.assent(*words, "--", "tool", *arguments).stdout) == arguments
    for argument in ("%V%", '"quoted"'):
        ended = user.assent(*words, "--", "tool", argument, code=None)
        assert not ended.stdout and b"batch file" in ended.stderr


def test_a_command_gets_a_value_that_is_not_utf8_only_on_its_input(user):
    user.start_cluster()
    user.client.put("/app/word", b"gr\xfcn")
    ended = user.assent("run", "/app", "--", "cmd", "/c", "echo started", code=None)
    assert not ended.stdout and b"/app/word" in ended.stderr
    code = "import os, sys; print('ASSENT_VALUE' in os.environ, sys.stdin.buffer.read())"
    ended = user.assent("watch", "/app/word", *FIRST_CHANGE, "--", "python", "-c", code)
    assert ended.stdout.strip() == rb"False b'gr\xfcn'"


# ---- files. Wine shows an access list as a mode, in which Everyone is "others".


def test_linux_reads_a_new_key_file_and_a_backup_and_others_do_not(user):
    user.start_cluster(has_keys=True)
    user.client.put("/app/a", "1")
    user.assent("user", "add", "alice", "--read", "/app")
    user.assent("snapshot", "save", "all.snapshot")
    for name in ("alice.key", "all.snapshot"):
        assert not (user.folder / name).stat().st_mode & 0o007, name
    assert user.assent_on_linux("get", "/app/a", "--keys", "alice.key").strip() == b"1"
    user.assent_on_linux("snapshot", "inspect", "all.snapshot")


def test_a_rewritten_key_file_keeps_its_readers(user):
    user.start_cluster(has_keys=True)
    for mode in (0o644, 0o600):
        file = shutil.copy(user.folder / "root.key", user.folder / f"東京{mode}.key")
        file.chmod(mode)
        user.assent("keys", "endpoints", file.name, "--set", user.cluster.watch_endpoints["n1"])
        assert user.cluster.watch_endpoints["n1"].removeprefix("tcp://") in file.read_text()
        assert file.stat().st_mode & 0o006 == mode & 0o006  # Wine lets each reader execute, too
    assert "東京".encode() in user.assent("keys", "show", file.name).stdout  # a pipe's code page lacks it


# ---- the console


@pytest.mark.parametrize(
    ("keys", "left"), [("n\r", 30), ("\x03", 30), ("", 0)], ids=["no", "Ctrl-C", "silence"]
)
def test_the_countdown_of_a_large_delete_can_be_stopped(user, keys, left):
    user.start_cluster(arguments=["--history-mib", "1"])
    for number in range(30):
        user.client.put(f"/large/{number}", bytes(100_000))
    program = user.start_in_console(user.rig.assent, "del", "--prefix", "/large/")
    program.expect("Ctrl-C")
    program.type(keys)
    assert (program.exit_code() == 0) == (left == 0)
    assert user.client.prefix("/large/", count_only=True).count == left


# ---- commands under `lock` and `run`


class Families:
    """Hears from each parent and child that family.py has started."""

    def __init__(self, at_end):
        self._at_end = at_end
        self._server = at_end.enter_context(socket.create_server(("127.0.0.1", 0)))
        self._server.settimeout(WAIT_SECONDS)
        self.command = "--", "python", on_windows(PROGRAMS / "family.py"), str(self._server.getsockname()[1])

    def meet(self, colour="none"):
        lines = [self._at_end.enter_context(self._server.accept()[0]) for _ in ("parent", "child")]
        for line in lines:
            line.settimeout(END_SECONDS)
            assert line.recv(100) == colour.encode()
        return lines


@pytest.fixture
def families():
    with ExitStack() as at_end:
        yield Families(at_end)


def see_end(family):
    for line in family:
        with suppress(ConnectionResetError):
            assert line.recv(1) == b""


def test_a_command_and_its_child_end_with_the_lock(user, families):
    user.start_cluster()
    program = user.start(user.rig.assent, "lock", "/lock", *families.command)
    family = families.meet()
    user.client.delete_prefix("/lock")
    see_end(family)
    assert program.exit_code() == 16


@pytest.mark.parametrize("subcommand", ["lock", "run"])
def test_a_command_and_its_child_end_if_assent_is_killed(user, families, subcommand):
    """assent.exe starts Python in a job of its own, which would hide a fault. So Python runs alone here."""
    user.start_cluster()
    user.client.put("/app/size", "1")
    name = {"lock": "/lock", "run": "/app"}[subcommand]
    program = user.start(user.rig.python, "-m", "assentd", subcommand, name, *families.command)
    family = families.meet()
    program.process.kill()
    see_end(family)


def test_run_replaces_a_command_and_its_child_when_a_setting_changes(user, families):
    user.start_cluster()
    user.client.put("/app/colour", "red")
    program = user.start(user.rig.assent, "run", "/app", *families.command)
    first = families.meet("red")
    user.client.put("/app/colour", "grün")
    see_end(first)
    second = families.meet("grün")
    program.process.kill()
    see_end(second)


def test_a_program_is_found_by_its_folder_without_its_ending(user):
    user.start_cluster()
    (user.folder / "tools").mkdir()
    (user.folder / "tools" / "job").write_text("#!/bin/sh\n")  # as npm puts one beside each batch file
    (user.folder / "tools" / "job.cmd").write_text("@exit 7\n")
    (user.folder / "job.cmd").write_text("@exit 8\n")
    user.assent("lock", "/lock", "--", "tools\\job", code=7)


def test_a_child_outside_the_job_ends_with_the_lock(user, families):
    """The Microsoft Store's Python starts its children so. Here the job gets no process at all."""
    user.start_cluster()
    code = (
        "from kvstore.system.windows import commands; import runpy; "
        "commands._kernel.AssignProcessToJobObject = lambda *_: 1; "
        "runpy.run_module('assentd', run_name='__main__')"
    )
    program = user.start(user.rig.python, "-c", code, "lock", "/lock", *families.command)
    family = families.meet()
    user.client.delete_prefix("/lock")
    see_end(family)
    assert program.exit_code() == 16


def test_lock_passes_an_exit_code_on(user):
    user.start_cluster()
    user.assent("lock", "/lock", "--", "cmd", "/c", "exit 7", code=7)
