"""Contenders for a lock in etcd's Go client, and the story of those that live through a restore."""

import select
import signal
import subprocess
import time
from contextlib import ExitStack, closing
from pathlib import Path

from bench.deployed.programs import go_load
from tests.harness.waiting import wait_for
from tests.lab.campaigns.kubernetes.api_server import ProxiedCluster
from tests.lab.campaigns.move import stores
from tests.lab.campaigns.move.stores import Address, etcdctl, side_of, url_of

TTL_SECONDS = 3600
LEASES = (0x3000, 0x2000, 0x1000)  # so the order of the keys is the reverse of their order of creation
QUIET_SECONDS = 5.0  # for which a waiter has to stay without the lock


class Contender:
    """Owns its process, which has joined the queue of the lock when the constructor returns."""

    def __init__(self, stack: ExitStack, url: str, lock: str, lease: int) -> None:
        side = side_of(url)
        side.grant({lease: TTL_SECONDS})
        self.key = f"{lock}/{lease:x}"
        command = [go_load(Path(__file__).with_name("contender.go")), url, lock, str(lease)]
        pipe, nowhere = subprocess.PIPE, subprocess.DEVNULL
        self.process = stack.enter_context(subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=nowhere))
        stack.callback(self.process.kill)
        wait_for(lambda: side.values([self.key.encode()]), self.key)

    def said(self, timeout_seconds: float) -> str:
        is_ready = select.select([self.process.stdout], [], [], timeout_seconds)[0]
        return self.process.stdout.readline().decode().strip() if is_ready else "waits"


def live_through_a_restore(directory: Path, *, from_etcd: bool) -> str:
    """One waiter watches the key before its own. Another has just seen that key go, and has not yet asked
    who else is before it: it asks the new cluster, with the revision that it remembers."""
    with ExitStack() as stack:
        address = stack.enter_context(closing(Address()))
        url, file = f"http://{address.address}", directory / "snapshot"
        with stores.new_etcd(directory / "old") if from_etcd else ProxiedCluster(directory / "old", 1) as old:
            address.lead_to(url_of(old))
            holder, leaving, asking, watching = (
                Contender(stack, url, "/lock", 9 - each) for each in range(4)
            )
            assert holder.said(stores.WAIT_SECONDS) == "holds"
            assert asking.said(1.0) == "waits"
            asking.process.send_signal(signal.SIGSTOP)
            leaving.process.kill()
            etcdctl(url, "del", leaving.key)
            time.sleep(0.5)  # for the event to reach the socket of the stopped process
            address.lead_to(None)
            etcdctl(url_of(old), "snapshot", "save", file)
        new = ProxiedCluster(directory / "new", 1)
        stores.restore(new, file)
        stack.enter_context(new)
        address.lead_to(url_of(new))
        asking.process.send_signal(signal.SIGCONT)
        said = [watching.said(QUIET_SECONDS), asking.said(QUIET_SECONDS)]
        assert side_of(url).values([holder.key.encode()]), "the holder has lost its key"
        assert "holds" not in said, f"a waiter has taken the lock that is held: {said}"
        return f"one {said[0]}; one {said[1]}"
