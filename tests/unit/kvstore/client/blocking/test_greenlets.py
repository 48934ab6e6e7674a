"""Under gevent, no socket closes while a greenlet sleeps on it, because libev would abort the process."""

import os
import subprocess
import sys

import pytest

from tests.harness.waiting import wait_for
from tests.unit.actors.by_hand import message
from tests.unit.kvstore.client.busy_client import Heard, await_welcome, connect
from tests.unit.kvstore.client.fake_server import FakeCluster
from tests.unit.project.tree import ROOT

# The second greenlet runs after the first has named its descriptors, and before libev gives them to the
# kernel.
PROGRAM = """
from gevent import monkey; monkey.patch_all()
import gevent, sys
from kvstore.client import Client
client = Client()
watch = client.watch("/key")
sockets = [found.socket for found in client._engine.wire._connections.values() if found.is_subscriber]
def recover():
    with client._lock:
        client._engine.recover()
    assert not any(socket.closed for socket in sockets)
    watch.cancel()
end = {"cancel": watch.cancel, "recover": recover, "close": client.close}[sys.argv[1]]
gevent.joinall([gevent.spawn(watch.next), gevent.spawn(end)], raise_error=sys.argv[1] != "close")
assert sockets and all(socket.closed for socket in sockets), "the greenlet that wakes must close them"
"""


@pytest.mark.parametrize("end", ["cancel", "recover", "close"])
def test_a_greenlet_closes_a_connection_for_which_another_is_about_to_wait(end):
    with FakeCluster(1) as cluster:
        variables = {**os.environ, "ASSENT_ENDPOINTS": ",".join(cluster.endpoints)}
        command = [sys.executable, "-c", PROGRAM, end]
        ended = subprocess.run(command, cwd=ROOT, env=variables, capture_output=True, text=True, timeout=60)
    assert ended.returncode == 0, ended.stderr


@pytest.mark.parametrize("is_deferred", [False, True])
@pytest.mark.parametrize("number", [1, 2], ids=["calls", "watch"])
def test_a_connection_that_its_first_report_closes_reports_nothing_more(number, is_deferred):
    class Closing(Heard):
        def on_frame(self, connection, _):
            self.messages[connection] += 1
            self.connections.close(connection)

        on_message = on_frame

    heard = Closing()
    heard.connections.defers_closing = lambda: is_deferred
    end = connect(heard.connections, number)
    socket = heard.connections._connections[number].socket
    try:
        await_welcome([end])
        end.send(3 * message(b"x"))  # libzmq passes them on together
        wait_for(lambda: heard.connections.touch_all() or heard.connections.drain() or heard.messages)
        assert heard.messages[number] == 1 and socket.closed != is_deferred
    finally:
        heard.connections.close_all()
        heard.connections.finish_closing()
        end.close()
    assert socket.closed


ENDING = """
from gevent import monkey; monkey.patch_all()
import gevent, signal, sys, zmq
from kvstore.client import Client
client = Client()
follower = gevent.spawn(client.watch("/key").next)
gevent.idle()
if sys.argv[1] == "term":
    client.close()
    zmq.Context.instance().term()  # blocks all greenlets until the sockets are closed
else:
    closed = []
    gevent.get_hub().loop.run_callback(lambda: closed.append(client.close()))  # as a signal handler does
    follower.join()
    assert closed
"""


@pytest.mark.parametrize("way", ["term", "in the loop"])
def test_close_lets_the_sleeping_greenlet_close_the_sockets_if_it_can_wait(way):
    with FakeCluster(1) as cluster:
        variables = {**os.environ, "ASSENT_ENDPOINTS": ",".join(cluster.endpoints)}
        command = [sys.executable, "-c", ENDING, way]
        ended = subprocess.run(command, cwd=ROOT, env=variables, capture_output=True, text=True, timeout=60)
    assert ended.returncode == 0, ended.stderr
