"""Tells the nodes what the callers of a proxy do, for `assent clients` and for the alarm about limits.

A node sees only the proxy's connection, and the user of each request. The addresses, the watches and the
proxy's own limits are known here alone. An idle proxy sends nothing.
"""

from collections import defaultdict, deque
from collections.abc import Callable, Mapping
from time import monotonic
from typing import Final

from kvstore.client import AsyncClient, ClientLoad
from kvstore.etcd.standby import Standby
from kvstore.protocol.clients import busiest_first
from kvstore.protocol.limits import Bound, is_nearly_full

NAME: Final = "assent etcd"  # of the proxy itself
REPORT_SECONDS: Final = 1.0
PERIODS: Final = 5  # rates are averages over this many reports
_USER: Final = "user "  # begins the name of a holder that is no address

Tallies = defaultdict[tuple[str, str], list[int]]
"""By user and address: reads, writes, and the bytes of both."""

# The fields of a tally.
READ_COUNT: Final = 0
WRITE_COUNT: Final = 1
BYTE_COUNT: Final = 2


class Callers:
    """Owned by the proxy. Each call to the cluster adds to `tallies`."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self.tallies: Tallies = defaultdict(lambda: [0, 0, 0])
        self._periods: deque[tuple[float, Tallies]] = deque(maxlen=PERIODS)  # with their starts
        self._began_at = monotonic()
        links = client.lowlevel.links
        links.program = links.program and links.program._replace(name=NAME)

    async def report(
        self,
        watches: Mapping[str, int],
        limits: Callable[[], list[tuple[str, int, int, str, int]]],
        standby: Standby,
    ) -> None:
        """Runs until it is cancelled. `watches` are counted by holder; `limits` is the proxy's method."""
        while True:
            await standby.sleep(REPORT_SECONDS)
            loads = self.end_period(watches, monotonic())
            full = [Bound(each[0], "", *each[1:]) for each in limits() if is_nearly_full(each[1], each[2])]
            if (loads or full) and not self._client.lowlevel.is_closed:
                self._client.lowlevel.report(loads, full)

    def end_period(self, watches: Mapping[str, int], now: float) -> list[ClientLoad]:
        """Returns a row for each caller, the busiest first. A user's watches stand in one of its rows."""
        self._periods.append((self._began_at, self.tallies.copy()))
        self.tallies.clear()
        self._began_at = now
        seconds = max(REPORT_SECONDS, now - self._periods[0][0])
        sums: Tallies = defaultdict(lambda: [0, 0, 0])
        for _, tallies in self._periods:
            for who, tally in tallies.items():
                sums[who] = [one + other for one, other in zip(sums[who], tally, strict=True)]
        left, loads = dict(watches), []
        for (user, address), (reads, writes, size_bytes) in sums.items():
            load = ClientLoad(
                user, address=address, connections=1, reads=reads / seconds, writes=writes / seconds
            )
            held = left.pop(_USER + user if user else address, 0)
            loads.append(load._replace(received_bytes=size_bytes / seconds, watches=held))
        for holder, held in left.items():
            user, address = (holder.removeprefix(_USER), "") if holder.startswith(_USER) else ("", holder)
            loads.append(ClientLoad(user, address=address, connections=1, watches=held))
        return sorted(loads, key=busiest_first)
