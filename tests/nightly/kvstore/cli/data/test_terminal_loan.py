"""`assent run` lends its terminal to a command that uses it, and to no other."""

import sys

import pytest

from tests.unit.kvstore.cli.started_commands import WAIT_SECONDS, started_at_a_terminal, typed
from tests.unit.kvstore.client.fake_server import FakeCluster

PROMPT = ("sh", "-c", 'read -r word; echo "read $word"; exit 3')
SCRIPT = ("sh", "-c", '"$@"; echo "code $?"; read -r word; echo "then $word"', "sh")


def shown(*words, keys=b"", under=()):
    with FakeCluster(1) as cluster, started_at_a_terminal(cluster.endpoints, *words, under=under) as process:
        typed(process, keys)
        return process.communicate(timeout=WAIT_SECONDS)[0].decode().splitlines()


@pytest.mark.parametrize(
    "before",
    [(), ("lock", "/lock", "--", sys.executable, "-m", "kvstore.cli")],
    ids=["alone", "below a lock"],
)
def test_a_prompt_gets_the_terminal_and_the_script_around_it_gets_it_back(before):
    lines = shown(*before, "run", "/app", "--", *PROMPT, keys=b"one\ntwo\n", under=SCRIPT)
    assert lines[-3:] == ["read one", "code 3", "then two"]


def test_a_command_that_only_prints_leaves_the_terminal_to_its_job():
    """So Ctrl-C reaches `assent run`, and a pager keeps its keys."""
    program = "import os, time; print(); time.sleep(0.5); print(os.tcgetpgrp(0) == os.getpgid(os.getppid()))"
    assert shown("run", "/app", "--", sys.executable, "-c", program)[-1] == "True"


def test_timeout_around_a_lock_still_ends_a_prompt_that_cannot_get_the_terminal():
    """`timeout` puts the lock in the background, which would stop all that could end it."""
    waits = ("sh", "-c", 'timeout 600 "$@" & read -r _; kill $!; wait $!; echo ended', "sh")
    words = "lock", "/lock", "--", sys.executable, "-m", "kvstore.cli", "run", "/app", "--"
    prompt = "sh", "-c", "read -r word </dev/tty"
    with (
        FakeCluster(1) as cluster,
        started_at_a_terminal(cluster.endpoints, *words, *prompt, under=waits) as job,
    ):
        assert b"waits for the terminal" in job.stdout.readline()
        typed(job, b"\n")
        assert job.communicate(timeout=WAIT_SECONDS)[0].split()[-1] == b"ended"


def test_run_does_not_stop_itself_below_a_wrapper_that_hides_that_from_the_lock():
    words = "lock", "/lock", "--", "timeout", "--foreground", "600", sys.executable, "-m", "kvstore.cli"
    with (
        FakeCluster(1) as cluster,
        started_at_a_terminal(cluster.endpoints, *words, "run", "/app", "--", *PROMPT) as job,
    ):
        assert b"waits for the terminal" in job.stdout.readline()
