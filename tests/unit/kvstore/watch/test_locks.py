"""The cached lines of locks against a plain model: the store changes, and waiters come and go."""

from collections import Counter
from dataclasses import dataclass
from random import Random

import pytest

from kvstore import protocol
from kvstore.protocol import leases
from kvstore.protocol.locks import turn_body
from kvstore.protocol.transaction_encoding import encode_list, transaction_body
from kvstore.watch.locks import Line
from raft.state_machine import restore_all
from tests.harness.draws import draws
from tests.unit.kvstore.state_machine.machine_log import Log
from tests.unit.kvstore.state_machine.plain_locks import FOLDERS, GONE, HELD, WAITING, key_in, state_of

NAMES = b"/a", b"/a", b"/a", b"/a/read", b"/a/b"  # a reader of the first is a plain contender for the fourth
LEASES = 10, 12, 16, 18, 22, 24, 0x1F  # most share a key with another, which is written in decimal digits


@dataclass(eq=False)
class Waiter:
    name: bytes
    key: bytes
    place: tuple
    sources: tuple = ()


class World:
    """Plays the gateway's part: a waiter looks when it has joined or is woken, and leaves with an answer."""

    def __init__(self, rng):
        self.rng, self.log, self.waiters, self.counts = rng, Log(), [], Counter()
        self.lines = self.log.machine.watch_hub.lines
        self.log.apply(*(leases.grant_body(0, 0, 0, 60, lease) for lease in LEASES))

    def records(self):
        return self.log.machine.store.range(b"\0", b"\0").records

    def some_key(self):
        """Returns a key, and a lease that mostly makes it a contender."""
        rng, lease = self.rng, self.rng.choice(LEASES)
        digits = rng.choice([b"%x", b"%x", b"%x", b"%d"]) % lease
        key = rng.choice(NAMES) + rng.choice(FOLDERS) + digits
        return key, rng.choice([lease] * 8 + [0, rng.choice(LEASES)])

    def some_write(self):
        rng, (key, lease), draw = self.rng, self.some_key(), self.rng.random()
        if draw < 0.5:
            return [protocol.put_body(0, 0, 0, key, b"", lease=lease)]
        if draw < 0.6:  # contenders with the same token
            puts = dict(self.some_key() for _ in range(3))
            steps = encode_list((protocol.PUT, key, b"", lease, 0) for key, lease in puts.items())
            return [transaction_body(0, 0, 0, b"", steps, b"")]
        if draw < 0.9:
            oldest = sorted(self.records(), key=lambda record: record[2])[: rng.choice([1, 1, 99])]
            return [protocol.delete_body(0, 0, 0, rng.choice(oldest)[0] if oldest else key, b"")]
        if draw < 0.99:
            lease = rng.choice(LEASES)
            return [leases.revoke_body(0, 0, 0, lease), leases.grant_body(0, 0, 0, 60, lease)]
        return [protocol.delete_body(0, 0, 0, b"/a/", b"/a0")]

    def join(self):
        name, folder, lease = (self.rng.choice(each) for each in (NAMES, range(3), LEASES))
        key = key_in(name, folder, lease)
        if record := self.log.machine.store.get(key):
            self.waiters.append(waiter := Waiter(name, key, (name, folder, lease, record[2])))
            self.lines.add(waiter)
            self.look(waiter)

    def look(self, waiter):
        code, _, state = self.log.ask(turn_body(*waiter.place, 0))
        assert (code, state) == (protocol.OK, state_of(self.records(), *waiter.place)), waiter
        if state != WAITING:
            self.leave(waiter)
        return state

    def leave(self, waiter):
        self.waiters.remove(waiter)
        self.lines.remove(waiter)

    def step(self):
        rng = self.rng
        self.log.apply(*(body for _ in range(rng.choice([1, 1, 3])) for body in self.some_write()))
        self.log.machine._tell_watchers()
        if rng.random() < 0.01:
            restore_all(self.log.machine, list(self.log.machine.snapshot()))
        for _ in range(5):
            self.join()
        if self.waiters and rng.random() < 0.5:
            self.leave(rng.choice(self.waiters))
        if rng.random() < 0.7:  # otherwise more changes come before the woken ones look
            for waiter in list(self.lines.woken):
                del self.lines.woken[waiter]
                self.counts[self.look(waiter)] += 1
        records = self.records()
        for waiter in self.waiters:
            assert waiter in self.lines.woken or state_of(records, *waiter.place) == WAITING, waiter
        self.lines.sweep()


@pytest.mark.parametrize("long_keys", [32, 2], ids=["short", "long"])
@pytest.mark.parametrize("seed", draws(range(8)))
def test_each_look_agrees_with_the_store_and_no_waiter_sleeps_through_its_turn(seed, long_keys, monkeypatch):
    monkeypatch.setattr("kvstore.watch.locks._LONG_KEYS", long_keys)
    world = World(Random(seed))
    for _ in range(500):
        world.step()
    assert world.counts[HELD] and world.counts[GONE]
    for waiter in list(world.waiters):
        world.leave(waiter)
    for _ in range(11):
        world.lines.sweep()
    assert not (world.lines.by_name or world.lines.woken or world.log.machine.watch_hub.most_concerned)


def line_of(folders):
    """Returns a world with one contender for /a in each of these folders, and a waiter at the end."""
    world, numbers = World(Random(0)), range(0x100, 0x100 + len(folders))
    for lease, folder in zip(numbers, folders):
        key = key_in(b"/a", folder, lease)
        world.log.apply(
            leases.grant_body(0, 0, 0, 60, lease), protocol.put_body(0, 0, 0, key, b"", lease=lease)
        )
    world.log.machine._tell_watchers()
    world.waiters.append(
        waiter := Waiter(b"/a", key, (b"/a", folder, lease, world.log.machine.store.revision))
    )
    world.lines.add(waiter)
    return world, waiter


def test_each_contender_that_leaves_a_long_line_costs_a_few_steps(monkeypatch):
    world, waiter = line_of([1] * 60 + [2] * 60)
    assert world.look(waiter) == WAITING
    follow, woken = Line.follow, []
    monkeypatch.setattr(Line, "follow", lambda *given: woken.extend(keys := [*follow(*given)]) or keys)
    for start, end in (b"/a/write/", waiter.key), (b"/a/read/", b"/a/read0"):
        world.log.apply(protocol.delete_body(0, 0, 0, start, end))
        world.log.machine._tell_watchers()
    assert len(woken) == 120 and world.look(waiter) == HELD


def test_only_contenders_count_against_the_limit_of_a_line(monkeypatch):
    monkeypatch.setattr("kvstore.state_machine.locks.MAX_LINE_KEYS", 2)
    world, waiter = line_of([0, 0])
    world.log.apply(
        *(protocol.put_body(0, 0, 0, b"/a/data%d" % number, b"", lease=10) for number in range(40))
    )
    assert world.look(waiter) == WAITING
    world, waiter = line_of([0, 1, 2])
    assert world.log.ask(turn_body(*waiter.place, 0))[0] == protocol.TOO_LARGE
