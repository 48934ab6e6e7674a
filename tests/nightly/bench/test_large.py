"""The benchmark of large stores: which rows have a goal, and what it reads from the nodes' logs."""

import subprocess
import sys

from bench.deployed.programs import ROOT
from bench.large.__main__ import keeping_logs, rows_of
from bench.large.logs import Logs
from bench.large.run import SHAPES
from bench.large.sides import Assent

OURS = [{"restart": 10.0, "long turns of a leader": 0}, {"restart": 14.0, "long turns of a leader": 1}]


def test_the_stores_for_writes_have_goals_for_overwrites_written_bytes_and_backup():
    figures = {"puts of 32 callers": 1.0, "puts of 8 callers": 1.0, "written": 1.0, "backup": 1.0}
    for name in ("1k", "40k", "400k"):
        rows = rows_of(SHAPES[name], [figures], [figures], "etcd")
        assert [each.target for each in rows] == [None, 0.9, 1.3, 1.0]


def test_means_are_compared_and_only_the_whole_store_has_goals():
    restart, turns = rows_of(SHAPES["objects"], OURS, [{"restart": 16.0}], "etcd")
    assert (restart.ratio, restart.verdict, turns.peer, turns.verdict) == (0.75, "reached", None, "missed")
    tenth = rows_of(SHAPES["objects"].scaled(0.1), OURS, [], None)
    assert [(each.name, each.verdict) for each in tenth] == [
        ("20,000 of 10 KiB: restart", ""),
        ("20,000 of 10 KiB: long turns of a leader", ""),
    ]


def logs_of(**lines):
    """Each line is the second of its time and its message."""
    return Logs.parse(
        {
            node: "".join(f"2027-01-01T12:00:{at:06.3f}Z INFO {node} any {message}\n" for at, message in own)
            for node, own in lines.items()
        }
    )


def role(name, term):
    return f"role={name} term={term} leader=none"


def turn(seconds, processor, sync=0):
    return f"event=long_turn seconds={seconds} processor={processor} sync={sync}"


def test_long_turns_are_counted_by_processor_time_and_apart_for_a_leader():
    logs = logs_of(
        n1=[
            (1, turn(0.5, 0.11)),
            (2, role("leader", 1)),
            (3, turn(0.9, 0.02)),
            (4, turn(0.5, 0.12)),
            (5, role("follower", 2)),
            (5.1, turn(0.5, 0.13)),  # the node still led when this turn began
            (7, turn(0.5, 0.14)),
        ],
        n2=[(5, role("leader", 2)), (6, "event=starting data_dir='n2'"), (8, turn(0.5, 0.15))],
    )
    assert [each.processor_seconds for each in logs.long_turns(of_leader=True)] == [0.12, 0.13]
    assert [each.processor_seconds for each in logs.long_turns(of_leader=False)] == [0.11, 0.14, 0.15]


def test_each_election_after_the_first_has_its_cause():
    logs = logs_of(
        n1=[(1, role("leader", 1)), (2, turn(0.9, 0.9)), (11, turn(2, 0.01, 1.9)), (11, role("follower", 2))],
        n2=[(10, role("leader", 2)), (20, role("follower", 2)), (22, role("candidate", 3))],
        n3=[(21, turn(3, 2.5)), (23, role("leader", 4)), (40, role("follower", 5))],
    )
    assert [each.partition(" UTC: ")[2] for each in logs.elections(1.0)] == [
        "the leader n1 was not heard; "
        "n1 had a turn of 2.00 s, with 0.01 s of processor time and 1.90 s in syncs",
        "the leader n2 stepped down; "
        "n3 had a turn of 3.00 s, with 2.50 s of processor time and 0.00 s in syncs",
        "nobody won term 3",
        "the leader n3 was not heard; no node had a long turn, so suspect a stall of the machine",
    ]


def test_a_timed_turn_logs_its_processor_time():
    program = """
import logging, sys, time
from types import SimpleNamespace
from actors import System
from actors.histogram import Histogram
from bench.large.timed_node import time_turns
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
    assert [each[2:] for each in Logs.parse({"n1": ended.stdout}).turns] == [(0.5, 0.25, 0)], ended.stderr


def test_the_kept_logs_of_real_nodes_name_the_leader_that_was_replaced(tmp_path):
    with keeping_logs(tmp_path, tmp_path / "kept") as directory, Assent(directory) as cluster:
        leader = cluster.wait_for_leader()
        cluster.kill(leader)
        cluster.wait_for_leader()
    logs = Logs.parse({log.stem: log.read_text() for log in (tmp_path / "kept").iterdir()})
    assert any(f"the leader {leader} " in cause for cause in logs.elections(1.0))
