"""Whom `run`, `lock` and `elect` signal, with and without --signal-command-only."""

import signal
import sys

import pytest

from tests.harness.waiting import wait_for
from tests.unit.kvstore.cli.started_commands import WAIT_SECONDS, is_running, line_of, started
from tests.unit.kvstore.client.fake_server import FakeCluster

# After each signal, it says whether its child has got that, too. It ends after SIGTERM, and leaves the child.
WORKER = """
import os, signal
numbers = {signal.SIGUSR1, signal.SIGTERM}
signal.pthread_sigmask(signal.SIG_BLOCK, numbers)
questions, asking = os.pipe()
answers, answering = os.pipe()
if not (child := os.fork()):
    os.close(asking)
    while number := os.read(questions, 1):
        os.write(answering, b"both" if number[0] in signal.sigpending() else b"only")
    signal.pthread_sigmask(signal.SIG_UNBLOCK, numbers)
    signal.pause()
print(child, flush=True)
for _ in numbers:
    os.write(asking, bytes([signal.sigwait(numbers)]))
    print(os.read(answers, 4).decode(), flush=True)
"""


@pytest.mark.parametrize(
    ("words", "reached"),
    [
        ("run /app --signal-command-only", "only"),
        ("lock /lock --signal-command-only", "only"),
        ("elect /leader me --signal-command-only", "only"),
        ("run /app", "both"),
        ("lock /lock", "both"),
    ],
)
def test_signals_spare_the_children_only_with_the_option_and_none_is_left(words, reached):
    command = *words.split(), "--", sys.executable, "-c", WORKER
    with FakeCluster(1) as cluster, started(cluster.endpoints, *command) as process:
        child = int(line_of(process))
        for number in signal.SIGUSR1, signal.SIGTERM:
            process.send_signal(number)
            assert line_of(process) == reached
        process.wait(WAIT_SECONDS)
        wait_for(lambda: not is_running(child))
