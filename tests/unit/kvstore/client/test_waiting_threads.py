"""Threads that wait beside the one that drives the sockets, while another one closes the client."""

import threading
import time

from kvstore.client import Client
from kvstore.client.blocking.waiting_threads import Waiter
from kvstore.testing.ports import free_ports


def test_a_thread_may_look_beside_a_driver_that_has_closed_the_alarm():
    [port] = free_ports(1)
    client = Client(f"127.0.0.1:{port}")
    client.close()
    client._driving = driver = Waiter()  # it has woken, and not yet stepped down
    driver.ready()
    signal = threading.Lock()
    signal.acquire()
    assert client._sleep(Waiter(), signal, time.monotonic(), 0.001) > 0
    client._driver.alarm()  # as after a signal handler that closed the client
