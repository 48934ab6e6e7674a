"""Programs with real asyncio clients and one whole node, in one thread and on a clock that is told.

Each program has an event loop of its own, so it can be paused while the others go on. Only the sockets and
the clocks are replaced. A minute passes in a fraction of a second, and the seed draws all delays and faults.

A test starts programs, lets `storm()` trouble them, and compares what they see with a plain model.
"""

import asyncio
import copy
import heapq
import importlib
import itertools
import math
import os
import random
import secrets
import sys
import time
from collections import deque
from contextlib import contextmanager, suppress
from functools import partial
from types import SimpleNamespace

import pytest

from kvstore.client import AsyncClient
from kvstore.errors import AssentError
from tests.harness.memory_cluster import DATE, MemoryCluster

FIRST = int(os.environ.get("ASSENT_FIRST_SEED", 0))
SEEDS = range(FIRST, FIRST + int(os.environ.get("ASSENT_WORLD_SEEDS", 2)))
ENDPOINT = "ipc:///memory/n1/client"
DELAY_SECONDS = (0.0005, 0.004)  # of a frame
LONGEST_FAULT_SECONDS = 7.0
TIMEOUT_SECONDS = 2.0  # of the clients, so that many faults outlast it
_TICK_SECONDS = 1e-6  # each step takes time, so that a wait for a deadline ends


async def pass_time(seconds):
    """Sleeps by the clock of the world, which takes no real time."""
    assert isinstance(asyncio.get_running_loop(), _Loop)
    await asyncio.sleep(seconds)


class _Loop(asyncio.BaseEventLoop):
    """Tells its program when there is something to do, and never waits by itself."""

    def __init__(self, program):
        super().__init__()
        self._program = program
        self._selector = SimpleNamespace(select=lambda _: ())

    def _process_events(self, _):
        pass

    def _write_to_self(self):
        pass

    def time(self):
        return self._program.world.now()

    def call_soon(self, *arguments, **options):
        self._program.stir()
        return super().call_soon(*arguments, **options)

    def call_at(self, when, *arguments, **options):
        timer = super().call_at(when, *arguments, **options)
        self._program.world.at(when, lambda: timer.cancelled() or self._program.stir())
        return timer


class _Wire:
    """In place of a client's sockets."""

    retry_at, has_touched = math.inf, False

    def __init__(self, program, sink, _keys):
        self.reported, self.why_unknown = 0, lambda _: None
        self._program, self._sink, self._network = program, sink, program.world.cluster.network
        self._open, self._news = {}, deque()
        program.wire = self

    def open(self, number, endpoint):
        self._connect(number, self._network.connect_client(endpoint), self._sink.on_frame)

    def open_subscriber(self, number, endpoint):
        self._connect(number, self._network.connect_subscriber(endpoint), self._sink.on_message)

    def _connect(self, number, end, report):
        program = self._program
        self._open[number] = end
        program.world.receivers[end.name] = program, partial(self._arrive, number, report)
        program.world.at(program.cut_until, partial(self._arrive, number, self._sink.on_connected))

    def _arrive(self, number, report, *arguments):
        self._news.append((number, report, arguments))
        if not self._program.client.lowlevel.is_closed:
            self._program.loop.call_soon(self._program.client._on_readable, -1)

    def break_all(self):
        for number in self._open:
            self._arrive(number, self._sink.on_lost)

    def drain(self):
        while self._news:
            number, report, arguments = self._news.popleft()
            if number in self._open:
                self.reported += 1
                report(number, *arguments)

    def send(self, number, frame):
        self._open[number].send(frame)
        return True

    def subscribe(self, number, topic):
        self._open[number].subscribe(topic)

    def unsubscribe(self, number, topic):
        self._open[number].unsubscribe(topic)

    def close(self, number):
        if number in self._open:
            self._open.pop(number).close()

    def close_all(self):
        for number in list(self._open):
            self.close(number)

    def take_first(self, _):
        return False

    def prefetch_address(self, *_):
        pass

    touch_all = prefetch_address


class _Client(AsyncClient):
    """Counts its requests and watches."""

    def _submit(self, call, timeout_seconds):
        self.world.requests += 1
        super()._submit(call, timeout_seconds)

    def _start_watch(self, watch):
        self.world.requests += 1
        super()._start_watch(watch)


class Program:
    """A process with one client."""

    def __init__(self, world):
        self.world, self.loop = world, _Loop(self)
        self.paused_until = self.cut_until = self.calm_until = 0.0
        self.is_heard = False  # during a cut: its requests arrive, and only the answers are lost
        self.last_frames = {}  # by direction: when the last frame arrives
        self._is_stirred = False
        self.loop.set_exception_handler(lambda _, context: world.failures.append(context))
        world.patch.setattr("kvstore.client.engine.engine.ZmqWire", partial(_Wire, self))
        self.client = _Client(ENDPOINT, timeout_seconds=TIMEOUT_SECONDS)
        self.client.world = world

    def start(self, function, *arguments):
        """Returns a task of the coroutine function. Its exception fails the test."""

        async def work():
            return await function(*arguments)

        def look(task):
            if not task.cancelled() and task.exception():
                self.world.failures.append(task.exception())

        task = self.loop.create_task(work())
        task.add_done_callback(look)
        return task

    def do(self, function, *arguments):
        return self.world.finish(self.start(function, *arguments))[0]

    def repeat(self, attempt, *arguments, rest_seconds=0.5):
        """Makes one attempt after the other until the storm is over, and cancels some at any point."""
        world = self.world

        async def work():
            while not world.is_over:
                await asyncio.sleep(world.rng.uniform(0.001, rest_seconds))
                patience = world.any_seconds(0.001, 3.0) if world.rng.random() < 0.25 else None
                with suppress(AssentError, TimeoutError):
                    async with asyncio.timeout(patience):
                        await attempt(*arguments)

        world.repeating.append(self.start(work))

    def pause(self, seconds):
        self.paused_until = self.world.now() + seconds

    def cut(self, seconds, *, is_heard):
        """Frames are lost, and in the end the connections break."""
        self.cut_until, self.is_heard = self.world.now() + seconds, is_heard
        self.world.at(self.cut_until, self.wire.break_all)

    def stir(self):
        if not self._is_stirred:
            self._is_stirred = True
            self.world.at(0.0, self._step)

    def _step(self):
        if self.world.now() < self.paused_until:
            self.world.at(self.paused_until, self._step)
            return
        self._is_stirred = False
        self.loop.stop()  # so it runs for one iteration
        self.loop.run_forever()


class World:
    """Owns the node and all programs. Make it with `new_world()`."""

    def __init__(self, seed, patch):
        self.rng, self.patch = random.Random(seed), patch
        self.cluster = MemoryCluster(self.rng.getrandbits(32), 1, records_history=True)
        self.cluster.leader()
        self.now = self.cluster.clock.now
        self.programs, self.repeating, self.failures, self.receivers = [], [], [], {}
        self.requests = self.faults = 0
        self.is_over = False  # the storm
        self._troubled = []
        self._agenda, self._numbers, self._node_at = [], itertools.count(), math.inf
        self.cluster.network.route = self._route
        self._replace_clocks_and_chance()
        self._turn_node()

    def _replace_clocks_and_chance(self):
        for name in ("aio.locks", "history.methods", "ops.atomic"):  # the client loads them late
            importlib.import_module(f"kvstore.client.{name}")
        rng = random.Random(self.rng.random())
        told = {"monotonic": self.now, "time": self.unix_time, "clock_gettime": lambda _: self.now()}
        chance = {"choice": rng.choice, "token_hex": lambda count: rng.randbytes(count).hex()}
        replacements = {
            "time": (time, SimpleNamespace(**vars(time) | told)),
            "monotonic": (time.monotonic, self.now),
            "random": (random, SimpleNamespace(uniform=rng.uniform, SystemRandom=lambda: rng)),
            "secrets": (secrets, SimpleNamespace(**chance)),
        }
        for name, module in list(sys.modules.items()):
            if name.startswith(("kvstore.client", "kvstore.recipes", "kvstore.system.lease_clock")):
                for attribute, (real, replacement) in replacements.items():
                    if vars(module).get(attribute) is real:
                        self.patch.setattr(module, attribute, replacement)

    def unix_time(self):
        return DATE + self.now()

    def any_seconds(self, least, most):
        """Each order of magnitude is as likely as the others."""
        return least * (most / least) ** self.rng.random()

    def program(self):
        self.programs.append(Program(self))
        return self.programs[-1]

    # -- time ----------------------------------------------------------------------------------------------

    def at(self, when, action):
        heapq.heappush(self._agenda, (max(when, self.now()), next(self._numbers), action))

    def run(self, seconds, until=lambda: False):
        """Returns whether the condition was met in time."""
        ends_at = self.now() + seconds
        self.at(ends_at, lambda: None)
        while self.now() < ends_at and not until():
            when, _, action = heapq.heappop(self._agenda)
            self.cluster.clock.advance(max(0.0, when - self.now()) + _TICK_SECONDS)
            action()
            if self.failures:
                failure = self.failures.pop()
                raise failure if isinstance(failure, BaseException) else AssertionError(failure)
        return until()

    def finish(self, *tasks, seconds=120.0):
        """Returns the results of the tasks."""
        left = list(tasks)

        def are_done():
            while left and left[-1].done():
                left.pop()
            return not left

        assert self.run(seconds, are_done), f"{sum(not task.done() for task in tasks)} tasks still wait"
        return [None if task.cancelled() else task.result() for task in tasks]

    def _turn_node(self, when=math.inf):
        if when != self._node_at:
            return
        self._node_at, system = math.inf, self.cluster.systems.get("n1")
        if system is None:
            return
        system.turn(0.0)
        is_busy = system._transport.mail or system._transport.ready_ports
        self._wake_node(self.now() if is_busy else system.next_deadline() or math.inf)

    def _wake_node(self, when):
        if when < self._node_at:
            self._node_at = when
            self.at(when, partial(self._turn_node, when))

    # -- the node's faults ---------------------------------------------------------------------------------

    def copy_of_disk(self):
        cluster = self.cluster
        return copy.deepcopy((cluster.disks, cluster.fences, cluster.storage_ids, cluster.rights))

    def restart_node(self, seconds):
        self.cluster.crash("n1")
        for program in self.programs:
            program.cut(seconds, is_heard=False)
        self.run(seconds)
        self.cluster.start("n1")
        self._wake_node(self.now())
        self.run(1.0)

    def replace_node(self, disk, *, hidden_from=()):
        """Restarts the node on a copy of its disk, or on an empty one. Some see it only after show_node()."""
        cluster = self.cluster
        cluster.crash("n1")
        if disk is None:
            cluster.lose_disk("n1")
        else:
            cluster.disks, cluster.fences, cluster.storage_ids, cluster.rights = copy.deepcopy(disk)
        for program in self.programs:
            program.cut(0.5, is_heard=False)
        self.run(0.4)
        for program in hidden_from:
            program.pause(math.inf)
        self.run(0.1)
        cluster.start("n1")
        self._wake_node(self.now())
        self.run(1.0)

    def show_node(self, programs):
        for program in programs:
            program.paused_until = 0.0
            self.at(0.0, program._step)

    # -- the network and its faults ------------------------------------------------------------------------

    def _route(self, frame):
        is_sent = frame.plane in ("request", "subscribe")
        program, arrive = self.receivers[frame.source if is_sent else frame.destination]
        if is_sent and program in self._troubled and self.rng.random() < 0.02:
            self._trouble(program)  # in the middle of a request, which a random moment would rarely hit
        if self.now() < program.cut_until and not (is_sent and program.is_heard):
            return
        when = self.now() + self.rng.uniform(*DELAY_SECONDS)
        when = program.last_frames[is_sent] = max(when, program.last_frames.get(is_sent, 0.0))
        if is_sent:
            self.at(when, lambda: (self.cluster.network.deliver(frame), self._wake_node(self.now())))
        else:
            self.at(when, partial(arrive, frame.parts[0] if frame.plane == "reply" else list(frame.parts)))

    def _trouble(self, program):
        if self.now() < program.calm_until:
            return
        seconds = self.any_seconds(0.5, LONGEST_FAULT_SECONDS)
        program.calm_until, self.faults = self.now() + seconds + 3.0, self.faults + 1
        if self.rng.random() < 0.5:
            program.pause(seconds)
        else:
            program.cut(seconds, is_heard=self.rng.random() < 0.7)

    def storm(self, seconds=40):
        """Pauses and cuts off the programs. Then it waits for their last attempts, which must end."""
        self._troubled, self.is_over = list(self.programs), False
        for _ in range(seconds // 2):
            self.run(2.0)
            self._trouble(self.rng.choice(self._troubled))
        self._troubled, self.is_over = [], True
        self.run(max(0.0, *(program.calm_until - self.now() for program in self.programs)))
        self.finish(*self.repeating)

    def close(self):
        """Ends all programs. What fails now, because its client is closed, says nothing."""
        self._troubled, self.failures = [], deque(maxlen=0)
        for program in self.programs:
            program.paused_until = 0.0
            self.at(0.0, program._step)
        self.finish(*(program.start(program.client.close) for program in self.programs))
        while tasks := [task for program in self.programs for task in asyncio.all_tasks(program.loop)]:
            for task in tasks:
                task.cancel()
            self.run(0.1)
        for program in self.programs:
            program.loop.close()


@contextmanager
def new_world(seed):
    with pytest.MonkeyPatch.context() as patch:
        world = World(seed, patch)
        try:
            yield world
        finally:
            world.close()
