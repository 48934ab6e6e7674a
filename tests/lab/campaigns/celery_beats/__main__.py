"""`python -m tests.lab.campaigns.celery_beats --redis PROGRAM`: three beats and a worker of Celery, with
Redis.

A task is due each second, while beats are killed, ended, paused and cut off from the broker, and leaders are
killed. If a check fails, the exit code is 1 and the logs stay.
"""

import random
import socket
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from itertools import cycle
from pathlib import Path

import redis

from kvstore.client import Client
from kvstore.recipes import Jobs
from kvstore.testing.ports import free_ports
from tests.lab.command import Command
from tests.lab.hosts import Lab
from tests.lab.judge import Once
from tests.lab.processes import Supervised
from tests.lab.world import PYTHON, World, open_lab
from tests.unit.actors.proxy import Proxy

WAIT_SECONDS = 60.0
APPS = "apps"
JOB = "/jobs/shop/each second"
CUT = "beat cut off from the broker"
LOST, FAILED, FOUND = "No broker", "Couldn't apply scheduled task", "The broker answers again"  # in the log


class Way(Proxy):
    """The way from one beat to the broker."""

    is_cut = False

    def cut(self) -> None:
        self.is_cut = True
        for each in list(self._sockets):
            with suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)

    def _connect(self) -> socket.socket:
        if self.is_cut:
            raise ConnectionRefusedError
        return super()._connect()


class Shop(World):
    """The processes of the campaign. Its own connections end with the stack."""

    def __init__(self, lab: Lab, directory: Path, stack: ExitStack, redis_server: str) -> None:
        super().__init__(lab, directory, flags=())
        self.begin()
        [port] = free_ports(1)
        self._url = f"redis://127.0.0.1:{port}"
        self._ways = [stack.enter_context(Way(f"tcp://127.0.0.1:{port}")) for _ in range(3)]
        self.start(APPS, "redis", redis_server, "--bind", "127.0.0.1", "--port", port, "--save", "")
        self.notes = stack.enter_context(redis.Redis.from_url(self._url))
        self.until(self._has_redis, "Redis")
        self._celery(self._url, "worker", "--pool", "solo", "--without-mingle", "--without-gossip")
        brokers = [way.endpoint.replace("tcp:", "redis:") for way in self._ways]
        self.beats = [self._celery(broker, "beat", "--scheduler", "assent") for broker in brokers]

    def _has_redis(self) -> bool:
        with suppress(redis.ConnectionError):
            return self.notes.ping()
        return False

    def _celery(self, broker: str, *words: str) -> Supervised:
        env = "env", f"SHOP_REDIS={self._url}", f"SHOP_BROKER={broker}", f"ASSENT_ENDPOINTS={self.endpoints}"
        celery = *PYTHON, "celery", "-A", "tests.lab.campaigns.celery_beats.shop"
        return self.start(APPS, words[0], *env, *celery, *words, "--loglevel", "info")

    def _said(self, text: str) -> int:
        return (self.directory / "beat.log").read_text().count(text)

    def _cut_off(self, way: Way) -> None:
        """The other beats send everything meanwhile, and this one notices both the loss and its end.

        If the cut meets its send, it logs that failure instead. It then leaves all runs to the others, and so
        does not ask the broker again.
        """
        losses, failures, returns = map(self._said, (LOST, FAILED, FOUND))
        way.cut()
        self.let_run(12)
        self.until(
            lambda: self._said(LOST) > losses or self._said(FAILED) > failures, "the beat to miss its broker"
        )
        way.is_cut = False
        if self._said(FAILED) == failures:
            self.until(lambda: self._said(FOUND) > returns, "the beat to find its broker")

    def let_run(self, tasks: int) -> None:
        wanted = self.notes.llen("done") + tasks
        self.until(lambda: self.notes.llen("done") >= wanted, f"{tasks} more tasks")

    def numbers(self, name: str) -> list[int]:
        return [int(each) for each in self.notes.lrange(name, 0, -1)]

    def harm(self, kind: str, beat: Supervised) -> None:
        assert all(each.exit_code() is None for each in self.beats), "a beat has ended by itself"
        if kind == "beat killed":
            beat.restart()
        elif kind == "beat ended":
            code = self.terminate(beat)
            assert code == 0, f"SIGTERM ends a beat with {code}"
            beat.start()
        elif kind == "beat paused":
            beat.pause()
            self.let_run(3)
            beat.resume()
        elif kind == CUT:
            self._cut_off(self._ways[self.beats.index(beat)])
        elif kind == "beat killed after its claim":
            self.notes.rpush("die", 1)
            self.until(lambda: any(each.exit_code() is not None for each in self.beats), "a beat to die")
        else:
            (leader := self.nodes.by_name[self.leader()]).kill()
            self.let_run(2)
            leader.start()
        for each in self.beats:
            if each.exit_code() is not None:
                each.restart()


def strike_and_judge(shop: Shop, seed: int, seconds: float) -> Iterator[str]:
    rng, harms = random.Random(seed), Counter()
    kinds = cycle(
        ["beat killed after its claim", CUT, "beat killed", "beat paused", "leader killed", "beat ended"]
    )
    shop.let_run(3)
    ends_at = time.monotonic() + seconds
    while time.monotonic() < ends_at:
        harms[kind := next(kinds)] += 1
        time.sleep(rng.random())
        shop.harm(kind, rng.choice(shop.beats))
        shop.let_run(5)
    with Client(shop.endpoints.split(","), timeout_seconds=WAIT_SECONDS) as client:
        jobs = Jobs(client)
        jobs.pause(JOB)
        shop.until(lambda: not jobs.get(JOB).running, "the end of all runs")
        counts = jobs.get(JOB).counts
    shop.until(lambda: shop.notes.llen("done") >= counts["ok"], "the worker")
    done, lost = shop.numbers("done"), shop.numbers("lost")
    due = set(range(min(done), max(done) + 1))
    print(", ".join(f"{number} times {kind}" for kind, number in harms.items()))
    print(f"{len(due)} due times: {len(done)} tasks done, {len(done) - len(set(done))} of them twice")
    print(f"{len(lost)} lost on purpose, {len(due - {*done, *lost})} others not sent; the job shows {counts}")
    fates = [*((each, "the worker") for each in done), *((each, "a beat that died") for each in lost)]
    yield from Once().look((f"the task of {second}", who) for second, who in fates)
    problems = {
        "no run was lost on purpose": not lost,
        "a lost run is not shown": counts["died"] < len(lost),
        # A cut may come between a claim and its send, and so costs one run at most.
        "a beat without a broker went on claiming": counts["failed"] > harms[CUT],
        "a run is not counted": len(fates) > sum(counts.values()),
    }
    yield from (problem for problem, is_found in problems.items() if is_found)


def main() -> int:
    command = Command("tests.lab.campaigns.celery_beats", __doc__, minutes=2)
    command.add_argument("--redis", default="redis-server", help="its program; by default in the PATH")
    options = command.parse_args()

    def play(seed: int, directory: Path) -> list[str]:
        with open_lab(directory, APPS, isolated=False) as lab, ExitStack() as stack:
            shop = Shop(lab, directory, stack, options.redis)
            return [*strike_and_judge(shop, seed, 60 * options.minutes), *shop.complaints_of_processes()]

    return command.play(play, options.seed)


if __name__ == "__main__":
    sys.exit(main())
