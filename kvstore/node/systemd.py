"""Reports the node's state to systemd: it reads its data, it serves, its loop runs, it stops (sd_notify(3)).

Each message is one datagram to the socket that NOTIFY_SOCKET names. Without this variable, nothing is sent.
Knows the environment, that socket, and the loop of actors, which feeds the watchdog.
"""

import logging
import os
import socket
from collections.abc import MutableMapping
from typing import Final

from actors import Actor, System

log = logging.getLogger("assent.node")

FEEDS_A_PERIOD: Final = 3  # so that two may be lost
SEND_TIMEOUT_SECONDS: Final = 1.0  # until a message is given up, if systemd is busy
# The slowest disk that a start is given enough time for.
MIN_BYTES_A_SECOND: Final = 1 << 20
MIN_START_SECONDS: Final = 60


class ServiceManager:
    """Owned by run_node. A signal handler may use it, too."""

    def __init__(self, environment: MutableMapping[str, str]) -> None:
        """Takes its variables out of the environment: no process beside the node may speak for it."""
        address = environment.pop("NOTIFY_SOCKET", "")
        # The name of an abstract socket begins with a zero byte, which is written as @.
        self._address = f"\0{address[1:]}" if address.startswith("@") else address
        period = environment.pop("WATCHDOG_USEC", "")
        is_ours = environment.pop("WATCHDOG_PID", "") in ("", str(os.getpid()))
        self._watchdog_seconds = int(period) / 1e6 if is_ours and period.isdecimal() else 0.0

    def tell(self, *lines: str, timeout_seconds: float = SEND_TIMEOUT_SECONDS) -> None:
        if not self._address:
            return
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
                sender.settimeout(timeout_seconds)
                sender.sendto("\n".join(lines).encode(), self._address)
        except OSError as error:
            log.warning("event=systemd_not_told message=%s reason=%r", lines[0], str(error))

    def tell_recovery(self, data_bytes: int) -> None:
        """The node begins to read its data. Asks for the time that this takes on a slow disk."""
        microseconds = (MIN_START_SECONDS + data_bytes // MIN_BYTES_A_SECOND) * 1_000_000
        self.tell(f"EXTEND_TIMEOUT_USEC={microseconds}", f"STATUS=reads {data_bytes >> 20} MiB of data")

    def tell_ready(self, system: System, status: str) -> None:
        """The ports are open. From now on the loop of `system`, which is not running yet, feeds the watchdog.

        There need not be a leader. Otherwise the start of a first node would wait for that of a second one.
        """
        if self._address and self._watchdog_seconds:
            system.add(Watchdog(self, self._watchdog_seconds / FEEDS_A_PERIOD))
        self.tell("READY=1", f"STATUS={status}")


class Watchdog(Actor):
    """Feeds the watchdog of systemd, which ends a node whose loop hangs, and starts it again."""

    name = "watchdog"

    def __init__(self, manager: ServiceManager, interval_seconds: float) -> None:
        super().__init__()
        self._manager = manager
        self._interval_seconds = interval_seconds

    def on_start(self) -> None:
        self.on_deadline()

    def on_deadline(self) -> None:
        self._manager.tell("WATCHDOG=1", timeout_seconds=0.0)
        self.set_deadline(self.now() + self._interval_seconds)
