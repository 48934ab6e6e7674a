"""`assent lock` and `assent elect`: processes, against a cluster of real sockets whose leases end as told."""

import json
import os
import select
import signal
import struct
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace

import psutil
import pytest
from click.testing import CliRunner

from actors import ManualClock
from kvstore.base.codes import WAIT
from kvstore.cli import cli, exit_codes
from kvstore.cli.data import locks
from kvstore.client import Client, logger
from kvstore.system.lease_clock import LOOK_SECONDS
from kvstore.system.posix import descendants, guard_process
from tests.harness.waiting import wait_for
from tests.unit.kvstore.cli.started_commands import (
    WAIT_SECONDS,
    is_running,
    line_of,
    started,
    started_at_a_terminal,
    typed,
)
from tests.unit.kvstore.client.fake_server import FakeCluster
from tests.unit.kvstore.client.fake_wire import Desk
from tests.unit.project.tree import ROOT

# Says its process id and that of a child, and neither ends when it is asked to.
STUBBORN = "trap '' TERM INT; sleep 60 & echo $$ $!; wait"


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with FakeCluster(1) as cluster:
        yield cluster


def queued(client: Client, name: str = "/lock/") -> list[bytes]:
    return [item.key for item in client.prefix(name, sort_by="create").items]


def revoke(client: Client, key: bytes) -> None:
    client.revoke_lease(int(key.rpartition(b"/")[2], 16))


def ended(process: subprocess.Popen[str], code: int) -> str:
    """What it says on standard error."""
    _, said = process.communicate(timeout=WAIT_SECONDS)
    assert process.returncode == code, said
    return said


@pytest.mark.parametrize(("seconds", "told"), [(9, []), (11, ["cluster_lost", "cluster_recovered"])])
def test_only_a_waiter_reports_an_outage_and_only_a_long_one(seconds, told, monkeypatch, capsys) -> None:
    def outage(*_: object, **__: object) -> None:
        desk = Desk("a").started()
        desk.lose("a")
        for _ in range(seconds * 10):
            desk.pass_time(0.1)
        desk.join("a")

    # A command has no log handler, but pytest has.
    monkeypatch.setattr(logger.client_log(), "propagate", False)
    monkeypatch.setattr(logger, "losses_need_handler", True)
    locks._campaign(None, SimpleNamespace(campaign=outage), "/lock", b"", float("inf"), None)
    assert [line.split()[0].removeprefix("event=") for line in capsys.readouterr().err.splitlines()] == told
    outage()  # a holder reports its loss in its own words
    assert capsys.readouterr().err == ""


# ---------------------------------------------------------------- with a command


@pytest.mark.nightly
def test_a_command_runs_with_the_lock_and_its_exit_code_is_the_result(
    cluster: FakeCluster, client: Client
) -> None:
    """It can guard what it writes, in the cluster that its lock is of."""
    guarded = '"$0" -m kvstore.cli txn --when "create $ASSENT_LOCK_KEY = $ASSENT_LOCK_TOKEN"'
    script = f"{guarded} --then 'put /report new' || exit; echo $ASSENT_LOCK_KEY $ASSENT_LOCK_TOKEN; exit 7"
    words = ("--endpoints", cluster.endpoints[0], "lock", "/lock", "--", "sh", "-c", script, sys.executable)
    with started(["ipc:///nowhere"], *words) as process:
        assert line_of(process).startswith("then\trevision ")
        key, token = line_of(process).split()
        assert ended(process, 7) == ""
    report = client.get("/report")
    assert report is not None and report.value == b"new"
    assert key.startswith("/lock/") and 0 < int(token) < report.mod_revision
    assert queued(client) == [] == client.leases().ids


@pytest.mark.nightly
def test_a_command_runs_although_warnings_are_errors(cluster: FakeCluster, monkeypatch) -> None:
    """A fork beside threads raises its warning in the parent."""
    monkeypatch.setenv("PYTHONWARNINGS", "error")
    with started(cluster.endpoints, "lock", "/lock", "--", "sh", "-c", "exit 7") as process:
        assert ended(process, 7) == ""


@pytest.mark.nightly
def test_of_several_commands_one_runs_at_a_time(cluster: FakeCluster, tmp_path: Path) -> None:
    script = f"mkdir {tmp_path}/busy && sleep 0.05 && rmdir {tmp_path}/busy"
    words = ("lock", "/lock", "--", "sh", "-c", script)
    with (
        started(cluster.endpoints, *words) as one,
        started(cluster.endpoints, *words) as two,
        started(cluster.endpoints, *words) as three,
    ):
        for process in (one, two, three):
            assert ended(process, 0) == ""


@pytest.mark.nightly
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_a_signal_is_the_commands_and_the_lock_is_free_when_that_has_ended(
    cluster: FakeCluster, client: Client, number: signal.Signals, sighup: None
) -> None:
    with started(cluster.endpoints, "lock", "/lock", "--", "sh", "-c", "echo $$; exec sleep 60") as process:
        line_of(process)
        process.send_signal(number)
        assert ended(process, 128 + number) == ""
    assert queued(client) == [] == client.leases().ids


SIGNALLED = """
import os, signal, sys, threading, time
from kvstore.cli import run

def elsewhere():
    time.sleep(0.1)
    signal.pthread_kill(threading.get_ident(), signal.SIGTERM)

def forked():
    if sys.argv[1] == "early":
        os.kill(os.getpid(), signal.SIGTERM)
    else:
        threading.Thread(target=elsewhere).start()
    return fork()

fork, os.fork = os.fork, forked
sys.exit(run(sys.argv[2:]))
"""


@pytest.mark.nightly
@pytest.mark.parametrize("when", ["early", "by another thread"])
def test_a_signal_reaches_the_command_though_nobody_waited_for_it(cluster: FakeCluster, when: str) -> None:
    """It comes right before the command begins, or to a thread whose calls it does not interrupt."""
    words = ["--endpoints", cluster.endpoints[0], "lock", "/lock", "--ttl", "600", "--", "sleep", "10"]
    done = subprocess.run([sys.executable, "-c", SIGNALLED, when, *words], cwd=ROOT, timeout=WAIT_SECONDS)
    assert done.returncode == 128 + signal.SIGTERM


@pytest.mark.nightly
def test_a_command_that_goes_on_after_a_signal_keeps_the_lock(cluster: FakeCluster, client: Client) -> None:
    script = "times=$(seq 600); trap 'echo heard' TERM; echo ready; for each in $times; do sleep 0.05; done"
    with started(cluster.endpoints, "lock", "/lock", "--", "sh", "-c", script) as process:
        assert line_of(process) == "ready"
        for _ in range(2):
            process.terminate()
            assert line_of(process) == "heard"
        assert len(queued(client)) == 1


@pytest.mark.nightly
@pytest.mark.parametrize("how", ["revoked", "deleted"])
def test_a_lock_that_is_taken_away_ends_the_command_and_all_that_it_started(
    cluster: FakeCluster, client: Client, how: str
) -> None:
    with started(cluster.endpoints, "lock", "/lock", "--ttl", "600", "--", "sh", "-c", STUBBORN) as process:
        running = [int(word) for word in line_of(process).split()]
        [key] = queued(client)
        assert all(is_running(each) for each in running)
        if how == "revoked":
            revoke(client, key)
        else:
            client.delete(key)
        said = ended(process, exit_codes.LOCK_LOST)
        assert said.startswith("assent: /lock was lost, and sh was ended")
        wait_for(lambda: not any(is_running(each) for each in running))
        wait_for(lambda: not client.leases().ids)


@pytest.mark.nightly
def test_a_command_ends_though_the_cluster_is_away(cluster: FakeCluster) -> None:
    """Nobody waits for the cluster, whatever the timeout of a request."""
    words = ("--timeout", "3600", "lock", "/lock", "--ttl", "2", "--", "sh", "-c", STUBBORN)
    with started(cluster.endpoints, *words) as process:
        running = [int(word) for word in line_of(process).split()]
        cluster.mute("n1")
        wait_for(lambda: not any(is_running(each) for each in running))
        ended(process, exit_codes.LOCK_LOST)


@pytest.mark.parametrize("crowd", [0, 10_000], ids=["alone", "beside many processes"])
@pytest.mark.parametrize("ended_child", [0, 9], ids=["calm", "orphans end all the time"])
def test_a_command_has_ended_when_its_lease_may_be_over(monkeypatch, crowd, ended_child) -> None:
    """From that moment on, another process may hold the lock. The guard runs here, on a clock of the test."""
    clock, lease_ends_at = ManualClock(100.0), 102.0
    signals: dict[tuple[int, int], float] = {}
    told, holder = os.pipe()

    def wait_for_input(
        descriptors: list[int], _writable: object, _failed: object, seconds: float | None
    ) -> tuple[list[int], list[int], list[int]]:
        readable = select.select(descriptors, [], [], 0.0)
        if not readable[0]:
            # A wait stands still while the machine is suspended, and the lease may end meanwhile.
            assert seconds is not None and seconds <= LOOK_SECONDS
            clock.advance(seconds)
        return readable

    def note(whom: int, number: int) -> None:
        signals.setdefault((whom, number), clock.now())

    def slowly(result):
        clock.advance(0.001)
        return result

    def parent_and_group(process_id):
        """The command has left the group, and ignores SIGTERM."""
        is_command = process_id == command and (-command, signal.SIGKILL) not in signals
        return slowly((own, command) if is_command else (1, 1))

    own, command = os.getpid(), os.getpid() + 1
    monkeypatch.setattr(guard_process, "select", SimpleNamespace(select=wait_for_input))
    monkeypatch.setattr(guard_process, "time", SimpleNamespace(sleep=clock.advance))
    monkeypatch.setattr(guard_process, "lease_now", clock.now)
    monkeypatch.setattr(guard_process, "_leave_group", lambda: None)
    monkeypatch.setattr(descendants, "lease_now", clock.now)
    monkeypatch.setattr(descendants, "_candidates", lambda *_: range(command, command + 1 + crowd))
    monkeypatch.setattr(descendants, "parent_and_group", parent_and_group)
    monkeypatch.setattr(os, "waitpid", lambda *_: slowly((ended_child, 0)))
    monkeypatch.setattr(os, "kill", note)
    monkeypatch.setattr(os, "killpg", note)
    os.write(holder, struct.pack("d", lease_ends_at))
    guard_process._stand_guard(told, -1, command, holder, tie=None)
    os.close(told)
    os.close(holder)
    assert max(signals[-own, signal.SIGTERM], signals[command, signal.SIGTERM]) < lease_ends_at - 0.6
    assert max(signals[-own, signal.SIGKILL], signals[-command, signal.SIGKILL]) < lease_ends_at - 0.1


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has /proc")
@pytest.mark.parametrize("lists_children", [True, False])
def test_a_search_finds_descendants_whose_ids_have_wrapped_around(monkeypatch, tmp_path, lists_children):
    parents = {500: 1, 900: 500, 30: 900, 20: 30} | dict.fromkeys(range(600, 700), 1)
    for each, parent in parents.items():
        (task := tmp_path / f"{each}/task/{each}").mkdir(parents=True)
        (tmp_path / f"{each}/stat").write_text(f"{each} (a) b) S {parent} {each}" + " 1" * 20)
        if lists_children:
            (task / "children").write_text(
                " ".join(str(child) for child in parents if parents[child] == each)
            )
    monkeypatch.setattr(descendants, "PROC", str(tmp_path))
    steps = list(descendants._search(500, ()))
    assert sorted(each for step in steps[: 8 if lists_children else None] for each in step) == [20, 30, 900]


@pytest.mark.parametrize("ids", [(500, 0), (500, 1), (0, 0), (1, 0)])
def test_the_id_of_a_command_that_never_began_leads_to_no_stranger(monkeypatch, ids):
    places, signalled = {1: (0, 1), 2: (0, 2), 600: (1, 600), 601: (600, 600)}, []
    monkeypatch.setattr(descendants, "_candidates", lambda *_: places)
    monkeypatch.setattr("kvstore.system.posix.child_command.parent_and_group", places.get)
    monkeypatch.setattr(os, "kill", lambda whom, _: signalled.append(whom))
    descendants.signal_all(ids[0], signal.SIGKILL, ids[1])
    assert set(signalled) <= {-500}


def test_the_guard_closes_only_descriptors_that_are_open(monkeypatch):
    closed = []
    with open(os.devnull) as other, open(os.devnull) as kept, monkeypatch.context() as patch:
        patch.setattr(os, "close", closed.append)
        patch.setattr(os, "closerange", lambda *_: pytest.fail("that may take minutes"))
        guard_process._close_others(kept.fileno(), 0)
        assert other.fileno() in closed and kept.fileno() not in closed and min(closed) > 2


# Each says its process id, and ignores requests to end: in a group of its own, in a session of its own, and
# as an orphan in a session of its own, without an environment.
RUNAWAYS = """
import os, signal, subprocess, sys, time
STAYS = ["sh", "-c", "trap '' TERM INT; echo $$; exec sleep 60 >&- 2>&-"]
subprocess.Popen(STAYS, process_group=0)
subprocess.Popen(STAYS, start_new_session=True)
if not os.fork():
    subprocess.Popen(STAYS, start_new_session=True, env={})
    os._exit(0)
time.sleep(float(sys.argv[1]))
"""


@contextmanager
def runaways(cluster, seconds, *words):
    with started(cluster.endpoints, *words, "--", sys.executable, "-c", RUNAWAYS, seconds) as process:
        running = [int(line_of(process)) for _ in range(3)]
        try:
            yield process, running
        finally:
            for each in filter(is_running, running):
                os.kill(each, signal.SIGKILL)


@pytest.mark.nightly
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux lets a process adopt orphans")
@pytest.mark.parametrize("how", ["revoked", signal.SIGKILL, signal.SIGTERM, signal.SIGINT])
@pytest.mark.parametrize("words", [("lock", "/lock"), ("cron", "/job", "@every 1s")], ids=["lock", "cron"])
def test_descendants_in_groups_and_sessions_of_their_own_end_with_the_claim(cluster, client, words, how):
    with runaways(cluster, "60", *words, "--ttl", "60") as (process, running):
        if how == "revoked":
            client.revoke_lease(client.leases().ids[0])
        else:
            process.send_signal(how)
        if how in (signal.SIGTERM, signal.SIGINT):
            process.wait(WAIT_SECONDS)
            assert not any(map(is_running, running)), "they have ended before the claim is released"
        wait_for(lambda: not any(map(is_running, running)))


@pytest.mark.nightly
def test_what_a_command_leaves_behind_when_it_ends_by_itself_stays(cluster):
    with runaways(cluster, "0", "lock", "/lock") as (process, running):
        assert process.wait(WAIT_SECONDS) == 0 and all(map(is_running, running))


AS_FIRST_PROCESS = """
import sys
from kvstore.cli import run
from kvstore.system.posix.descendants import adopt_orphans
adopt_orphans()
sys.exit(run(sys.argv[1:]))
"""


@pytest.mark.nightly
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux lets a process adopt orphans")
@pytest.mark.parametrize("words", [("lock", "/lock"), ("cron", "/job", "@every 1s"), ("run", "/config")])
def test_the_first_process_of_a_container_collects_orphans_and_passes_signals_on(cluster, words):
    leaves_one = "(sleep 0.1 & echo $!)"
    stays = f"trap 'echo heard' USR1; {leaves_one}; while :; do sleep 0.05; done"
    script = f'[ -e "$0" ] || {{ : > "$0"; {leaves_one}; exit; }}; {stays}' if words[0] == "cron" else stays
    with TemporaryDirectory() as folder:
        command = "--endpoints", cluster.endpoints[0], *words, "--", "sh", "-c", script, f"{folder}/ran"
        starting = [sys.executable, "-c", AS_FIRST_PROCESS, *command]
        with subprocess.Popen(starting, cwd=ROOT, stdout=subprocess.PIPE, text=True) as process:
            try:
                orphans = [line_of(process) for _ in range(1 + (words[0] == "cron"))]
                wait_for(lambda: not any(Path("/proc", each).exists() for each in orphans))
                process.send_signal(signal.SIGUSR1)
                assert line_of(process) == "heard"
            finally:
                process.terminate()
        assert process.returncode == 128 + signal.SIGTERM


@pytest.mark.nightly
def test_cron_ends_a_run_at_its_limit_and_says_that_it_ignores_the_zone_of_its_environment(
    cluster, monkeypatch
):
    monkeypatch.setenv("CRON_TZ", "Europe/Berlin")
    words = "cron", "/job", "* * * * * *", "--max-seconds", "0.5", "--", "sh", "-c", STUBBORN
    with started(cluster.endpoints, *words) as process:
        running = [int(word) for word in line_of(process).split()]
        line_of(process)  # the next run
        assert not any(map(is_running, running))
        process.kill()
        said = process.communicate(timeout=WAIT_SECONDS)[1]
    assert "has failed: it was ended at its limit of 0.5 s" in said and "give --zone Europe/Berlin" in said


@pytest.mark.nightly
@pytest.mark.parametrize("number", [signal.SIGSTOP, signal.SIGKILL])
def test_a_command_ends_though_its_holder_is_stopped_or_killed(
    cluster: FakeCluster, number: signal.Signals
) -> None:
    with started(cluster.endpoints, "lock", "/lock", "--ttl", "2", "--", "sh", "-c", STUBBORN) as process:
        running = [int(word) for word in line_of(process).split()]
        process.send_signal(number)
        wait_for(lambda: not any(is_running(each) for each in running))
        if number == signal.SIGSTOP:
            process.send_signal(signal.SIGCONT)
            ended(process, exit_codes.LOCK_LOST)


@pytest.mark.nightly
def test_a_command_ends_though_its_guard_is_killed(cluster: FakeCluster) -> None:
    with started(cluster.endpoints, "lock", "/lock", "--ttl", "2", "--", "sh", "-c", STUBBORN) as process:
        running = [int(word) for word in line_of(process).split()]
        os.kill(os.getpgid(running[0]), signal.SIGKILL)
        ended(process, exit_codes.LOCK_LOST)
        wait_for(lambda: not any(is_running(each) for each in running))


@pytest.mark.nightly
@pytest.mark.linux
@pytest.mark.parametrize("victim", ["holder", "guard"])
def test_a_command_that_has_left_its_group_ends_all_the_same(cluster: FakeCluster, victim: str) -> None:
    """When the guard dies, the kernel kills only its group."""
    command = "setsid", "sh", "-c", STUBBORN.replace("sleep 60", "sleep 600")
    with started(cluster.endpoints, "lock", "/lock", "--ttl", "60", "--", *command) as process:
        running = [int(word) for word in line_of(process).split()]
        try:
            os.kill(process.pid if victim == "holder" else psutil.Process(running[0]).ppid(), signal.SIGKILL)
            wait_for(lambda: not any(is_running(each) for each in running))
        finally:
            with suppress(ProcessLookupError):
                os.killpg(running[0], signal.SIGKILL)


@pytest.mark.nightly
@pytest.mark.linux
@pytest.mark.parametrize(
    "words", [("lock", "/lock"), ("elect", "/lock", "me"), ("cron", "/job", "@every 1s")]
)
def test_a_command_ends_though_its_holder_and_its_guard_are_killed(cluster: FakeCluster, words) -> None:
    with started(cluster.endpoints, *words, "--ttl", "60", "--", "sh", "-c", STUBBORN) as process:
        running = [int(word) for word in line_of(process).split()]
        both = process.pid, os.getpgid(running[0])
        for number in (signal.SIGSTOP, signal.SIGKILL):  # so that neither sees the end of the other
            for each in both:
                os.kill(each, number)
        wait_for(lambda: not any(is_running(each) for each in running), seconds=WAIT_SECONDS / 2)


# The script ends at SIGTERM. Its server then waits for a file, as if it saved its work.
SCRIPT_WITH_A_SERVER = """
save() { echo saving; until [ -e "$0" ]; do sleep 0.05; done; echo saved; exit; }
(trap save TERM; echo up; while :; do sleep 0.05; done) &
wait
"""


@pytest.mark.nightly
@pytest.mark.parametrize("is_revoked", [False, True])
def test_after_sigterm_a_scripts_server_may_finish_while_the_lock_is_held(
    cluster, client, tmp_path, is_revoked
):
    words = "lock", "/lock", "--ttl", "60", "--", "sh", "-c", SCRIPT_WITH_A_SERVER, str(tmp_path / "saved")
    with (
        started(cluster.endpoints, *words) as process,
        client.watch("/lock/", prefix=True, puts=False) as watch,
    ):
        assert line_of(process).strip() == "up"
        process.terminate()
        assert line_of(process).strip() == "saving"
        assert watch.next(2 * guard_process.GRACE_SECONDS) is None
        if is_revoked:
            revoke(client, *queued(client))
        else:
            (tmp_path / "saved").touch()
        printed, _ = process.communicate(timeout=WAIT_SECONDS)
        assert ("saved" in printed) is not is_revoked and not queued(client)


LOST_EARLY = """
import sys, time
from kvstore.cli import run
from kvstore.cli.data import locks

def lost(invocation, held):
    with invocation.client() as client:
        client.delete(held.key)
    held.lost.wait()
    time.sleep(float(sys.argv[1]))
    return environment(invocation, held)

environment, locks._environment = locks._environment, lost
sys.exit(run(sys.argv[2:]))
"""


@pytest.mark.nightly
@pytest.mark.parametrize("seconds", ["0", "1"])
def test_a_command_does_not_begin_once_its_lock_is_lost(cluster: FakeCluster, seconds: str) -> None:
    """Neither while the guard ends, nor when it has ended."""
    words = ["--endpoints", cluster.endpoints[0], "lock", "/lock", "--", "echo", "begun"]
    done = subprocess.run(
        [sys.executable, "-c", LOST_EARLY, seconds, *words],
        cwd=ROOT, capture_output=True, text=True, timeout=WAIT_SECONDS,
    )  # fmt: skip
    assert (done.returncode, done.stdout) == (exit_codes.LOCK_LOST, ""), done.stderr


@pytest.mark.nightly
@pytest.mark.parametrize("is_there", [False, True])
def test_a_command_that_cannot_be_started_leaves_no_lock(
    cluster: FakeCluster, client: Client, tmp_path: Path, is_there: bool
) -> None:
    program = tmp_path / "program"
    if is_there:
        program.write_bytes(b"\0 nothing that runs")
        program.chmod(0o755)
    with started(cluster.endpoints, "lock", "/lock", "--", str(program)) as process:
        assert f"{program} cannot be run: " in ended(process, exit_codes.COMMAND_UNUSABLE)
    assert queued(client) == [] == client.leases().ids


def at_a_terminal(cluster: FakeCluster, *command: str, under: tuple[str, ...] = ()):
    return started_at_a_terminal(cluster.endpoints, "lock", "/lock", "--", *command, under=under)


@pytest.mark.nightly
@pytest.mark.parametrize(("keys", "shown", "code"), [(b"a word\n", b"read a word", 3), (b"\x03", b"^C", 130)])
def test_a_command_can_read_from_the_terminal(
    cluster: FakeCluster, client: Client, keys: bytes, shown: bytes, code: int
) -> None:
    with at_a_terminal(cluster, "sh", "-c", 'echo ready; read -r word; echo "read $word"; exit 3') as process:
        assert process.stdout is not None
        assert process.stdout.readline().strip() == b"ready"
        typed(process, keys)
        told, _ = process.communicate(timeout=WAIT_SECONDS)
        assert shown in told and process.returncode == code
    assert queued(client) == []


@pytest.mark.nightly
def test_a_script_has_its_terminal_again_after_a_shell_was_ended(
    cluster: FakeCluster, client: Client
) -> None:
    """An interactive shell gives the terminal to groups of its own."""
    script = ("sh", "-c", '"$@"; echo "code $?"; read -r word; echo "read $word"', "sh")
    with at_a_terminal(cluster, "sh", "-ic", "echo ready; sleep 60; sleep 60; :", under=script) as process:
        assert process.stdout is not None
        assert process.stdout.readline().strip() == b"ready"
        revoke(client, queued(client)[0])
        typed(process, b"a word\n")
        told, _ = process.communicate(timeout=WAIT_SECONDS)
        assert b"code 16" in told and b"read a word" in told


@pytest.mark.nightly
def test_a_command_under_two_locks_can_read_from_the_terminal(cluster: FakeCluster) -> None:
    inner = (sys.executable, "-m", "kvstore.cli", "lock", "/inner", "--")
    with at_a_terminal(cluster, *inner, "sh", "-c", 'read -r word; echo "read $word"; exit 3') as process:
        typed(process, b"a word\n")
        told, _ = process.communicate(timeout=WAIT_SECONDS)
        assert b"read a word" in told and process.returncode == 3


@pytest.mark.nightly
def test_a_stopped_group_does_not_save_the_rest_of_a_command(cluster: FakeCluster, client: Client) -> None:
    script = """
import os, signal, subprocess
print(subprocess.Popen(["sleep", "60"], process_group=0).pid, flush=True)
os.killpg(0, signal.SIGSTOP)
"""
    with started(cluster.endpoints, "lock", "/lock", "--", sys.executable, "-c", script) as process:
        outside = int(line_of(process))
        wait_for(lambda: psutil.Process(outside).parent().status() == psutil.STATUS_STOPPED)
        revoke(client, queued(client)[0])
        ended(process, exit_codes.LOCK_LOST)
        assert not is_running(outside)


@pytest.mark.nightly
def test_who_waits_at_a_terminal_is_told_for_whom(cluster: FakeCluster, client: Client) -> None:
    with client.lock("/lock") as lock, at_a_terminal(cluster, "true") as process:
        assert process.stdout is not None
        said = process.stdout.readline().decode().strip()
        assert said == f"assent: waiting: /lock is held by {lock.key.decode()} (token {lock.token})"
        typed(process, b"\x03")
        process.communicate(timeout=WAIT_SECONDS)
        assert process.returncode == exit_codes.INTERRUPTED


# ---------------------------------------------------------------- without


@pytest.mark.nightly
def test_without_a_command_it_holds_until_it_is_ended(cluster: FakeCluster, client: Client) -> None:
    for number in (signal.SIGINT, signal.SIGTERM):
        with started(cluster.endpoints, "lock", "/lock") as process:
            key, token = line_of(process).split("\t")
            [item] = client.prefix("/lock/").items
            assert (item.key.decode(), item.create_revision) == (key, int(token))
            process.send_signal(number)
            assert ended(process, 128 + number) == ""
        assert queued(client) == [] == client.leases().ids


@pytest.mark.nightly
def test_without_a_command_it_ends_when_the_lock_is_lost(cluster: FakeCluster, client: Client) -> None:
    with started(cluster.endpoints, "-w", "json", "lock", "/lock") as process:
        shown = json.loads(line_of(process))
        assert [shown["key"].encode()] == queued(client) and shown["token"] > 0
        revoke(client, queued(client)[0])
        assert ended(process, exit_codes.LOCK_LOST).startswith("assent: /lock was lost: ")


@pytest.mark.nightly
def test_who_waits_in_vain_hears_who_holds_it(cluster: FakeCluster, client: Client) -> None:
    with started(cluster.endpoints, "lock", "/lock") as holder:
        _, token = line_of(holder).split("\t")
        with started(cluster.endpoints, "lock", "/lock", "--wait", "0.1", "--", "true") as process:
            said = ended(process, exit_codes.HELD_BY_ANOTHER)
        assert said.startswith("assent: /lock is held by ")
        assert said.endswith(f", process {holder.pid} (token {token})\n")
        assert len(queued(client)) == 1


@pytest.mark.nightly
def test_who_is_ended_while_it_waits_leaves_its_place(cluster: FakeCluster, client: Client) -> None:
    """One that is ended while it still joins may leave its key to its lease, as the manual says."""
    seen = cluster.nodes["n1"].seen
    with client.lock("/lock") as lock:
        for number in (signal.SIGINT, signal.SIGTERM):
            seen.clear()
            with started(cluster.endpoints, "lock", "/lock", "--", "echo", "begun") as process:
                wait_for(lambda: any(request.kind == WAIT for request in seen.copy()))
                assert len(queued(client)) == 2
                process.send_signal(number)
                assert ended(process, 128 + number) == ""
            assert queued(client) == [lock.key]


# ---------------------------------------------------------------- elections


def test_an_election_as_others_see_it(cluster: FakeCluster, client: Client) -> None:
    with (
        started(cluster.endpoints, "elect", "--observe", "/chief") as simple,
        started(cluster.endpoints, "elect", "--observe", "/chief", "-w", "json") as exact,
    ):
        for value in ("a", "b c"):
            with started(cluster.endpoints, "elect", "/chief", value) as leading:
                key, token = line_of(leading).split("\t")
                assert line_of(simple) == f"{token}\t{value}"
                assert json.loads(line_of(exact)) == {"key": key, "token": int(token), "value": value}
                leading.send_signal(signal.SIGINT)
                ended(leading, exit_codes.INTERRUPTED)
        with started(cluster.endpoints, "elect", "/chief", "c", "--", "sh", "-c", "exit 5") as leading:
            ended(leading, 5)


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (("lock",), "Missing argument 'NAME'"),
        (("lock", "/lock", "ls"), "unexpected extra argument"),
        (("lock", "/lock", "--"), "no command after --"),
        (("lock", "--", "ls"), "Missing argument 'NAME'"),
        (("elect", "/chief"), "either a VALUE or --observe"),
        (("elect", "/chief", "--", "ls"), "either a VALUE or --observe"),
        (("elect", "/chief", "a", "--observe"), "--observe takes only a NAME"),
    ],
)
def test_what_runs_as_a_command_stands_behind_two_dashes(words: tuple[str, ...], said: str) -> None:
    result = CliRunner().invoke(cli, ["--endpoints", "ipc:///nowhere", *words])
    assert result.exit_code == exit_codes.USAGE and said in result.stderr, result.output
