"""A timed node logs its long turns, and they are read back."""

import subprocess
import sys

from bench.deployed.programs import ROOT
from bench.timed_node import long_turns


def test_a_timed_turn_logs_its_processor_time():
    program = """
import logging, sys, time
from types import SimpleNamespace
from actors import System
from actors.histogram import Histogram
from bench.timed_node import time_turns
from kvstore.process.logs import KeyValueFormatter

handler = logging.StreamHandler(sys.stdout)
handler.setFormatter(KeyValueFormatter("n1"))
logging.basicConfig(level="INFO", handlers=[handler])
System.turn = lambda system, seconds: system.turn_seconds.observe(seconds)
time.thread_time = iter([0, 1, 1.25]).__next__
time_turns()
for seconds in (0.05, 0.5):
    System.turn(SimpleNamespace(turn_seconds=Histogram()), seconds)
"""
    ended = subprocess.run([sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True)
    assert [each[2:] for each in long_turns("n1", ended.stdout)] == [(0.5, 0.25, 0)], ended.stderr
