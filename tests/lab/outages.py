"""`python -m tests.lab.outages --minutes 5 --seed 7`: judges how real nodes and clients come back.

Each seed has a new cluster with a long log, and a minute of outages and restarts. `residents.py` has the
programs, and `outage_judge.py` the checks. The logs of a failure stay. `--minutes 0` plays one
seed.

No lease may end early or live forever, no waiter may lose its place to an outage, no unfinished job may be
deleted, and no restarted node may serve old data. No wait may get its turn inside a `with` block whose hold
an outage took.
"""

import asyncio
import logging
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from random import Random
from time import monotonic
from typing import Final

from kvstore.client import AssentError, AsyncClient, Client
from kvstore.protocol import EVENT_DELETE
from tests.harness.waiting import WaitedInVain
from tests.lab.command import Command
from tests.lab.hosts import Lab
from tests.lab.outage_judge import Facts, complaints_of
from tests.lab.processes import NODE_FLAGS, WATCH_PORT, Supervised
from tests.lab.residents import BASE, PATIENT_SECONDS, Residents
from tests.lab.world import NODES, World, open_lab

KINDS: Final = "majority killed", "majority hangs", "all killed", "all stopped", "disks hang", "restart"
TRIAL_SECONDS: Final = 60.0
SHORTEST_SECONDS, LONGEST_SECONDS = 0.5, 30.0  # of an outage
LOG_ENTRIES: Final = 20_000


class Trial(World):
    """Owns the nodes and programs of one seed."""

    patience_seconds, look_seconds = 120.0, 0.1

    def __init__(self, lab: Lab, directory: Path, seed: int, program: str) -> None:
        flags = *NODE_FLAGS, "--snapshot-interval-entries", "1000000"  # so that a restart replays it all
        super().__init__(lab, directory, program=program, flags=flags)
        self.facts, self.story = Facts(), []
        self._rng = Random(seed)
        self._unread = 0  # the first revision whose deletions are not among the facts
        self._nodes, self._endpoints = self.nodes.by_name, self.nodes.endpoints
        self.begin()
        self._ports = {host.name: f"tcp://{host.address}:{WATCH_PORT}" for host in self.hosts}
        self.client = Client(list(self._endpoints.values()), timeout_seconds=PATIENT_SECONDS)

    def close(self) -> None:
        self.client.close()

    def play(self, trouble: Callable[[], None]) -> list[str]:
        """The programs work while `trouble` goes on. Returns complaints."""
        self._unread = asyncio.run(self._write_long_log())
        with closing(Residents(self.facts, self._endpoints, self._ports, self._rng)) as residents:
            self.serve(3.0)
            trouble()
            self.serve(6.0)
            residents.let_go()
            try:
                self.until(self._has_no_leases, "the end of all leases")
            except WaitedInVain:
                left = [self.client.lease_info(each, keys=True) for each in self.client.leases().ids]
                self.facts.left += [f"a lease of {each.ttl_seconds} s with {each.keys}" for each in left]
            self.serve(0.2)
            residents.stop_observing()
        self.read_deletions()
        return complaints_of(self.facts) + self.complaints_of_processes()

    def _has_no_leases(self) -> bool:
        with suppress(AssentError):
            return not self.client.leases().ids
        return False

    async def _write_long_log(self) -> int:
        async with AsyncClient(list(self._endpoints.values()), timeout_seconds=PATIENT_SECONDS) as client:
            for _ in range(LOG_ENTRIES // 1000):
                puts = await asyncio.gather(*(client.put(f"/log/{each}", "x") for each in range(1000)))
        return puts[-1].revision

    def read_deletions(self) -> None:
        """Adds those to the facts that have come since the last call."""
        first, last = self._unread, self.client.put(f"{BASE}/end", "").revision
        self._unread = last + 1
        with self.client.watch(f"{BASE}/", prefix=True, start_revision=first, previous=True) as watch:
            while (batch := watch.next(PATIENT_SECONDS)).revision < last:
                gone = [event.previous for event in batch.events if event.type == EVENT_DELETE]
                self.facts.deletions += [(batch.revision, each.key, each.value, each.lease) for each in gone]

    def serve(self, seconds: float) -> None:
        """Waits until the cluster answers, and leaves it alone for a while."""
        now, pulses = monotonic(), self.facts.pulses
        self.until(lambda: pulses and pulses[-1].called > now, f"service after: {', '.join(self.story)}")
        time.sleep(seconds)

    def draw_trouble(self) -> None:
        """Some seeds have short outages every few seconds, whose extra time must not add up."""
        rng = Random(self._rng.getrandbits(64))
        longest, calm = rng.choice([(LONGEST_SECONDS, 10.0), (LONGEST_SECONDS, 10.0), (4.0, 3.0)])
        left = TRIAL_SECONDS
        while left > 0:
            seconds = SHORTEST_SECONDS * (longest / SHORTEST_SECONDS) ** rng.random() ** 0.5
            pause = rng.uniform(0.1, 1.0) * calm
            self.outage(rng.choice(KINDS), Random(rng.getrandbits(64)), seconds)
            self.serve(pause)
            left -= seconds + pause + 2

    def outage(self, kind: str, rng: Random, seconds: float) -> None:
        """Returns when the fault is over, which may be before the cluster is back."""
        count = {"majority killed": 2, "majority hangs": 2, "restart": 1}.get(kind, 3)
        victims = [self._nodes[name] for name in rng.sample(NODES, count)]
        self.story.append(f"{kind} ({' '.join(each.name for each in victims)}) {seconds:.1f} s")
        is_clean = kind == "all stopped" or (kind == "restart" and rng.random() < 0.5)
        for node in victims:
            if kind == "disks hang":
                self.slow_disk(node.name, seconds=seconds)
            elif kind == "majority hangs":
                node.pause()
            else:
                self._end(node, is_clean=is_clean)
        begun = monotonic()
        time.sleep(seconds)
        if count > 1:
            self.facts.outages.append((begun, begun + seconds))
        for node in victims:
            self.slow_disk(node.name)
            node.resume()
            node.start()

    def _end(self, node: Supervised, *, is_clean: bool) -> None:
        if node.exit_code() is not None:
            raise RuntimeError(node.last_words())
        if not is_clean or self.terminate(node) != 0:
            self.facts.crashes.append((node.name, monotonic()))
        node.kill()


@contextmanager
def trial_in(directory: Path, seed: int, program: str = "tests.lab.ailing_node") -> Iterator[Trial]:
    with (
        open_lab(directory, isolated=False) as lab,
        closing(Trial(lab, directory, seed, program)) as trial,
    ):
        yield trial


def play(seed: int, directory: Path) -> list[str]:
    logging.basicConfig(filename=directory / "clients.log", format="%(asctime)s %(message)s", force=True)
    with trial_in(directory, seed) as trial:
        complaints = trial.play(trial.draw_trouble)
    facts = trial.facts
    seen = sum(map(len, [*facts.reads.values(), *facts.topics.values()]))
    counts = f"{len(facts.leases)} leases, {len(facts.jobs)} jobs, {len(facts.waits)} waits"
    denied = sum(bool(each.error) for each in facts.waits)
    counts += f" ({denied} without a turn, {sum(each.must_fail for each in facts.waits)} in a lost block)"
    print(f"  {', '.join(trial.story)}\n  {counts}, {seen} local reads and events")
    return complaints


def main() -> int:
    command = Command("tests.lab.outages", __doc__, minutes=5)
    options = command.parse_args()
    return command.play_seeds(play, options.seed, options.minutes)


if __name__ == "__main__":
    sys.exit(main())
