"""Makes `library-VERSION.zip`: the data directories of three replicas that a release's library has written.

    PYTHONPATH=DIRECTORY python -P tests/promises/golden/released_library.py VERSION

DIRECTORY has the packages of the release. Run by hand, once for a release; never by a test.
The class may only grow, as the manual demands of any replicated class, because old logs call it.
"""

import json
import shutil
import sys
import tempfile
from collections import deque
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from enum import Enum
from pathlib import Path

from kvstore.testing.ports import free_ports
from raft.replicated import Replicated, command, query, replicate

NAMES = "n1", "n2", "n3"
WAIT_SECONDS = 60


class Side(Enum):
    CREDIT = 1
    DEBIT = -1


@dataclass(frozen=True)
class Booking:
    account: str
    side: Side
    amount: Decimal
    day: date


class Ledger(Replicated):
    def __init__(self) -> None:
        self.balances: dict[str, Decimal] = {}
        self.bookings: deque[Booking] = deque()

    @command
    def book(self, booking: Booking) -> Decimal:
        balance = self.balances.get(booking.account, Decimal(0)) + booking.side.value * booking.amount
        self.balances[booking.account] = balance
        self.bookings.append(booking)
        return balance

    @query
    def content(self) -> tuple[dict[str, Decimal], list[Booking]]:
        return self.balances, list(self.bookings)


BOOKINGS = [
    Booking(
        f"account {day % 3}", Side.CREDIT if day % 4 else Side.DEBIT, Decimal(day) / 4, date(2020, 1, day)
    )
    for day in range(1, 31)
]
IN_SNAPSHOT = 20  # the others are in the log alone


def main(version: str) -> None:
    members = {name: f"tcp://127.0.0.1:{port}" for name, port in zip(NAMES, free_ports(3))}
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        ledgers = [
            stack.enter_context(
                replicate(
                    Ledger(), name, members=members, storage=Path(folder, name), timeout_seconds=WAIT_SECONDS
                )
            )
            for name in NAMES
        ]
        for number, booking in enumerate(BOOKINGS, 1):
            ledgers[number % 3].book(booking)
            for ledger in ledgers:
                ledger.content()  # so that each has applied it
                if number == IN_SNAPSHOT:
                    ledger.replica.take_snapshot(timeout_seconds=WAIT_SECONDS)
        stack.close()
        Path(folder, "members.json").write_text(json.dumps(members))
        shutil.make_archive(str(Path(__file__).with_name(f"library-{version}")), "zip", folder)


if __name__ == "__main__":
    main(sys.argv[1])
