"""What a program of the campaign is told when it starts, and the files by which it takes orders."""

import sys
import time
from dataclasses import dataclass
from pathlib import Path

from tests.lab.files import read_whole, write_whole
from tests.lab.records import Notebook

BASE = "/slow"  # the lab's judge reads all keys below it, at each revision
PASSWORD = "secret"
LOOK_SECONDS = 0.2
LATE_SECONDS = 1.0


def log_if_late(due: float) -> None:
    """A program that gets too little processor time can miss the promise, however good the nodes are."""
    if (late := time.monotonic() - due) > LATE_SECONDS:
        print(f"held up for {late:.1f} s", flush=True)


@dataclass(frozen=True, slots=True)
class Plan:
    name: str
    kind: str
    seed: int
    endpoints: list[str]
    directory: str
    first_revision: int
    patience_seconds: float  # each timeout and each TTL
    pause_seconds: float  # between the calls of a worker
    clients: int = 1
    password: str = ""  # of the user `app`, if etcd's clients must log in

    @classmethod
    def given(cls) -> Plan:
        return cls(**read_whole(Path(sys.argv[1])))

    def notebook(self) -> Notebook:
        return Notebook(Path(self.directory, f"0001-{self.name}.history"))

    def wait_for_order(self, name: str) -> int:
        """Returns the order's value."""
        while name not in (orders := read_whole(Path(self.directory, "orders.json"))):
            before = time.monotonic()
            time.sleep(LOOK_SECONDS)
            log_if_late(before + LOOK_SECONDS)
        return int(orders[name])

    def answer(self, done: str) -> None:
        write_whole(Path(self.directory, f"{self.name}.{done}"), {})
