"""What cannot work on Windows is refused in one line, which says what to do."""

import pytest

from kvstore.cli.other_systems import NEED_POSIX

MEMBERS = "members={'a': '127.0.0.1:0'}, storage='data'"


def check_refusal(line, remedy="WSL"):
    assert line.count(b"\n") <= 1 and b"does not work on Windows" in line and remedy.encode() in line, line
    assert b"chmod" not in line


@pytest.mark.parametrize("name", sorted(NEED_POSIX))
def test_a_subcommand_is_refused(user, name):
    ended = user.assent(*name.split(), code=1)
    check_refusal(ended.stderr)
    assert not ended.stdout and not list(user.folder.iterdir())


@pytest.mark.parametrize("words", ["--help", "snapshot --help", "cluster --help"])
def test_a_list_of_subcommands_needs_none_that_is_refused(user, words):
    assert b"Usage" in user.assent(*words.split()).stdout


@pytest.mark.parametrize("name", ["up", "cron"])
def test_the_help_of_a_refused_subcommand_is_refused(user, name):
    check_refusal(user.assent("help", name, code=1).stderr)


@pytest.mark.parametrize(
    ("words", "remedy"),
    [
        *((f"{name} /a --signal-command-only -- cmd", "Leave it out") for name in ("lock", "run")),
        ("elect /a me --signal-command-only -- cmd", "Leave it out"),
        ("get /a --endpoints ipc://node", "tcp://"),
        ("snapshot save -", "Name a file"),
    ],
)
def test_an_argument_is_refused(user, words, remedy):
    user.start_cluster()
    ended = user.assent(*words.split(), code=1)
    check_refusal(ended.stderr, remedy)
    assert not ended.stdout


@pytest.mark.parametrize(
    ("call", "remedy"),
    [
        ("Client('ipc://node')", "tcp://"),
        ("AsyncClient('ipc://node')", "tcp://"),
        ("ClusterForTests(Path('data')).begin()", "WSL"),
        (f"raft.Replica('a', None, {MEMBERS})", "WSL"),
        (f"raft.replicate(Counter(), 'a', {MEMBERS})", "WSL"),
        ("raft.recover('data', {'a': '127.0.0.1:0'})", "WSL"),
        ("raft.make_key_file('replicas.key')", "WSL"),
    ],
)
def test_all_names_can_be_imported_and_a_call_is_refused(user, call, remedy):
    lines = [
        "import raft",
        "from pathlib import Path",
        "from raft import *",
        "from assentd import *",
        "class Counter(raft.Replicated):",
        "    @raft.command",
        "    def add(self): pass",
        f"try: {call}",
        "except Exception as error: print(error)",
    ]
    ended = user.python("-c", "\n".join(lines))
    assert (ended.returncode, ended.stderr) == (0, b"")
    check_refusal(ended.stdout, remedy)
    assert not list(user.folder.iterdir())


@pytest.mark.parametrize("sets_endpoints", [False, True])
def test_the_fixtures_are_refused(user, sets_endpoints):
    fixtures = "assent_cluster", "assent_client", "assent_async_client", "tmp_path"
    (user.folder / "test_app.py").write_text("".join(f"def test_{name}({name}): pass\n" for name in fixtures))
    (user.folder / "pytest.ini").write_text(f"[pytest]\nassent_set_endpoints = {sets_endpoints}\n")
    ended = user.python("-m", "pytest", "-rN")
    shown = ended.stdout + ended.stderr
    if sets_endpoints:
        assert ended.returncode == pytest.ExitCode.USAGE_ERROR
        check_refusal(shown.strip())
    else:
        refusals = [line for line in shown.splitlines() if b"WSL" in line]
        assert len(refusals) == 3 and b"1 passed, 3 errors" in shown, shown.decode()
        check_refusal(refusals[0])
        assert b"Traceback" not in shown and b".py:" not in shown, shown.decode()
