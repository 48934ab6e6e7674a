"""examples/plain_zeromq.py keeps the rules for a client, against scripted nodes and real ones."""

import atexit
import importlib.util
import json
import shutil
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from types import SimpleNamespace

import pytest
import zmq

from kvstore.client import Client
from kvstore.system.key_files import write_client_keys
from kvstore.testing.ports import free_ports
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ProcessCluster
from tests.harness.waiting import WAIT_SECONDS, wait_for
from tests.promises.docs.zeromq_programs import EXAMPLE

OK = {"ok": True, "revision": 2}
PLACE = {"key": "/l/7", "token": 2}


def error(name):
    return {"ok": False, "error": name, "message": "", "retry": name == "no_leader"}


@pytest.fixture
def plain(monkeypatch):
    """A fresh copy of the module, which notes in `exits` when it would end the process."""
    monkeypatch.delenv("ASSENT_KEYS", raising=False)
    spec = importlib.util.spec_from_file_location("plain_zeromq", EXAMPLE)
    spec.loader.exec_module(module := importlib.util.module_from_spec(spec))
    atexit.unregister(module.close_session)
    module.NODES, module.exits = [], []
    module.exit_at_once = module.exits.append
    yield module
    for sockets in module.this_process().idle_sockets.values():
        for socket in sockets:
            socket.close()


class Script:
    """The test plays the only node. The example's clock moves only when the test moves it."""

    def __init__(self, plain, socket, pool):
        self.socket, self.start, self.time = socket, pool.submit, 1.0
        plain.NODES, plain.now, plain.PAUSE_SECONDS = [socket.last_endpoint.decode()], lambda: self.time, 0
        self.plain = plain

    def take(self, op, **fields):
        """Checks the next request, and returns its connection."""
        connection, frame = self.socket.recv_multipart()
        assert json.loads(frame).items() >= {"op": op, **fields}.items()
        return connection

    def send(self, connection, answer):
        self.socket.send_multipart([connection, json.dumps(answer).encode()])

    def answer(self, op, answer, **fields):
        self.send(connection := self.take(op, **fields), answer)
        return connection

    def begin_put(self):
        call = self.start(self.plain.request, "put", key="/a", value="")
        self.answer("open_session", OK | {"session": "first"})
        return call

    def grant(self):
        call = self.start(self.plain.Lease)
        self.answer_grant()
        return call.result(WAIT_SECONDS)

    def begin_lock(self, **options):
        def hold():
            with self.plain.lock("/l", **options) as held:
                return held

        call = self.start(hold)
        self.answer_grant()
        return call

    def answer_grant(self):
        self.answer("status", OK | {"cluster": "c"})
        self.answer("open_session", OK | {"session": "first"})
        self.answer("grant_lease", OK | {"lease": 7, "ttl": 10}, cluster="c")


@pytest.fixture
def node(plain):
    with zmq.Context() as context, context.socket(zmq.ROUTER) as socket, ThreadPoolExecutor() as pool:
        socket.linger, socket.rcvtimeo = 0, int(WAIT_SECONDS * 1000)
        socket.bind("tcp://127.0.0.1:*")
        yield Script(plain, socket, pool)
        plain.now = None  # ends the calls that a failed test has left


@pytest.mark.parametrize(
    ("first", "second", "reported"),
    [
        ("outcome_unknown", "session_expired", "outcome_unknown"),
        ("outcome_unknown", "condition_failed", "condition_failed"),
        ("no_leader", "sequence_forgotten", "sequence_forgotten"),
    ],
)
def test_a_write_keeps_its_sequence_and_socket_and_reports_doubt(node, first, second, reported):
    call = node.begin_put()
    connections = {node.answer("put", error(name), session="first", sequence=1) for name in (first, second)}
    assert (call.exception(WAIT_SECONDS).error, len(connections)) == (reported, 1)


def test_a_write_without_doubt_moves_to_a_new_session(node):
    call = node.begin_put()
    node.answer("put", error("session_expired"))
    node.answer("open_session", OK | {"session": "second"})
    node.answer("put", OK, session="second", sequence=1)
    assert call.result(WAIT_SECONDS) == OK


def test_a_write_stays_open_and_bounds_the_window_until_its_deadline(plain, node):
    plain.SEQUENCE_WINDOW = 2
    silent = node.begin_put()
    node.take("put", sequence=1)
    call = node.start(plain.write, "delete", key="/b")
    node.answer("delete", OK, sequence=2, oldest_open=1)
    call.result(WAIT_SECONDS)
    with pytest.raises(plain.Failed, match="an earlier write"):
        plain.write("delete", node.time, key="/b")
    node.time += 31
    assert silent.exception(WAIT_SECONDS).error == "outcome_unknown"
    assert plain.this_process().session.open_sequences == []


def test_a_late_answer_counts_and_reaches_no_other_request(plain, node):
    call = plain.Call({"op": "get"}, 100)
    running = node.start(call.run)
    first = node.take("get")
    wait_for(lambda: call.next_attempt_at == 2)
    node.time += 5
    second = node.take("get")
    node.send(first, OK)
    assert running.result(WAIT_SECONDS) == OK
    assert plain.Call({}, 100).patience_seconds == 15
    node.send(second, error("late"))
    running = node.start(plain.request, "list")
    assert node.answer("list", OK) == first
    assert running.result(WAIT_SECONDS) == OK


@pytest.mark.parametrize(("refusal", "connections"), [("no_leader", 2), ("overloaded", 1)])
def test_a_refused_request_connects_anew_unless_the_node_is_overloaded(plain, node, refusal, connections):
    call = node.start(plain.request, "get")
    first = node.take("get")
    node.send(first, error(refusal) | {"retry": True})
    assert node.take("get") == first
    node.time += 0.5
    node.send(first, error(refusal) | {"retry": True})
    assert node.take("get") == first
    node.time += 0.6  # the call is now older than its patience, but this attempt is not
    node.send(first, error(refusal) | {"retry": True})
    assert len({first, node.answer("get", OK)}) == connections
    assert call.result(WAIT_SECONDS) == OK


def test_a_call_dials_beside_a_connection_that_does_not_open_and_keeps_two(plain, node):
    call, made = plain.Call({"op": "get"}, 100), set()
    frozen = f"tcp://127.0.0.1:{free_ports(1)[0]}"
    for _ in range(40):
        call.begin(frozen)
        made.update(call.attempts)
        node.time += 0.5
    assert [each for each in made if not each.socket.closed and each not in call.attempts] == []
    assert (len(call.attempts), call.attempts[0].began) == (2, 1)
    assert 8 < len(made) < 14
    for each in list(call.attempts):
        call.drop(each)


def test_an_idle_connection_serves_while_a_new_one_does_not_open(plain, node):
    """A balancer that drains, or whose nodes all fail its checks, keeps only the connections that it has."""
    first = node.start(plain.request, "get")
    node.answer("get", OK)
    first.result(WAIT_SECONDS)
    [(address, [idle])] = plain.this_process().idle_sockets.items()
    connect, closed = plain.connect, f"tcp://127.0.0.1:{free_ports(1)[0]}"
    plain.connect = lambda *_: connect(closed)
    call = plain.Call({"op": "get"}, 100)
    for node.time in 3, 3.3:
        call.begin(address)
    assert [each.socket is idle for each in call.attempts] == [False, True] and not idle.closed
    for each in list(call.attempts):
        call.drop(each)


def test_only_few_calls_have_spare_connections_because_zeromq_limits_sockets(plain, node):
    calls = [plain.Call({"op": "get"}, 100) for _ in range(plain.MOST_SPARES + 3)]
    frozen = f"tcp://127.0.0.1:{free_ports(1)[0]}"
    for _ in range(2):
        for call in calls:
            call.begin(frozen)
        node.time += 2
    assert sum(len(call.attempts) for call in calls) == len(calls) + plain.MOST_SPARES
    for call in calls:
        call.until = 0
        call.run()
    assert not plain.this_process().calls_with_spares


def test_on_macos_the_clock_counts_sleep(plain):
    plain.sys = SimpleNamespace(platform="darwin")
    plain.time = SimpleNamespace(CLOCK_MONOTONIC_RAW=4, clock_gettime={4: 7.0}.get)
    assert plain.now() == 7.0


def test_a_waiter_renews_between_waits_and_asks_again_after_a_late_turn(plain, node):
    def ask_slowly(*arguments, ask=plain.ask_for_turn, **fields):
        answer = ask(*arguments, **fields)
        node.time += delays.pop(0)
        return answer

    plain.ask_for_turn, delays = ask_slowly, [0, 0, 2.6, 5.1, 0]
    call = node.begin_lock()
    node.answer("lock", error("lock_pending") | PLACE, name="/l", lease=7, cluster="c")
    node.answer("lock", error("lock_pending") | PLACE, token=2)
    for answer in error("lock_pending"), OK:
        node.answer("lock", answer | PLACE, token=2, wait=2)
        node.answer("keep_alive", OK)
    node.answer("lock", OK | PLACE, token=2)
    node.answer("revoke_lease", OK, lease=7)
    assert call.result(WAIT_SECONDS) == ("/l/7", 2)


def test_a_waiter_that_joins_at_a_lagging_node_renews_nothing_and_leaves_the_line(plain, node):
    call = node.begin_lock()
    node.answer("lock", error("lock_pending") | PLACE)
    node.take("lock", token=2)
    node.time += plain.TIMEOUT_SECONDS + 1
    node.answer("revoke_lease", OK, lease=7)
    assert call.exception(WAIT_SECONDS).error == "timeout"


def test_a_waiter_that_may_have_been_frozen_confirms_its_turn(node):
    call = node.begin_lock()
    node.answer("lock", error("lock_pending") | PLACE)
    node.answer("lock", error("lock_pending") | PLACE, token=2)
    connection = node.take("lock", wait=2)
    node.time += 1.5
    node.send(connection, OK | PLACE)
    node.answer("lock", error("lock_lost"), token=2)
    node.answer("revoke_lease", OK, lease=7)
    assert call.exception(WAIT_SECONDS).error == "lease_not_found"


@pytest.mark.parametrize(
    ("answer", "reported"),
    [
        (error("lock_pending") | PLACE, "timeout"),
        (error("lock_lost"), "lease_not_found"),
        (error("bad_request") | {"message": "op must be one of put, get"}, "node_too_old"),
        (error("bad_request"), "bad_request"),
    ],
)
def test_a_contender_that_fails_says_why_and_leaves_the_line(node, answer, reported):
    call = node.begin_lock(until=0)
    node.answer("lock", error("lock_pending") | PLACE)
    node.answer("lock", answer, token=2)
    node.answer("revoke_lease", OK, lease=7)
    assert call.exception(WAIT_SECONDS).error == reported


def test_a_holder_without_answers_exits_before_its_lease_ends(plain, node):
    lease = node.grant()
    node.time += 3
    keeper = node.start(lease.keep, "/l/7")
    node.take("keep_alive", lease=7, cluster="c")
    node.time += 6.1
    keeper.result(WAIT_SECONDS)
    assert "timeout" in plain.exits[0]


def test_a_holder_exits_without_its_key(plain, node):
    lease = node.grant()
    node.time += 3
    keeper = node.start(lease.keep, "/l/7")
    node.answer("keep_alive", OK)
    node.answer("get", OK | {"lease": 0}, key="/l/7", cluster="c")
    keeper.result(WAIT_SECONDS)
    assert "key is gone" in plain.exits[0]


def test_a_service_exits_only_when_a_node_says_that_its_lease_is_gone(plain, node):
    lease, errors = node.grant(), ["lease_not_found", "timeout"]

    def request(*_, **__):
        raise plain.Failed(errors.pop(), "")

    plain.request, node.time = request, 100
    lease.keep()
    assert "lease_not_found" in plain.exits[0]


def test_only_an_address_in_brackets_uses_ipv6(plain):
    [port] = free_ports(1)
    with plain.connect(f"tcp://[::1]:{port}") as six, plain.connect(f"tcp://localhost:{port}") as four:
        assert (six.ipv6, four.ipv6) == (1, 0)


def run(code, nodes=()):
    head = f"import sys; from plain_zeromq import *; NODES[:] = {nodes!r}\n"
    command = [sys.executable, "-Bc", head + code]
    return subprocess.run(command, cwd=EXAMPLE.parent, capture_output=True, text=True, timeout=WAIT_SECONDS)


@pytest.mark.parametrize("before", ["os.close(2)", "os.dup2(os.pipe()[1], 2)"])
def test_a_closed_or_blocked_log_prevents_no_exit(before):
    done = run(f"{before}; print('lost', flush=True); exit_at_once('x' * 2**21)")
    assert (done.returncode, done.stdout) == (1, "lost\n")


FORK = """
with lock("/l", 600) as (key, _):
    if not os.fork():
        write("put", key="/a", value="child")
        sys.exit()
    status, session = os.wait()[1], this_process().session
    write("put", key="/a", value="parent")
    print(status, request("get", key="/a")["version"], request("get", key=key)["version"], session.has_ended)
"""


def test_a_forked_child_leaves_its_parents_session_and_lock_alone(tmp_path):
    with ProcessCluster(tmp_path, 1) as cluster:
        done = run(FORK, cluster.endpoints)
    assert done.stdout == "0 2 1 False\n", done.stderr


def test_threads_write_once_and_a_follower_sees_it_through_a_freeze_and_a_kill(tmp_path, plain):
    revisions, stop = [], threading.Event()

    def write():
        while not stop.wait(0.01):
            revisions.append(plain.write("put", key="/a", value="")["revision"])

    with ProcessCluster(tmp_path) as cluster, ThreadPoolExecutor() as pool, ExitStack() as stack:
        stack.callback(stop.set)
        plain.NODES[:] = cluster.endpoints
        assert next(changes := plain.follow("/"))["items"] == []
        writers = [pool.submit(write) for _ in range(4)]
        for harm, heal in (cluster.pause, cluster.resume), (cluster.kill, cluster.start):
            harm(leader := cluster.wait_for_leader())
            enough = len(revisions) + 20
            wait_for(lambda enough=enough: len(revisions) > enough)
            heal(leader)
        stop.set()
        for writer in writers:
            writer.result()
        assert plain.request("get", key="/a")["version"] == len(revisions)
        assert [next(changes)["mod_revision"] for _ in revisions] == sorted(revisions)


def test_the_lock_waits_for_the_python_clients_and_ignores_a_final_slash_and_data(tmp_path, plain):
    def hold():
        with plain.lock("/job/", 600, plain.now() + WAIT_SECONDS):
            return plain.request("get", key="/job/data")["value"]

    with (
        ProcessCluster(tmp_path, 1) as cluster,
        Client(cluster.endpoints) as client,
        ThreadPoolExecutor() as pool,
    ):
        plain.NODES[:] = cluster.endpoints
        client.put("/job/data", "early")
        plain.write("put", key={"base64": "L2pvYi//"}, value="", lease=plain.Lease(600).id)
        with client.lock("/job", ttl_seconds=600):
            with pytest.raises(plain.Failed, match="still held"), plain.lock("/job/", 600, plain.now() + 0.2):
                pass
            waiter = pool.submit(hold)
            wait_for(lambda: len(client.prefix("/job/").items) == 4)
            client.put("/job/data", "late")
        assert waiter.result() == "late"
        assert len(client.prefix("/job/").items) == 2


def test_after_a_wipe_a_writer_goes_on_a_follower_lists_anew_and_a_lease_is_lost(tmp_path, plain):
    with ProcessCluster(tmp_path, 1) as cluster:
        plain.NODES[:] = cluster.endpoints
        lease = plain.Lease()
        next(changes := plain.follow("/"))
        cluster.kill("n1")
        shutil.rmtree(cluster.data_directory("n1"))
        cluster.start("n1")
        cluster.wait_for_leader()
        plain.this_process().round_trip_seconds = WAIT_SECONDS  # a second attempt would leave a doubt
        plain.write("put", key="/new", value="")
        assert [item["key"] for item in next(changes)["items"]] == ["/new"]
        lease.sent -= lease.ttl
        with pytest.raises(plain.Failed, match="wrong_cluster"):
            lease.renew_if_due()


def test_a_key_file_that_is_one_step_of_a_rotation_behind_still_connects(tmp_path, plain, monkeypatch):
    monkeypatch.setenv("ASSENT_KEYS", str(path := tmp_path / "user.key"))
    with KeyedCluster(tmp_path, 1) as cluster:
        plain.NODES[:] = cluster.endpoints
        for _ in range(3):
            write_client_keys(path, cluster.client_keys(), overwrite=True)
            cluster.rotate()
            plain.write("put", key="/a", value="")
            for socket in plain.this_process().idle_sockets.pop(plain.NODES[0]):
                socket.close()
        assert plain.request("get", key="/a")["version"] == 3


def test_ask_repeats_nothing(node):
    call = node.start(node.plain.ask, node.plain.NODES[0], {"op": "status"}, WAIT_SECONDS)
    node.answer("status", error("no_leader"))
    assert call.result(WAIT_SECONDS) == error("no_leader")
    assert node.plain.ask(f"tcp://127.0.0.1:{free_ports(1)[0]}", {"op": "status"}, 0) == {"error": "not_sent"}
