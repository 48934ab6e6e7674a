"""Which connections of a port have a place."""

import socket
import time

import zmq

from actors.connection_admission import ConnectionCounter, ConnectionLimit
from actors.drop_counters import Counters
from actors.transport import TransportLimits
from tests.harness.waiting import wait_for

HANDSHAKE_SECONDS = 2.0


def test_a_place_that_becomes_free_is_given_though_refused_connections_wait() -> None:
    connections = ConnectionCounter(2, HANDSHAKE_SECONDS)
    for number in (1, 2, 3):
        connections.add(number, 0.0)
        assert connections.let_in(0.0) == (number < 3)
    connections.discard(3)
    for number in range(10, 20):  # a crowd, for longer than any of it may stay
        connections.add(number, 10.0)
        assert not connections.let_in(10.0)
    connections.discard(1)
    connections.add(20, 10.5)
    assert connections.let_in(10.5)
    connections.add(21, 10.6)
    assert not connections.let_in(10.6)
    assert len(connections) == 13


def test_no_more_are_let_in_than_there_are_places_however_long_a_crowd_stays() -> None:
    connections = ConnectionCounter(3, HANDSHAKE_SECONDS)
    inside: set[int] = set()
    refused: dict[int, float] = {}
    for number in range(2000):
        now = number * 0.01
        for gone in [each for each, since in refused.items() if now - since > HANDSHAKE_SECONDS]:
            del refused[gone]
            connections.discard(gone)
        if number % 400 == 399:
            connections.discard(inside.pop())
        connections.add(number, now)
        if connections.let_in(now):
            inside.add(number)
        else:
            refused[number] = now
        assert len(inside) <= 3
    assert len(inside) == 3 and max(inside) > 1500


def test_those_who_come_and_go_are_all_let_in() -> None:
    """As many at a time as there are places; how many there were of late is of no matter."""
    connections = ConnectionCounter(2, HANDSHAKE_SECONDS)
    for number in range(100):
        connections.add(number % 7, number * 0.001)
        assert connections.let_in(number * 0.001)
        connections.discard(number % 7)


def test_free_places_go_to_connections_that_are_still_open() -> None:
    """A busy node cuts a connection only after it has asked. Such questions come first here, in each turn."""
    connections = ConnectionCounter(6, HANDSHAKE_SECONDS, most_open=8)
    inside: set[int] = set()
    refused: dict[int, int] = {}  # by descriptor: in which turn
    for turn in range(600):
        now = turn * 0.1
        ended = [each for each, since in refused.items() if (turn - since) * 0.1 >= HANDSHAKE_SECONDS]
        if turn % 70 == 69:
            assert len(inside) == 6
            ended += inside
        for number in ended:
            connections.discard(number)
            inside.discard(number)
            refused.pop(number, None)
        crowd = range(20 * turn, 20 * turn + 20)
        kept = [number for number in crowd if connections.add(number, now)]
        for _ in range(len(crowd) - len(kept) if turn else 0):
            connections.let_in(now)
        for number in kept:
            if connections.let_in(now):
                inside.add(number)
            else:
                refused[number] = turn
        assert len(inside) <= 6 and len(connections) <= 8


def test_a_full_port_ends_a_handshake_early_and_keeps_the_client_that_it_has_let_in() -> None:
    limits = TransportLimits(client_connections=1, client_handshake_seconds=600, full_handshake_seconds=300)
    with zmq.Context() as context, context.socket(zmq.ROUTER) as node, context.socket(zmq.DEALER) as client:
        node.linger = client.linger = 0
        limit, counters = ConnectionLimit(context, lambda _: None, limits), Counters(time.monotonic)

        def serve_until(condition) -> None:
            wait_for(lambda: (limit.serve(counters), condition())[1])

        try:
            limit.apply_to(node, "client")
            port = node.bind_to_random_port("tcp://127.0.0.1")
            client.connect(f"tcp://127.0.0.1:{port}")
            client.send(b"hello")
            serve_until(lambda: node.poll(0))
            node.send_multipart(node.recv_multipart())
            assert client.recv() == b"hello" and limit.look_at is None
            inside = set(limit._ports["client"].connections)
            with socket.create_connection(("127.0.0.1", port), timeout=60) as silent:
                serve_until(lambda: limit.look_at is not None)
                limit.cut_overdue(time.monotonic() + 301)
                while silent.recv(100):  # the greeting, and then the end
                    pass
            serve_until(lambda: limit.connections("client") == 1)
            assert set(limit._ports["client"].connections) == inside and limit.look_at is None
        finally:
            node.disable_monitor()
            limit.close()
