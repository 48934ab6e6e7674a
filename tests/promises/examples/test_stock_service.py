"""The web example in three processes counts exactly, through `kill -9`, a wiped disk and an upgrade."""

import os
import re
import shutil
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from http.client import HTTPConnection

from kvstore.testing.ports import free_ports
from tests.unit.project.tree import ROOT

NAMES = ("n1", "n2", "n3")
WAIT_SECONDS = 60
NEW_COMMAND = """ = {}
        self.bookings = 0

    @command
    def book(self, key, number):
        self.bookings += 1
        return self.add(key, number)
"""


class Site:
    def __init__(self, directory):
        ports = free_ports(6)
        code = (ROOT / "examples" / "stock_service.py").read_text()
        self.code = re.sub(r":750(\d)", lambda found: f":{ports[2 + int(found[1])]}", code)
        self.ports, self.directory = dict(zip(NAMES, ports)), directory
        self.processes, self.counts, self.is_over = {}, [], False
        self.gates = {name: threading.Lock() for name in NAMES}

    def start(self, name):
        self.processes[name] = subprocess.Popen(
            [sys.executable, "-c", self.code, name, str(self.ports[name])],
            cwd=self.directory,
            env={**os.environ, "PYTHONPATH": str(ROOT)},
        )

    def kill(self, name):
        self.processes[name].kill()
        self.processes.pop(name).wait()

    def ask(self, name, method="GET", path="/stock/tea"):
        """Returns None unless the answer is 200."""
        connection = HTTPConnection("127.0.0.1", self.ports[name], timeout=WAIT_SECONDS)
        with closing(connection), suppress(ConnectionRefusedError):
            connection.request(method, path)
            with connection.getresponse() as response:
                return response.read() if response.status == 200 else None
        return None

    def load(self, name):
        while not self.is_over:
            with self.gates[name]:
                self.counts.append(self.ask(name, "POST", "/stock/tea/1"))
            time.sleep(0.01)

    def restart(self, name, *, wipes=False):
        """Only its own caller pauses. The commands of the others are under way."""
        with self.gates[name]:
            self.kill(name)
            count = len(self.counts)
            until(lambda: len(self.counts) > count + 10)
            if wipes:
                shutil.rmtree(self.directory / "stock-data" / name)
            self.start(name)
            if wipes:
                until(lambda: any(self.ask(each, "POST", f"/renew/{name}") for each in NAMES if each != name))
            until(lambda: self.ask(name))


def until(is_reached):
    deadline = time.monotonic() + WAIT_SECONDS
    while not is_reached():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def test_each_request_is_counted_once(tmp_path):
    site, pool = Site(tmp_path), ThreadPoolExecutor()
    try:
        for name in NAMES:
            site.start(name)
        until(lambda: all(map(site.ask, NAMES)))
        loads = [pool.submit(site.load, name) for name in NAMES]
        until(lambda: len(site.counts) > 30)
        site.restart("n2", wipes=True)
        for old, new in (" = {}\n", NEW_COMMAND), ("stock.add(", "stock.book("):
            assert old in site.code
            site.code = site.code.replace(old, new)
            for name in NAMES:
                site.restart(name)
        site.is_over = True
        for load in loads:
            load.result()
        assert sorted(map(int, site.counts)) == list(range(1, len(site.counts) + 1))
        assert {int(site.ask(name)) for name in NAMES} == {len(site.counts)}
    finally:
        site.is_over = True
        for name in list(site.processes):
            site.kill(name)
        pool.shutdown()
