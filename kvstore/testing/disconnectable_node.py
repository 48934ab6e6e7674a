"""A node that a test can cut off from the network.

`main()` runs it, in a process with the arguments SETTING=VALUE ….

Its standard input is a socket to the process that runs the tests. Each byte from there is an order, which the
node carries out and sends back. When that process ends, however it does, the node ends as well.
"""

import os
import signal
import socket
import sys
import threading
from contextlib import suppress

from actors import TransportLimits, ZeroMqTransport
from actors.connection_permissions import Guard
from kvstore.node.config.settings import load_settings
from kvstore.node.node import run_node
from kvstore.testing.node_control_commands import CUT
from raft.applier.applier_actor import WATCH_PORT


class CuttableTransport(ZeroMqTransport):
    """While it is cut, all frames to and from other processes are lost. Connections stay, and are silent."""

    is_cut = False  # written by the thread that takes orders

    def send_peer(self, node: str, header: bytes, frame: bytes, is_express: bool) -> bool:
        return not self.is_cut and super().send_peer(node, header, frame, is_express)

    def send_frame(self, port: str, connection: bytes, payload: bytes) -> bool:
        return not self.is_cut and super().send_frame(port, connection, payload)

    def publish(self, port: str, parts: list[bytes]) -> bool:
        return not self.is_cut and super().publish(port, parts)

    def receive_port(self, port: str) -> list[tuple[bytes, bytes]]:
        frames = super().receive_port(port)
        # ZeroMQ announces a subscription once for each connection. So one that was lost would never come.
        return [] if self.is_cut and port != WATCH_PORT else frames


def _make_transport(limits: TransportLimits, guard: Guard | None) -> ZeroMqTransport:
    transport = CuttableTransport(limits, guard)
    threading.Thread(target=_take_orders, args=(transport,), daemon=True).start()
    return transport


def _take_orders(transport: CuttableTransport) -> None:
    with suppress(ConnectionError), socket.socket(fileno=os.dup(0)) as orders:
        while order := orders.recv(1):
            transport.is_cut = order == CUT
            orders.sendall(order)
    # Sent to the main thread, because only then do its system calls notice the signal at once.
    signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGTERM)


def main() -> None:
    run_node(load_settings(dict(word.split("=", 1) for word in sys.argv[1:]), {}), _make_transport)
