"""Slows down the guessing of passwords. Pure: the time is passed in.

Attempts count against the address that makes them, never against a name alone. So a stranger elsewhere cannot
lock a user out, and a name that exists is treated like any other.
"""

import ipaddress
from typing import Final, NamedTuple

MAX_REMEMBERED: Final = 20_000


class Pace(NamedTuple):
    at_once: int
    seconds: float  # between further attempts


FOR_ONE_NAME: Final = Pace(5, 10.0)
FOR_ALL_NAMES: Final = Pace(20, 2.0)


class Attempts:
    """Each attempt is a debt of some seconds, which time pays off."""

    def __init__(self) -> None:
        self._paid_at: dict[tuple[str, ...], float] = {}  # least recently used first

    def take(self, address: str, name: str, now: float) -> float:
        """Counts an attempt before it is checked, and returns 0. Or returns how long it has to wait."""
        debts = [(key, pace, max(self._paid_at.get(key, now), now)) for key, pace in _accounts(address, name)]
        wait_seconds = max(paid_at - now - (pace.at_once - 1) * pace.seconds for _, pace, paid_at in debts)
        if wait_seconds > 0:
            return wait_seconds
        for key, pace, paid_at in debts:
            self._paid_at.pop(key, None)
            self._paid_at[key] = paid_at + pace.seconds
        while len(self._paid_at) > MAX_REMEMBERED:
            del self._paid_at[next(iter(self._paid_at))]
        return 0.0

    def give_back(self, address: str, name: str) -> None:
        """The password was right or unchecked. Earlier attempts still count: they may be another's."""
        for key, pace in _accounts(address, name):
            if key in self._paid_at:
                self._paid_at[key] -= pace.seconds


def _accounts(address: str, name: str) -> list[tuple[tuple[str, ...], Pace]]:
    network = _network_of(address)
    return [((network, name), FOR_ONE_NAME), ((network,), FOR_ALL_NAMES)]


def _network_of(address: str) -> str:
    """A machine with IPv6 can choose among all addresses of its /64."""
    try:
        parsed = ipaddress.IPv6Address(address)
    except ValueError:
        return address
    return str(parsed.ipv4_mapped or parsed.packed[:8].hex())
