"""A server whose loop is stuck ends, so that it is started again."""

import subprocess
import sys

import pytest

PROGRAM = """
import asyncio, time
from kvstore.process.loop import ending_if_stuck, new_loop

async def spins():
    while True:
        pass

async def works():
    until = time.process_time() + 1
    while time.process_time() < until:
        sum(range(10_000))
        await asyncio.sleep(0)

async def stands_still():
    time.sleep(1)

with asyncio.Runner(loop_factory=new_loop) as runner, ending_if_stuck(runner.get_loop(), 0.3):
    runner.run({}())
"""


@pytest.mark.parametrize(("name", "code"), [("spins", 1), ("works", 0), ("stands_still", 0)])
def test_only_a_loop_that_computes_without_a_turn_ends_its_process(name, code):
    command = [sys.executable, "-c", PROGRAM.format(name)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120)
    assert done.returncode == code
    assert ("event=stuck at=<string>:" in done.stderr) == bool(code)
