"""The search for a habit of a well-formed client that harms a node or another client.

    python -m tests.system.cluster.habit_search --seconds 900 --first 1

A seed draws up to three programs (habits.py), which visit the leader of two nodes at once. No node may end or
pass its memory limit, and a quiet client beside them must be served. The search starts its own nodes, anew
for every ten seeds and after each finding. Every other ten have keys.
"""

import argparse
import random
import re
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import zmq

from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ROOT, ProcessCluster
from tests.system.cluster import habits
from tests.system.cluster.habits import OK, QUIET_TOPIC, SILENCE_SECONDS, Habit, Harm, Visitor

MEMORY_MIB = 256
# A node looks at its memory now and then, so it may pass its limit for a moment.
MOST_MIB = MEMORY_MIB * 5 // 4
ARGUMENTS = ["--memory-mib", str(MEMORY_MIB), "--election-timeout-ms", "1333"]
SLOW_MOMENT_SECONDS = 0.4  # far less than an election timeout
RECOVERY_SECONDS = 30.0
SEEDS_OF_A_CLUSTER = 10


def habits_of(seed: int) -> list[Habit]:
    rng = random.Random(seed)
    drawn = [habits.draw(rng) for _ in range(rng.choice([1, 2, 3]))]
    # Copies of a program are drawn with it. Two programs with one routing id would be copies by accident.
    return [*{habit.routing_id or place: habit for place, habit in enumerate(drawn)}.values()]


def has_keys(seed: int) -> bool:
    return seed // SEEDS_OF_A_CLUSTER % 2 == 1


class Site:
    """Two nodes, and a quiet client of their leader, which keeps its connections."""

    def __init__(self, cluster: ProcessCluster, context: zmq.Context) -> None:
        self._cluster, self._keys = cluster, cluster.client_keys()
        self._leader = cluster.wait_for_leader()
        [self._follower] = set(cluster.names) - {self._leader}
        self._quiet = habits.make_socket(context, zmq.DEALER, self._keys)
        self._quiet.connect(cluster.client_endpoints[self._leader])
        self._events = habits.make_socket(context, zmq.SUB, self._keys, subscribe=QUIET_TOPIC)
        self._events.connect(cluster.watch_endpoints[self._leader])
        self._request_id = 0
        self._timers: list[threading.Timer] = []
        self.checked = 0
        self.peak_mib = 0
        for number in range(habits.KNOWN_KEYS):
            key = habits.known_key(number)
            assert self._put(key, key)[0] == OK

    def run(self, seed: int) -> None:
        """Raises Harm."""
        visitors = [Visitor(habit, seed + place, self._keys) for place, habit in enumerate(habits_of(seed))]
        cluster = self._cluster
        endpoints = cluster.client_endpoints[self._leader], cluster.watch_endpoints[self._leader]
        try:
            with ThreadPoolExecutor(len(visitors)) as pool:
                visits = [pool.submit(each.visit, *endpoints, self._slow_moment) for each in visitors]
                while not all(visit.done() for visit in visits):
                    self._read_quietly()
                    self._put(b"/put/quiet", b"")  # an event for the subscribers; there may be no room now
                    time.sleep(0.05)
            for visit in visits:
                visit.result()
            self._await_recovery(b"%d" % seed)
        finally:
            while self._timers:
                self._timers.pop().join()
            self.checked += sum(visitor.checked for visitor in visitors)
            self._check_nodes()  # this is the cause of whatever else was seen

    def _slow_moment(self) -> None:
        """Nothing is committed, and no read confirmed, for a moment from now on."""
        self._cluster.pause(self._follower)
        self._timers.append(threading.Timer(SLOW_MOMENT_SECONDS, self._cluster.resume, [self._follower]))
        self._timers[-1].start()

    def _answer(self, request: bytes) -> list[object]:
        self._quiet.send(request)
        deadline = time.monotonic() + SILENCE_SECONDS
        while not self._quiet.poll(100):
            self._check_nodes()
            if time.monotonic() > deadline:
                raise Harm("the quiet client got no answer")
        [(request_id, answer)] = habits.answers_in(self._quiet.recv())
        if request_id != self._request_id:
            raise Harm(f"the quiet client got an answer to {request_id}, not to {self._request_id}")
        return answer

    def _put(self, key: bytes, value: bytes) -> list[object]:
        self._request_id += 1
        return self._answer(habits.frame(habits.WRITE, self._request_id, [0, 0, 0, 1, key, value, 0, 0]))

    def _read_quietly(self) -> None:
        self._request_id += 1
        answer = self._answer(habits.request("get", self._request_id, self._request_id))
        if answer[0] != OK or not habits.fits("get", self._request_id, answer):
            raise Harm(f"the quiet client's read got {answer!r:.200}")

    def _await_recovery(self, value: bytes) -> None:
        """Once the visitors have left, the quiet client can put, and gets its event."""
        deadline = time.monotonic() + RECOVERY_SECONDS
        while (answer := self._put(QUIET_TOPIC + b"key", value))[0] != OK:
            if time.monotonic() > deadline:
                raise Harm(f"long after all have left, the quiet client's put gets {answer!r:.200}")
            time.sleep(0.2)
        if not self._events.poll(int(1000 * SILENCE_SECONDS)) or self._events.recv_multipart()[2] != value:
            raise Harm("the quiet subscriber did not get its event")

    def _check_nodes(self) -> None:
        for name in self._cluster.names:
            if not self._cluster.is_running(name):
                raise Harm(f"a node ended: {self._cluster.log_tail(name, 1):.200}")
            self.peak_mib = max(self.peak_mib, self._peak_bytes(name) >> 20)
        if self.peak_mib > MOST_MIB:
            raise Harm(f"memory: a node took {self.peak_mib} MiB with a limit of {MEMORY_MIB}")

    def _peak_bytes(self, name: str) -> int:
        status = Path(f"/proc/{self._cluster.pid(name)}/status")
        found = re.search(r"VmHWM:\s*(\d+)", status.read_text()) if status.exists() else None
        return int(found[1]) << 10 if found else self._cluster.resident_bytes(name)


@contextmanager
def site_for(seed: int, program: Path = ROOT) -> Iterator[Site]:
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="assent-habits-")))
        cluster = (KeyedCluster if has_keys(seed) else ProcessCluster)(directory, 2, arguments=ARGUMENTS)
        cluster.program_of = lambda name: program
        stack.enter_context(cluster)
        context = zmq.Context()
        stack.callback(context.destroy, 0)
        site = Site(cluster, context)  # it keeps its sockets until the context closes them
        yield site


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--seconds", type=float, default=60, help="begin no seed after this time")
    parser.add_argument("--first", type=int, default=1, help="the first seed")
    parser.add_argument("--seeds", type=int, nargs="+", help="only these seeds")
    parser.add_argument("--program", type=Path, default=ROOT, help="the source tree that the nodes run")
    arguments = parser.parse_args()
    deadline = time.monotonic() + arguments.seconds
    runs = findings = 0
    with ExitStack() as stack:
        site, block = None, None
        for seed in arguments.seeds or range(arguments.first, sys.maxsize):
            if not arguments.seeds and time.monotonic() > deadline:
                break
            if site is None or block != seed // SEEDS_OF_A_CLUSTER:
                stack.close()
                site = stack.enter_context(site_for(seed, arguments.program.resolve()))
            runs, block = runs + 1, seed // SEEDS_OF_A_CLUSTER
            try:
                site.run(seed)
                print(f"seed {seed}: ok; so far {site.checked} answers, {site.peak_mib} MiB", flush=True)
            except Harm as harm:
                print(f"seed {seed}: HARM, keys={has_keys(seed)}: {harm}", flush=True)
                print(*(f"    {habit!r:.500}" for habit in habits_of(seed)), sep="\n", flush=True)
                site, findings = None, findings + 1
    print(f"{runs} seeds, {findings} with harm")
    return 1 if findings else 0


if __name__ == "__main__":
    sys.exit(main())
