"""`python -m tests.lab.campaigns.celery_beats --redis PROGRAM`: three beats and a worker of Celery, with
Redis.

A task is due each second, while beats are killed, ended, paused and cut off from the broker, and leaders are
killed. If a check fails, the exit code is 1 and the logs stay.
"""

import argparse
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections import Counter
from contextlib import ExitStack, suppress
from itertools import cycle
from pathlib import Path

import redis

from kvstore.client import Client
from kvstore.recipes import Jobs
from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ROOT, ProcessCluster
from tests.unit.actors.proxy import Proxy

WAIT_SECONDS = 60.0
JOB = "/jobs/shop/each second"
CUT = "beat cut off from the broker"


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


class Shop:
    """The processes of the campaign. All end with the stack."""

    def __init__(self, stack: ExitStack, directory: Path, redis_server: str) -> None:
        self._stack, self._directory = stack, directory
        self.cluster = stack.enter_context(ProcessCluster(directory))
        [port] = free_ports(1)
        url = f"redis://127.0.0.1:{port}"
        self._env = os.environ | {"SHOP_REDIS": url, "ASSENT_ENDPOINTS": ",".join(self.cluster.endpoints)}
        self._ways = [stack.enter_context(Way(f"tcp://127.0.0.1:{port}")) for _ in range(3)]
        self._start("redis", redis_server, "--bind", "127.0.0.1", "--port", str(port), "--save", "")
        self.notes = stack.enter_context(redis.Redis.from_url(url))
        self.wait_for("Redis", self._has_redis)
        self._celery(url, "worker", "--pool", "solo", "--without-mingle", "--without-gossip")
        self.beats = [self._beat(way) for way in self._ways]

    def _has_redis(self) -> bool:
        with suppress(redis.ConnectionError):
            return self.notes.ping()
        return False

    def _start(self, name: str, *words: str, **variables: str) -> subprocess.Popen[bytes]:
        with (self._directory / f"{name}.log").open("ab") as log:
            process = subprocess.Popen(words, cwd=ROOT, env=self._env | variables, stdout=log, stderr=log)
        self._stack.callback(process.wait)
        self._stack.callback(process.kill)
        return process

    def _celery(self, broker: str, *words: str) -> subprocess.Popen[bytes]:
        celery = sys.executable, "-m", "celery", "-A", "tests.lab.campaigns.celery_beats.shop"
        return self._start(words[0], *celery, *words, "--loglevel", "info", SHOP_BROKER=broker)

    def _beat(self, way: Way) -> subprocess.Popen[bytes]:
        return self._celery(way.endpoint.replace("tcp:", "redis:"), "beat", "--scheduler", "assent")

    def _said(self, text: str) -> int:
        return (self._directory / "beat.log").read_text().count(text)

    def _cut_off(self, way: Way) -> None:
        """The other beats send everything meanwhile, and this one notices both the loss and its end."""
        losses, returns = self._said("No broker"), self._said("The broker answers again")
        way.cut()
        self.let_run(12)
        self.wait_for("the beat to miss its broker", lambda: self._said("No broker") > losses)
        way.is_cut = False
        self.wait_for("the beat to find its broker", lambda: self._said("The broker answers again") > returns)

    def wait_for(self, what: str, is_met) -> None:
        self.cluster.wait_for(what, is_met, WAIT_SECONDS)

    def let_run(self, tasks: int) -> None:
        wanted = self.notes.llen("done") + tasks
        self.wait_for(f"{tasks} more tasks", lambda: self.notes.llen("done") >= wanted)

    def numbers(self, name: str) -> list[int]:
        return [int(each) for each in self.notes.lrange(name, 0, -1)]

    def harm(self, kind: str, beat: subprocess.Popen[bytes]) -> None:
        assert all(each.poll() is None for each in self.beats), "a beat has ended by itself"
        if kind == "beat killed":
            beat.kill()
            beat.wait()
        elif kind == "beat ended":
            beat.terminate()
            assert beat.wait(WAIT_SECONDS) == 0, f"SIGTERM ends a beat with {beat.returncode}"
        elif kind == "beat paused":
            beat.send_signal(signal.SIGSTOP)
            self.let_run(3)
            beat.send_signal(signal.SIGCONT)
        elif kind == CUT:
            self._cut_off(self._ways[self.beats.index(beat)])
        elif kind == "beat killed after its claim":
            self.notes.rpush("die", 1)
            self.wait_for("a beat to die", lambda: any(each.poll() is not None for each in self.beats))
        else:
            leader = self.cluster.wait_for_leader()
            self.cluster.kill(leader)
            self.let_run(2)
            self.cluster.start(leader)
        self.beats = [
            each if each.poll() is None else self._beat(way) for each, way in zip(self.beats, self._ways)
        ]


def play(shop: Shop, seconds: float) -> None:
    rng, harms = random.Random(1), Counter()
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
    with Client(shop.cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client:
        jobs = Jobs(client)
        jobs.pause(JOB)
        shop.wait_for("the end of all runs", lambda: not jobs.get(JOB).running)
        counts = jobs.get(JOB).counts
    shop.wait_for("the worker", lambda: shop.notes.llen("done") >= counts["ok"])
    done, lost = shop.numbers("done"), shop.numbers("lost")
    due = set(range(min(done), max(done) + 1))
    print(", ".join(f"{number} times {kind}" for kind, number in harms.items()))
    print(f"{len(due)} due times: {len(done)} tasks done, {len(done) - len(set(done))} of them twice")
    print(f"{len(lost)} lost on purpose, {len(due - {*done, *lost})} others not sent; the job shows {counts}")
    assert len(done) == len(set(done)), "a task was sent twice"
    assert lost and not set(lost) & set(done), "a lost run was repeated"
    assert counts["died"] >= len(lost), "a lost run is not shown"
    # A cut may come between a claim and its send, and so costs one run at most.
    assert counts["failed"] <= harms[CUT], "a beat without a broker went on claiming"
    assert len(done) + len(lost) <= sum(counts.values())


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python -m tests.lab.campaigns.celery_beats", description=__doc__.split("\n")[0]
    )
    parser.add_argument("--redis", default="redis-server", help="its program; by default in the PATH")
    parser.add_argument("--seconds", type=float, default=120.0)
    options = parser.parse_args()
    directory = Path(tempfile.mkdtemp(prefix="assent-celery-"))
    print(f"The logs are in {directory} until the checks have passed", flush=True)
    with ExitStack() as stack:
        play(Shop(stack, directory, options.redis), options.seconds)
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
