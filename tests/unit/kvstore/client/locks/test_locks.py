"""Locks and elections of the client that blocks: what is held, what is lost, and what is left behind."""

import subprocess
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest

from kvstore import errors, protocol
from kvstore.client import Client, HeldByAnother, KeyValue, NotHeld, Operation
from kvstore.client.locks.line import Turn
from kvstore.client.steps import Steps
from tests.harness.client_clock import ClientClock
from tests.harness.waiting import wait_for
from tests.unit.kvstore.client.fake_server import FakeCluster, Plan
from tests.unit.project.tree import ROOT

WAIT_SECONDS = 10.0


def in_line(client: Client, name: str = "/lock/") -> list[bytes]:
    """The keys of a line, the first one first."""
    return [item.key for item in client.prefix(name, sort_by="create").items]


def guards() -> set[threading.Thread]:
    """enumerate() also has threads that are only being started, and cannot be joined yet."""
    return {each for each in threading.enumerate() if each.name == "assent-client-lock" and each.is_alive()}


def in_background(work: Callable[[], object]) -> threading.Thread:
    thread = threading.Thread(target=work, daemon=True)
    thread.start()
    return thread


# ---------------------------------------------------------------- locks


def test_a_lock_from_with_to_its_end(client: Client, other: Client) -> None:
    with client.lock("/lock", ttl_seconds=60) as lock:
        [item] = client.prefix("/lock/").items
        assert (item.key, item.create_revision) == (lock.key, lock.token)
        assert lock.key == b"/lock/%x" % item.lease
        assert 50.0 < lock.remaining() <= 60.0 and not lock.lost.is_set()
        assert client.txn().when(lock.is_held()).then(Operation.put("/report", "new")).commit()
        with pytest.raises(HeldByAnother):
            other.lock(b"/lock/", wait_seconds=0).acquire()
        assert in_line(client) == [lock.key]
    assert in_line(client) == [] == client.leases().ids
    assert lock.remaining() == 0.0 and not lock.lost.is_set()
    assert not client.txn().when(lock.is_held()).then(Operation.put("/report", "late")).commit()


def test_who_waits_has_it_next_with_a_higher_token(client: Client, other: Client) -> None:
    first = client.lock("/lock").acquire()
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(other.lock("/lock", wait_seconds=WAIT_SECONDS).acquire)
        wait_for(lambda: len(in_line(client)) == 2)
        assert not waiting.done()
        first.release()
        second = waiting.result(WAIT_SECONDS)
    assert second.token > first.token
    second.release()


def test_a_lock_is_released_once_for_each_time_that_it_is_acquired(client: Client) -> None:
    lock = client.lock("/lock")
    with pytest.raises(NotHeld, match=r"^/lock is not held"):
        lock.release()
    tokens = []
    for _ in range(3):
        tokens.append(lock.acquire().token)
        with pytest.raises(RuntimeError, match="held already: release it first"):
            lock.acquire()
        lock.release()
        with pytest.raises(NotHeld):
            lock.release()
    assert tokens == sorted(set(tokens))
    for _ in range(2):
        with lock:
            lock.release()


def test_nested_blocks_release_the_lock_at_the_end_of_the_outermost(client: Client) -> None:
    lock = client.lock("/lock", reentrant=True)
    for _ in range(2):
        with lock:
            with lock, lock:
                assert in_line(client) == [lock.key]
            assert in_line(client) == [lock.key] and lock.remaining() > 0.0
        assert in_line(client) == []
    with pytest.raises(NotHeld), lock:
        client.delete(lock.key)
        assert lock.lost.wait(WAIT_SECONDS)
        with lock:
            raise AssertionError("a lost lock was entered")


def test_each_call_of_a_function_holds_the_lock(client: Client) -> None:
    @client.lock("/lock")
    def report(page: int) -> tuple[int, int]:
        return page, len(in_line(client))

    assert report(3) == report(3) == (3, 1)
    assert in_line(client) == []
    with pytest.raises(TypeError, match="coroutine"):

        @client.lock("/lock")
        async def awaited() -> None: ...


def test_a_lock_that_was_lost_can_be_acquired_again(client: Client) -> None:
    """The end of a former holding does not end the next one, however late it is noticed."""
    lock = client.lock("/lock", ttl_seconds=60)
    lock.acquire()
    lost = lock.lost
    for _ in range(5):
        client.delete(lock.key)
        assert lock.lost.wait(WAIT_SECONDS)
        lock.acquire()
        assert not lock.lost.is_set() and lost.is_set() and lock.remaining() > 0.0
        former = lock._shared_hold
        lock.release()
        lock.acquire()
        former.lose("late")
        assert lock.remaining() > 0.0 and not lock.lost.is_set()
    wait_for(lambda: len(guards()) == 1)
    assert in_line(client) == [lock.key] and not lock.lost.is_set()
    lock.release()


def test_threads_that_share_a_lock_exclude_each_other(client: Client) -> None:
    lock, inside, most = client.lock("/lock"), 0, 0

    def work(how: int) -> None:
        nonlocal inside, most
        for _ in range(5):
            if how % 2:
                lock.acquire()
            else:
                lock.__enter__()
            inside += 1
            most = max(most, inside)
            assert in_line(client)[0] == lock.key
            inside -= 1
            if how % 2:
                lock.release()
            else:
                lock.__exit__(None)

    with ThreadPoolExecutor(4) as pool:
        for done in [pool.submit(work, number) for number in range(4)]:
            done.result(30.0)
        assert most == 1
        with lock:
            impatient = client.lock("/lock", wait_seconds=0.05)
            impatient._holders.turn.acquire()
            with pytest.raises(HeldByAnother):
                impatient.acquire()


def test_only_its_hold_takes_over_what_an_ended_thread_acquired(client: Client) -> None:
    lock = client.lock("/lock", wait_seconds=0)
    with ThreadPoolExecutor(1) as pool:
        held = pool.submit(lock.acquire).result()
    with pytest.raises(HeldByAnother), lock:
        pass
    with held:
        assert in_line(client) == [lock.key]
    assert in_line(client) == []


def test_who_waited_in_vain_leaves_nothing_and_may_try_again(client: Client, other: Client) -> None:
    with client.lock("/lock") as lock:
        attempt = other.lock("/lock", wait_seconds=0.1)
        with pytest.raises(HeldByAnother) as raised:
            attempt.acquire()
        assert raised.value.name == b"/lock"
        assert in_line(client) == [lock.key] and len(client.leases().ids) == 1
    with attempt:
        assert in_line(client) == [attempt.key]


INTERRUPTED = """
import signal, sys, threading
from kvstore.client import Client
from tests.harness.systems import signal_this_process
signal.signal(signal.SIGINT, signal.default_int_handler)
threading.Thread(target=lambda: (sys.stdin.read(), signal_this_process(signal.SIGINT))).start()
with Client(sys.argv[1]) as client, client.lock("/lock"):
    pass
"""


def test_who_is_interrupted_leaves_nothing(cluster: FakeCluster, client: Client) -> None:
    with client.lock("/lock") as lock:
        command = [sys.executable, "-c", INTERRUPTED, ",".join(cluster.endpoints)]
        waiting = subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stderr=subprocess.PIPE)
        try:
            wait_for(lambda: cluster.nodes["n1"].parked)
            _, told = waiting.communicate(timeout=30.0)  # the end of its input brings the signal
        finally:
            waiting.kill()
            waiting.wait()
        assert b"KeyboardInterrupt" in told
        assert in_line(client) == [lock.key] and len(client.leases().ids) == 1


def test_who_waits_leaves_its_place_when_its_client_is_closed(cluster: FakeCluster, client: Client) -> None:
    closing = Client(cluster.endpoints)
    with client.lock("/lock") as lock, ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(closing.lock("/lock", ttl_seconds=600).acquire)
        wait_for(lambda: cluster.nodes["n1"].parked)
        closing._keeper().close()  # the first step of close(), whose revocation then ends the wait
        client.revoke_lease(client.get(in_line(client)[1]).lease)
        assert isinstance(waiting.exception(WAIT_SECONDS), errors.ClientClosed)
        closing.close()
        closing = Client(cluster.endpoints)
        waiting = pool.submit(closing.lock("/lock", ttl_seconds=600).acquire)
        wait_for(lambda: len(in_line(client)) == 2 and not closing._keeper().unsettled)
        closing.close()
        assert in_line(client) == [lock.key] and len(client.leases().ids) == 1
        assert isinstance(waiting.exception(WAIT_SECONDS), errors.ClientClosed | NotHeld)


@pytest.mark.parametrize("name", ["assent-client-lock", "assent-client-leases"])
def test_without_the_threads_that_watch_it_nothing_is_held(
    client: Client, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    def start(thread: threading.Thread) -> None:
        if thread.name == name:
            raise RuntimeError("can't start new thread")
        begin(thread)

    begin = threading.Thread.start
    lock = client.lock("/lock")
    with monkeypatch.context() as patched:
        patched.setattr(threading.Thread, "start", start)
        with pytest.raises(NotHeld if name == "assent-client-lock" else RuntimeError), lock:
            assert lock.lost.wait(WAIT_SECONDS)
    wait_for(lambda: in_line(client) == [])
    with lock:
        assert in_line(client) == [lock.key]
        wait_for(lambda: name in [thread.name for thread in threading.enumerate()])


def test_a_lock_whose_lease_is_lost_in_the_last_moment_is_not_held(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nobody would tell its holder any more."""

    def wait_and_lose(place: Turn, seconds_left: Callable[[], float]) -> Steps[None]:
        yield from wait_for_turn(place, seconds_left)
        client._lease_keeper.close()

    wait_for_turn = Turn.wait_for_turn
    monkeypatch.setattr(Turn, "wait_for_turn", wait_and_lose)
    lock = client.lock("/lock")
    with pytest.raises(NotHeld):
        lock.acquire()
    assert in_line(client) == []


def test_a_lock_is_given_back_though_the_session_has_expired(cluster: FakeCluster, client: Client) -> None:
    """Whoever holds one for long may have been idle for longest."""
    with Client(cluster.endpoints) as idle:
        lock = idle.lock("/lock", ttl_seconds=600).acquire()
        cluster.expire_session(cluster.nodes["n1"].writes()[-1][0])
        lock.release()
    assert in_line(client) == [] == client.leases().ids


def test_a_lock_that_no_node_watches_is_held_and_looked_at(cluster: FakeCluster, client: Client) -> None:
    with Client(cluster.endpoints) as other:
        lock = client.lock("/lock", ttl_seconds=600).acquire()
        cluster.watch_no_more()
        wait_for(lambda: client.counters["watch_refusals"] > len(cluster.nodes))
        assert not lock.lost.is_set() and lock.remaining() > 0.0
        other.delete(lock.key)
        assert lock.lost.wait(WAIT_SECONDS)


def test_an_error_of_the_body_is_not_hidden_and_the_lock_is_free(client: Client) -> None:
    with pytest.raises(ZeroDivisionError), client.lock("/lock"):
        raise ZeroDivisionError
    with pytest.raises(ZeroDivisionError), client.lock("/lock") as lock:
        client.delete(lock.key)
        assert lock.lost.wait(WAIT_SECONDS)
        raise ZeroDivisionError
    assert in_line(client) == []


@pytest.mark.parametrize("how", ["revoked", "deleted"])
def test_a_holder_hears_that_an_operator_took_it_away(client: Client, other: Client, how: str) -> None:
    """At once, and not with the next renewal."""
    heard: list[float] = []
    with (
        pytest.raises(NotHeld),
        client.lock("/lock", ttl_seconds=600, on_lost=lambda: heard.append(1)) as lock,
    ):
        if how == "revoked":
            other.revoke_lease(int(lock.key.rpartition(b"/")[2], 16))
        else:
            other.delete(lock.key)
        assert lock.lost.wait(WAIT_SECONDS)
        assert lock.remaining() == 0.0
    wait_for(lambda: heard == [1])
    assert client.leases().ids == []


def test_a_holder_whom_nobody_answers_has_lost_it(cluster: FakeCluster, client: Client) -> None:
    lock = client.lock("/lock", ttl_seconds=2).acquire()
    for name in cluster.nodes:
        cluster.mute(name)
    assert lock.lost.wait(WAIT_SECONDS)
    assert lock.remaining() == 0.0
    for name in cluster.nodes:
        cluster.unmute(name)


def test_a_token_keeps_out_who_has_lost_the_lock_and_does_not_know(client: Client, other: Client) -> None:
    """Without it the late write is done: a lock alone protects nothing."""
    late = client.lock("/lock").acquire()
    guarded, unguarded = Operation.put("/guarded", "late"), Operation.put("/unguarded", "late")
    other.revoke_lease(int(late.key.rpartition(b"/")[2], 16))  # as when its time has passed
    with other.lock("/lock") as lock:
        assert lock.token > late.token
        done = other.txn().when(lock.is_held())
        assert done.then(Operation.put("/guarded", "new"), Operation.put("/unguarded", "new")).commit()
        assert not client.txn().when(late.is_held()).then(guarded).commit()
        assert client.txn().then(unguarded).commit()
    items = {item.key: item.value for item in client.prefix("/").items}
    assert items == {b"/guarded": b"new", b"/unguarded": b"late"}


@pytest.mark.parametrize("plan", [Plan.COMMIT_ONLY, Plan.DIE_AFTER])
def test_a_put_whose_answer_is_lost_is_one_key(cluster: FakeCluster, client: Client, plan: Plan) -> None:
    client.put("/session", "is open")
    cluster.do(lambda: cluster.nodes["n1"].plan.extend([plan]))
    lock = client.lock("/lock", ttl_seconds=60)
    thread = in_background(lock.acquire)
    wait_for(lambda: not cluster.nodes["n1"].plan)
    cluster.lead("n2")
    thread.join(WAIT_SECONDS)
    assert in_line(client) == [lock.key]
    lock.release()


def test_a_cluster_without_a_leader_costs_nobody_its_place_before_its_lease_is_over(
    cluster: FakeCluster, client: Client, client_clock: ClientClock
) -> None:
    """The first has gone, and nobody leads for longer than the client of the next one waits for answers."""

    def end_and_lead_no_more() -> None:
        cluster.commit(cluster.nodes["n1"], [protocol.delete_body(0, 0, 0, first.key, b"")])
        cluster.leader = None
        cluster.nodes["n1"].die()  # or it would still tell the turn

    with Client(cluster.endpoints, timeout_seconds=0.2) as hasty, ThreadPoolExecutor(1) as pool:
        first = client.lock("/lock", ttl_seconds=60).acquire()
        waiting = pool.submit(hasty.lock("/lock", ttl_seconds=60).acquire)
        wait_for(lambda: len(in_line(client)) == 2)
        cluster.do(end_and_lead_no_more)
        until = client_clock.now() + 0.5
        wait_for(lambda: client_clock.now() >= until or waiting.done())
        assert not waiting.done()
        cluster.lead("n2")
        second = waiting.result(WAIT_SECONDS)
        assert second.token > first.token
        second.release()


def test_a_client_that_is_closed_holds_nothing(cluster: FakeCluster) -> None:
    client = Client(cluster.endpoints)
    lock = client.lock("/lock").acquire()
    client.close()
    assert lock.lost.is_set() and lock.remaining() == 0.0
    with pytest.raises(errors.ClientClosed):
        client.lock("/lock").acquire()


def test_the_thread_of_a_lock_ends_with_it(client: Client) -> None:
    before = set(threading.enumerate())
    with client.lock("/lock"):
        wait_for(lambda: guards() - before)
        [guard] = guards() - before
    guard.join(WAIT_SECONDS)
    assert not guard.is_alive()


def test_what_cannot_be_a_lock_is_refused_before_anybody_is_asked(client: Client) -> None:
    with pytest.raises(errors.EmptyKey):
        client.lock("/")
    with pytest.raises(errors.EmptyKey):
        client.election(b"")
    with pytest.raises(ValueError):
        client.lock("/lock", ttl_seconds=-1).acquire()


# ---------------------------------------------------------------- elections


def test_an_election_from_campaign_to_resignation(client: Client, other: Client) -> None:
    election = client.election("/chief/")
    assert election.leader() is None
    with election.campaign("a") as leadership:
        leader = other.election(b"/chief").leader()
        assert leader is not None
        assert (leader.value, leader.create_revision) == (b"a", leadership.token)
        leadership.proclaim(b"b")
        leader = election.leader()
        assert leader is not None
        assert (leader.value, leader.create_revision) == (b"b", leadership.token)
        with pytest.raises(HeldByAnother):
            other.election("/chief").campaign("c", wait_seconds=0.05)
        leadership.resign()
        assert election.leader() is None


def test_who_leads_no_more_can_neither_proclaim_nor_resign(client: Client, other: Client) -> None:
    late = client.election("/chief").campaign("late")
    other.delete(late.key)
    with other.election("/chief").campaign("new") as leadership:
        before = other.prefix("/")
        for _ in range(2):
            with pytest.raises(NotHeld, match=late.key.decode()):
                late.proclaim("again")
            with pytest.raises(NotHeld, match=late.key.decode()):
                late.resign()
        assert other.prefix("/") == before
        leadership.proclaim("newer")
    assert late.remaining() == 0.0


def test_who_observes_always_comes_to_the_latest(cluster: FakeCluster, client: Client, other: Client) -> None:
    """Across compactions, times without a leader of any kind, and other nodes."""
    seen: list[KeyValue] = []

    def observe() -> None:
        for leader in other.election("/chief").observe():
            seen.append(leader)
            if leader.value == b"end":
                return

    def comes_to(value: bytes) -> None:
        wait_for(lambda: bool(seen) and seen[-1].value == value)

    thread = in_background(observe)
    election = client.election("/chief")
    with election.campaign("a") as leadership:
        comes_to(b"a")
        for number in range(20):
            leadership.proclaim(str(number))
            client.compact(client.put("/other", "x").revision)
        comes_to(b"19")
    with election.campaign("b"):
        comes_to(b"b")
        cluster.kill("n1")
        cluster.lead("n2")
    with election.campaign("end"):
        comes_to(b"end")
    thread.join(WAIT_SECONDS)
    assert not thread.is_alive()
    revisions = [leader.mod_revision for leader in seen]
    assert revisions == sorted(set(revisions))


def test_an_observer_goes_on_though_what_it_missed_is_compacted(client: Client, other: Client) -> None:
    leaders = other.election("/chief").observe()
    with client.election("/chief").campaign("a") as leadership:
        assert next(leaders).value == b"a"
        for value in ("b", "c", "d"):
            leadership.proclaim(value)
        client.compact(client.put("/other", "x").revision)
        assert next(leaders).value == b"d"
