"""Replicas of a class go from the last release to this one, and back, while they take calls."""

import os
import signal
import subprocess
import sys
from contextlib import ExitStack

import pytest

from kvstore.testing.ports import free_ports
from tests.docs.markdown import ROOT
from tests.golden.releases import unpack_program

PROGRAM = """
import sys
from dataclasses import dataclass
from raft.replicated import Replicated, command, replicate

@dataclass
class Order:
    number: int

class Orders(Replicated):
    def __init__(self):
        self.orders = []

    @command
    def place(self, order):
        self.orders.append(order)
        return sum(each.number for each in self.orders)

name, *ports = sys.argv[1:]
members = {f"n{number}": f"tcp://127.0.0.1:{port}" for number, port in enumerate(ports, 1)}
with replicate(Orders(), name, members=members, storage=name, timeout_seconds=60) as orders:
    for line in sys.stdin:
        print(orders.place(Order(1)), flush=True)
"""


@pytest.mark.full
def test_each_replica_is_upgraded_and_rolled_back_in_turn(tmp_path):
    old, ports, running, total = unpack_program(tmp_path / "old"), [*map(str, free_ports(3))], {}, 0
    (tmp_path / "orders.py").write_text(PROGRAM)
    with ExitStack() as stack, (tmp_path / "log").open("w") as log:

        def start(name, library):
            running[name] = stack.enter_context(
                subprocess.Popen(
                    [sys.executable, "orders.py", name, *ports],
                    cwd=tmp_path,
                    env=os.environ | {"PYTHONPATH": str(library)},
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    stderr=log,
                    text=True,
                )
            )

        for name in ("n1", "n2", "n3"):
            start(name, old)
        for library in (ROOT, old, ROOT):
            for name in ("n1", "n2", "n3"):
                for process in running.values():
                    total += 1
                    print(file=process.stdin, flush=True)
                    assert process.stdout.readline() == f"{total}\n"
                if name == "n2":
                    running[name].kill()
                running[name].stdin.close()
                assert running[name].wait(60) in (0, -signal.SIGKILL)
                start(name, library)
                assert not (library is old and name == "n1") or list(tmp_path.glob("n1/wal/snapshot-*"))
    assert not [
        word for word in ("malformed", "fenced", "divergence") if word in (tmp_path / "log").read_text()
    ]
