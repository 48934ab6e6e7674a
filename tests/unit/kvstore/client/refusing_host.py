"""A client on a host of its own, for test_client_connection: each attempt to connect is answered by ICMP.

It names each code of "destination unreachable" that the client outlived, and tries the one for the protocol
last. A machine may not allow it a network of its own. It says why then.
"""

import os
import socket
import struct
import time
from contextlib import suppress

from tests.harness.systems import forbid_core_files
from tests.lab import namespaces
from tests.lab.switch import checksum
from tests.unit.actors.world import DEADLINE_SECONDS
from tests.unit.kvstore.client.busy_client import Heard

HERE, FAR = "10.77.0.1", "10.77.0.2"
UNREACHABLE = 3
PROTOCOL = 2
# The fifth tells of a packet that is too long, and ends no connection.
CODES = [code for code in range(16) if code not in (4, PROTOCOL)] + [PROTOCOL]


class Refused(Heard):
    def __init__(self) -> None:
        super().__init__()
        self.refused: set[int] = set()

    def on_refused(self, connection: int) -> None:
        self.refused.add(connection)
        self.connections.close(connection)


def answer(packet: bytes, code: int) -> bytes:
    """What a firewall says to a packet of IPv4: its header and 8 bytes more come back."""
    message = bytes(4) + packet[: (packet[0] & 15) * 4 + 8]
    head = struct.pack("!BB", UNREACHABLE, code)
    message = head + struct.pack("!H", checksum(head + bytes(2) + message)) + message
    addresses = packet[16:20] + packet[12:16]
    header = struct.pack("!BBHHHBB", 0x45, 0, 20 + len(message), 0, 0, 64, socket.IPPROTO_ICMP)
    return header + struct.pack("!H", checksum(header + bytes(2) + addresses)) + addresses + message


def main() -> None:
    forbid_core_files()
    try:
        if os.geteuid():
            namespaces.become_root()
        namespaces.unshare(namespaces.NEW_NETWORK)
        interface = namespaces.open_interface(HERE, "fd77::1", 1500)
    except OSError as error:
        print(f"no network of its own here: {error}")
        return
    refused = Refused()
    for code in CODES:
        ends_at = time.monotonic() + DEADLINE_SECONDS
        refused.connections.open(code, f"tcp://{FAR}:7001")
        while code not in refused.refused:
            assert time.monotonic() < ends_at, f"code {code} was not noticed"
            with suppress(BlockingIOError):
                packet = os.read(interface, 2000)
                if packet[0] >> 4 == 4 and packet[9] == socket.IPPROTO_TCP:
                    os.write(interface, answer(packet, code))
            refused.look()
            time.sleep(0.001)
        print(code, flush=True)


if __name__ == "__main__":
    main()
