"""One drawn workload on one cluster, with its faults. Remembers each acknowledged write."""

import random
import time
from typing import NamedTuple

from kvstore.client import Operation
from kvstore.errors import SpaceExceeded
from tests.lab.judge import differences
from tests.lab.processes import Supervised
from tests.lab.world import NODES

SMALL_NODE_MIB = 128  # a segment of the log, or the appends under way, take 32 MiB however small a store is
PAGE_BYTES = 32 << 10  # even a node without memory sends an answer of this size


class Workload(NamedTuple):
    value_bytes: int
    together: int  # puts in one command
    old_set: str  # what becomes of a set of keys when the next one is written
    is_kept: bool  # the sets lie in a kept path
    fills: bool

    @classmethod
    def draw(cls, rng):
        value_bytes = rng.choice([30, 30, 1000, 100_000])
        together = rng.choice([1, *[min(100, 500_000 // value_bytes)] * 2])
        old_set = rng.choice(["rewritten", "deleted", "revoked"])
        return cls(value_bytes, together, old_set, rng.random() < 0.25, rng.random() < 0.5)


class Story:
    def __init__(self, world, client, seed, rest):
        """After each write, the story pauses for `rest` times as long as that took."""
        self.world, self.client, self.rest = world, client, rest
        self.rng = random.Random(seed)
        self.load = Workload.draw(self.rng)
        self.sets = {}  # by path: how many keys were acknowledged, and their value
        self.number = self.lease = self.writes = self.served_mib = 0

    def play(self):
        """Yields complaints."""
        for path in "/kept", "/witness":
            self.client.history.keep(path, 3600)
        first = self.client.put("/witness", "first").revision
        self.client.put("/witness", "second")
        steps = [self.pause, self.kill, self.rebuild, *[self.fill] * self.load.fills]
        for step in [*self.rng.sample(steps, len(steps)), self.restart_all]:
            step()
            self.world.settle()
            yield from (f"{step.__name__}: {each}" for each in self.check(step.__name__))
        assert self.client.history.as_of(first, "/witness").get("/witness").value == b"first"

    # -- writes ----------------------------------------------------------------------------------------

    def put_set(self, path, count, together, lease=0):
        """Returns False if puts were refused."""
        value = self.rng.randbytes(self.load.value_bytes)
        for start in range(0, count, together):
            began = time.monotonic()
            keys = [f"{path}/{number:012}" for number in range(start, start + together)]
            try:
                if together == 1:
                    self.client.put(keys[0], value, lease=lease)
                else:
                    self.client.txn().then(*(Operation.put(key, value, lease=lease) for key in keys)).commit()
            except SpaceExceeded:
                return False
            self.sets[path] = start + together, value
            self.writes += together
            time.sleep(self.rest * min(0.05, time.monotonic() - began))
        return True

    def work(self):
        load, client = self.load, self.client
        top = "/kept/sets" if load.is_kept else "/sets"
        count = min(100 * load.together, 2_000_000 // load.value_bytes)
        for _ in range(5 if load.fills else 30):
            old_path, old_lease = f"{top}/{self.number}", self.lease
            self.number += load.old_set != "rewritten"
            if load.old_set == "revoked":
                try:
                    self.lease = client.grant_lease(3600).id
                except SpaceExceeded:
                    self.empty(top)
                    continue
            if not self.put_set(f"{top}/{self.number}", count, load.together, self.lease):
                self.empty(top)
            elif load.old_set != "rewritten" and self.sets.pop(old_path, None):
                client.revoke_lease(old_lease) if old_lease else client.delete_tree(old_path)

    def empty(self, top):
        self.world.follow_runbook(self.client, top)
        self.sets = {path: each for path, each in self.sets.items() if not path.startswith(top)}

    # -- steps -----------------------------------------------------------------------------------------

    def pause(self):
        self._work_without(Supervised.pause)

    def kill(self):
        self._work_without(Supervised.kill)

    def rebuild(self):
        self._work_without(lambda node: self.world.lose_disk(node.name))

    def _work_without(self, leave):
        """The node comes back when the world settles."""
        name = self.rng.choice(NODES)
        leave(self.world.nodes.by_name[name])
        self.work()
        self._note_peaks(set(NODES) - {name})

    def restart_all(self):
        self._note_peaks(NODES)
        for node in self.world.nodes.by_name.values():
            self.rng.choice([Supervised.kill, self.world.terminate])(node)

    def fill(self):
        assert not self.put_set("/full", 10**8, min(100, 500_000 // self.load.value_bytes))
        if self.rng.random() < 0.5:
            self.restart_all()
            self.world.settle()
        self.empty("/full")
        self._note_peaks(NODES)

    # -- checks ----------------------------------------------------------------------------------------

    def _note_peaks(self, names):
        self.served_mib = max(self.served_mib, *map(self.world.peak_mib, names))

    def check(self, step):
        peak_mib = max(map(self.world.peak_mib, NODES))
        print(f"  {step}: {self.writes} puts, served in {self.served_mib} MiB, peak {peak_mib}", flush=True)
        if peak_mib > 1.25 * max(self.served_mib, SMALL_NODE_MIB):
            yield "over a quarter more memory"
        for path, (count, value) in self.sets.items():
            page = max(1, PAGE_BYTES // (len(value) + 64))
            for start in range(0, count, page):
                items = self.client.range(f"{path}/{start:012}", f"{path}/{start + page:012}").items
                written = {f"{path}/{number:012}": value for number in range(start, min(start + page, count))}
                stored = {each.key.decode(): each.value for each in items}
                if wrong := differences({"what was acknowledged": written, "the store": stored}):
                    yield from wrong
                    break
        tops = "/sets/", "/kept/sets/", "/full/"
        found = sum(self.client.prefix(top, count_only=True).count for top in tops)
        if found != (wanted := sum(count for count, _ in self.sets.values())):
            yield f"the store has {found} keys, and {wanted} were acknowledged and not deleted"
