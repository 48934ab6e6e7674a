"""When a cluster on this machine is ready, and the line that says so, for `assent up` and the Procfile.

The Procfile runs this module with the directory of the nodes, their endpoints, and their web UIs' addresses.
"""

import fcntl
import os
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from math import inf
from pathlib import Path
lazy from http.client import HTTPConnection, HTTPException

from kvstore.errors import AssentError
from kvstore.http.optional_packages import remedy_if_missing
from raft.disk.data_directory import read_founding
from raft.storage import StorageError
lazy from kvstore.client import Client, NodeStatus, logger

SERVE_SECONDS = 30.0
LOOK_SECONDS = 0.1
_PAGE_SECONDS = 10.0


def await_voters(client: Client, running: Callable[[], list[str]], size: int, until: float) -> list[str]:
    """Waits until a node may be killed. Returns the nodes that still do not count at `until`."""
    while (late := _late(client, running(), size)) and time.monotonic() < until:
        time.sleep(LOOK_SECONDS)
    return late


def _late(client: Client, running: list[str], size: int) -> list[str]:
    """Returns the running nodes that have yet to count, except those that need an operator for it."""
    statuses = [each for each in client.status_all(timeout_seconds=0.5).values() if each is not None]
    left_out = {
        each.node
        for each in statuses
        if each.fenced
        or each.refused_by
        or (each.member not in ("voter", "waiting") and not _gets_its_vote_back(each, statuses))
        or (each.waits_for and each.alarms)
    }
    is_one_missing = bool(left_out) or len(running) < size  # its id may never be known
    counted = {each.node for each in statuses if each.is_counted and (not each.unrecorded or is_one_missing)}
    return [name for name in running if name not in counted | left_out]


def _gets_its_vote_back(node: NodeStatus, statuses: list[NodeStatus]) -> bool:
    """A rebuilt node is a learner until it has caught up, and for a moment longer."""
    return any(
        node.node in each.rebuilding
        or (node.node in each.rebuilt_at and [*each.members.values()].count("voter") < each.voters_wanted)
        for each in statuses
    )


def ready_line(pages: Sequence[str], cluster_id: str) -> str:
    """Names the first of these addresses that has the cluster's web UI. Each starts in its own process."""
    until = time.monotonic() + _PAGE_SECONDS
    silent = ""
    for address in pages:
        while (metrics := _metrics_at(address)) is None and time.monotonic() < until:
            time.sleep(LOOK_SECONDS)
        if f'cluster_id="{cluster_id}"' in (metrics or ""):  # another program or cluster may have the port
            return f"The cluster is ready. Its web UI is at http://{address}/"
        if metrics is None:
            silent = silent or address
    if silent:
        return f"The cluster is ready. Its web UI is still starting, or has failed: http://{silent}/"
    return "The cluster is ready."


def _metrics_at(address: str) -> str | None:
    """Returns None while nothing serves there, or a web UI has no answer from its node."""
    with suppress(OSError, HTTPException), closing(HTTPConnection(address, timeout=_PAGE_SECONDS)) as server:
        server.request("GET", "/metrics")
        text = server.getresponse().read(1 << 20).decode(errors="replace")
        return None if "\nassent_up 0" in text else text
    return None


def takes_connections(address: str) -> bool:
    host, _, port = address.rpartition(":")
    try:
        with socket.create_connection((host, int(port)), LOOK_SECONDS) as connection:
            # The system may choose this very port for the client's end. Then it has reached itself.
            return bool(connection.getsockname() != connection.getpeername())
    except OSError:
        return False


def _own_id(client: Client, folders: list[Path]) -> str:
    """Returns the id of these folders' cluster once it serves. Another cluster may have the ports."""
    with suppress(AssentError, StorageError):
        client.get("/", timeout_seconds=0.5)
        own = {founding.cluster_id for founding in map(read_founding, folders) if founding}
        if (cluster_id := client.status(timeout_seconds=0.5).cluster_id) in own:
            return cluster_id
    return ""


def _hold(directory: str) -> None:
    """A second start must not announce the cluster of the first."""
    with suppress(OSError):  # the nodes tell what is wrong with the directory
        os.makedirs(directory, exist_ok=True)
        try:
            fcntl.flock(os.open(directory, os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit(f"The nodes in {directory} run already. Use those, or stop them first.")


def _end_with_parent() -> None:
    """A terminal that is closed ends honcho, but none of the processes that it has started."""
    parent = os.getppid()
    while os.getppid() == parent:
        time.sleep(1.0)
    os._exit(0)


def _announce(directory: str, endpoints: str, pages: str) -> None:

    logger.losses_need_handler = True
    names = [f"n{number}" for number, _ in enumerate(endpoints.split(","), 1)]
    warn_at = time.monotonic() + SERVE_SECONDS
    with Client(endpoints, keys="") as client:
        while not (cluster_id := _own_id(client, [Path(directory, name) for name in names])):
            if time.monotonic() >= warn_at:
                warn_at = inf
                print("The cluster does not serve yet. `assent status` may say why.", flush=True)
            time.sleep(LOOK_SECONDS)
        late = await_voters(client, lambda: names, len(names), time.monotonic() + SERVE_SECONDS)
    for name in late:
        print(f"{name} does not count as a voter yet. `assent status` may say why.")
    print(ready_line([] if remedy_if_missing() else pages.split(","), cluster_id), flush=True)


if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    threading.Thread(target=_end_with_parent, daemon=True).start()
    _hold(sys.argv[1])
    _announce(*sys.argv[1:])
    signal.pause()  # honcho stops all processes when one ends
