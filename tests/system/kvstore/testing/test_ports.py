"""Free ports: two programs that look for some at the same time never find the same."""

import subprocess
import sys

from kvstore.testing.ports import BLOCK_SIZE, free_ports, own_ports
from tests.unit.project.tree import ROOT

PROGRAM = """
import os, sys
from kvstore.testing.ports import own_ports
own_ports()
child = os.fork()
if not child:
    print(own_ports()[0], flush=True)
    os._exit(0)
os.wait()
print(own_ports()[0], flush=True)
sys.stdin.readline()
"""


def test_processes_have_blocks_of_their_own_also_after_a_fork():
    programs = [
        subprocess.Popen(
            [sys.executable, "-c", PROGRAM],
            cwd=ROOT,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        for _ in range(3)
    ]
    try:
        starts = [own_ports()[0]]
        for program in programs:
            child, parent = (int(program.stdout.readline()) for _ in range(2))
            assert child != parent
            starts.append(parent)
        assert len(set(starts)) == 4 and all(start % BLOCK_SIZE == 1 for start in starts)
    finally:
        for program in programs:
            program.communicate("\n", timeout=20)


def test_a_port_is_long_unused_before_it_is_given_again():
    found = [port for _ in range(40) for port in free_ports(3)]
    assert len(set(found)) == 120 and set(found) <= set(own_ports())
