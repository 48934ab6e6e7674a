"""A forked child reads the state. Whatever becomes of it, the replica goes on and leaves no process."""

import os
import signal
import threading
import warnings
from concurrent.futures import ThreadPoolExecutor
from itertools import repeat

import psutil
import pytest

from raft import ReplicaSettings, Replicated, Unstorable, command, query
from raft.guard import child
from raft.guard.child import ChildFailed, Forks
from tests.unit.raft.guard.world import NAMES, REFUSES, World

pytestmark = pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
HERE = os.getpid()


class Table(Replicated):
    def __init__(self):
        self.rows, self.calls = list(range(100_000)), 0

    @command
    def touch(self):
        self.calls += 1

    @query
    def spoil(self):
        self.rows[5] = None

    @query
    def state(self):
        return self.calls


class Forking(World):
    def start(self, name, program=None):
        self._settings = ReplicaSettings(forks=True)
        return super().start(name, program)

    def step(self):
        """Children take real time, which simulated time must not outrun."""
        super().step()
        if any(each.status() != psutil.STATUS_ZOMBIE for each in children()):
            threading.Event().wait(0.005)


def children():
    return [each for each in psutil.Process().children() if each.pid not in BEFORE]


@pytest.fixture(autouse=True)
def _no_child_is_left():
    global BEFORE
    BEFORE = {each.pid for each in psutil.Process().children()}
    yield
    assert not children()


def ending(how):
    yield b"some"
    how()


def refuse():
    raise Unstorable("self.x cannot be replicated")


@pytest.mark.parametrize(
    ("how", "error", "text"),
    [
        (refuse, Unstorable, "self.x"),
        (lambda: [None] * 10**15, ChildFailed, "MemoryError"),
        (lambda: os.kill(os.getpid(), signal.SIGKILL), ChildFailed, "ended early"),
    ],
)
def test_a_failure_in_the_child_is_never_taken_for_the_end(how, error, text):
    forks = Forks(lambda: 0.0)
    with pytest.raises(error, match=text):
        b"".join(filter(None, forks.run(ending(how))))
    forks.collect(waits=True)


def test_a_child_that_hangs_or_is_dropped_is_ended():
    times = [0.0]
    forks = Forks(lambda: times[0])
    with pytest.raises(ChildFailed, match="silent"):
        for _ in forks.run(ending(threading.Event().wait)):
            times[0] += child.SILENCE_SECONDS / 1000
    forks.run(repeat(b"more"))
    forks.collect(waits=True)


@pytest.mark.nightly
def test_commands_go_on_while_a_child_writes_the_state_of_before(tmp_path):
    with Forking(tmp_path, Table, size=1) as world:
        world.at("n1").touch()
        fifo = tmp_path / "gate"
        os.mkfifo(fifo)
        snapshot = world.machines["n1"].snapshot

        def gated():
            slices = snapshot()
            yield next(slices)
            fifo.read_bytes()
            yield from slices

        world.machines["n1"].snapshot = gated
        errand = world.replicas["n1"].take_snapshot()
        world.run(0.1)
        world.at("n1").touch()
        assert not errand.is_over
        fifo.write_bytes(b"")
        world.finish(errand)
        world.restart("n1", end="crash")
        assert world.states() == [2]


@pytest.mark.nightly
def test_after_a_failed_child_the_snapshot_is_written_without_one(tmp_path, caplog):
    with Forking(tmp_path, Table, size=1) as world:
        world.at("n1").touch()
        snapshot = world.machines["n1"].snapshot

        def fatal():
            for data in snapshot():
                if os.getpid() != HERE:
                    os._exit(0)
                yield data

        world.machines["n1"].snapshot = fatal
        assert world.snapshot("n1") and "event=child_failed" in caplog.text
        world.restart("n1", end="crash")
        assert world.states() == [1]


@pytest.mark.nightly
def test_children_find_the_replica_that_differs(tmp_path):
    with Forking(tmp_path, Table) as world:
        world.states()
        world.at("n3").spoil()

        def is_fenced():
            world.at("n1").touch()
            return world.replicas["n3"].fenced

        assert world.run_until(is_fenced, seconds=120)
        assert [world.state(name) == REFUSES for name in NAMES] == [False, False, True]


def test_strict_warnings_do_not_raise_after_the_fork():
    warnings.simplefilter("error")
    forks = Forks(lambda: 0.0)
    with ThreadPoolExecutor() as pool:
        pool.submit(int).result()  # Python warns only beside a thread
        assert b"".join(forks.run(iter([b"state"]))) == b"state"
    forks.collect(waits=True)
    with pytest.raises(DeprecationWarning):  # the program's own forks still warn
        warnings.warn("This process (pid=1) is multi-threaded", DeprecationWarning, stacklevel=1)
