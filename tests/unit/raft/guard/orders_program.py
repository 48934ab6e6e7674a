"""A replica of a class with ordinary habits, for this release of the library or the last.

Its arguments are its name, the members and the habits, as JSON. It answers each line with a line of JSON.
"""

import itertools
import json
import sys
import threading
import time
from dataclasses import asdict, dataclass, field

from raft.replica import ReplicaSettings
from raft.replicated import Replicated, command, query, replicate

NAME, MEMBERS, HABITS = json.loads(sys.argv[1])


@dataclass
class Order:
    tags: set
    host: str = NAME if "default of the host" in HABITS else ""
    if "new field" in HABITS:
        note: str = "none"


@dataclass
class Receipt:
    order: Order
    made_at: float = field(default_factory=time.time if "timestamp" in HABITS else float)


class Orders(Replicated):
    def __init__(self):
        self.receipts, self.placed = {}, 0

    @command
    def place(self, order):
        self.placed += 1
        self.receipts[self.placed % 5] = Receipt(order)
        if "list of a set" in HABITS:
            return list(order.tags)
        if "asdict" in HABITS:
            return asdict(order)
        return order if "default of the host" in HABITS or self.placed % 2 else self.placed

    @query
    def count(self):
        return self.placed


def serve(orders):
    is_over, outcomes, numbers = threading.Event(), [], itertools.count()

    def place():
        orders.place(Order({NAME, str(next(numbers))}))  # of two orders of a set, one has a majority

    def load():
        while not is_over.wait(0.02):
            outcomes.append(attempt(place))

    def rest():
        is_over.set()
        thread.join()
        return outcomes

    thread = threading.Thread(target=load, daemon=True)
    verbs = {"place": place, "count": orders.count, "load": thread.start, "rest": rest}
    for line in sys.stdin:
        print(json.dumps(attempt(verbs[line.strip()])), flush=True)


def attempt(call):
    try:
        return call()
    except Exception as error:
        return f"{type(error).__name__}: {error}"


settings = ReplicaSettings(election_timeout_seconds=0.6)
with replicate(Orders(), NAME, members=MEMBERS, storage=NAME, settings=settings, timeout_seconds=40) as it:
    serve(it)
