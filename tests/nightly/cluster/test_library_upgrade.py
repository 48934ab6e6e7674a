"""Replicas of a released library are upgraded one by one under load, and then one loses its disk."""

import json
import os
import select
import shutil
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count
from pathlib import Path

import pytest

from tests.harness.process_cluster import ROOT
from tests.harness.waiting import wait_for
from tests.promises.golden.releases import unpack_data, unpack_program
from tests.system.cluster import replica_program

NAMES = "n1", "n2", "n3"
WAIT_SECONDS = 90


class Replicas:
    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._members = {name: f"ipc://{name}.peer" for name in NAMES}  # as in the recorded directories
        self._locks = {name: threading.Lock() for name in NAMES}
        self._numbers = count()
        self.running: dict[str, subprocess.Popen[str]] = {}
        self.acknowledged: list[str] = []

    def start(self, name: str, program: Path = ROOT) -> None:
        self.running[name] = subprocess.Popen(
            [sys.executable, "-P", replica_program.__file__, name, name, json.dumps(self._members)],
            env={**os.environ, "PYTHONPATH": str(program)},
            cwd=self._directory,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def stop(self, name: str) -> None:
        with self._locks[name]:
            self.running[name].communicate(timeout=WAIT_SECONDS)
            assert self.running.pop(name).returncode == 0

    def ask(self, name: str, verb: str, word: str = ""):
        with self._locks[name]:
            if (process := self.running.get(name)) is None:
                return None
            print(json.dumps([verb, word]), file=process.stdin, flush=True)
            assert select.select([process.stdout], [], [], WAIT_SECONDS)[0], f"{name} does not answer"
            return json.loads(process.stdout.readline())

    def ask_leader(self, verb: str, word: str) -> bool:
        return any(self.ask(name, verb, word) for name in NAMES)

    def let_lead(self, name: str) -> None:
        wait_for(lambda: self.ask_leader("hand over", name) and self.ask(name, "leads"), f"{name} to lead")

    @contextmanager
    def load(self) -> Iterator[None]:
        is_over = threading.Event()

        def write() -> None:
            while not is_over.wait(0.005):
                if self.ask_leader("add", word := str(next(self._numbers))):
                    self.acknowledged.append(word)

        with ThreadPoolExecutor(1) as threads:
            writing = threads.submit(write)
            try:
                yield
            finally:
                is_over.set()
                writing.result()

    def await_writes(self) -> None:
        goal = len(self.acknowledged) + 50
        wait_for(lambda: len(self.acknowledged) >= goal, "more writes")

    def check(self, name: str) -> None:
        before = set(self.acknowledged)
        assert before <= set(wait_for(lambda: self.ask(name, "read"), f"a read at {name}"))

    def check_each_as_leader(self) -> None:
        for name in NAMES:
            self.let_lead(name)
            self.check(name)

    def await_ids(self) -> dict[str, int]:
        def agreed() -> dict[str, int] | None:
            first, *others = (self.ask(name, "ids") for name in NAMES)
            return first if others == [first] * 2 and all(map(first.get, NAMES)) else None

        return wait_for(agreed, "three voters with storage ids")


@pytest.fixture
def replicas(tmp_path: Path) -> Iterator[Replicas]:
    yield (replicas := Replicas(tmp_path))
    for process in replicas.running.values():
        process.kill()
        process.communicate()


def test_upgraded_replicas_keep_their_storage_ids_and_a_wiped_disk_loses_nothing(replicas, tmp_path):
    released = unpack_program(tmp_path / "released")
    for name in NAMES:
        replicas.start(name, released)
    with replicas.load():
        replicas.await_writes()
        for name in NAMES:
            replicas.check(name)
        for name in NAMES:
            replicas.stop(name)
            replicas.await_writes()
            replicas.start(name)
            replicas.check(name)
            for leader in (name, "n3"):  # each release leads the other
                replicas.let_lead(leader)
                replicas.await_writes()
        check_a_wiped_disk(replicas, tmp_path)
    replicas.check_each_as_leader()


def test_replicas_on_data_of_0_5_get_their_storage_ids_and_a_wiped_disk_loses_nothing(replicas, tmp_path):
    """That release recorded no ids. Its replicas have added 50 words."""
    unpack_data("replicas-0.5.0", tmp_path)
    replicas.acknowledged += (f"old{number}" for number in range(50))
    for name in NAMES:
        replicas.start(name)
    with replicas.load():
        check_a_wiped_disk(replicas, tmp_path)
    replicas.check_each_as_leader()


def check_a_wiped_disk(replicas: Replicas, directory: Path) -> None:
    before = replicas.await_ids()
    replicas.stop("n1")
    replicas.await_writes()
    replicas.stop("n2")
    replicas.stop("n3")

    # Only n2 has the last writes now, so the other two must not serve.
    shutil.rmtree(directory / "n3")
    replicas.start("n1")
    replicas.start("n3")
    assert [replicas.ask(name, "read") for name in ("n3", "n1")] == [None, None]
    replicas.start("n2")
    replicas.await_writes()
    wait_for(lambda: replicas.ask_leader("renew", "n3"), "the renewal")
    assert replicas.await_ids()["n3"] != before["n3"]
