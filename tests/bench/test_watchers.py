"""The benchmark of many watchers: what counts as missed, and a small run of it."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
import zmq

from bench import harness, watchers
from bench.harness import exit_code
from bench.watcher_processes import BareWatcher, Heard, Reader
from bench.watchers import Run
from kvstore.protocol.watch import encode_events, encode_stream_header


def test_an_event_that_one_watcher_missed_and_slow_puts_are_judged() -> None:
    def turn(speed: float, memory_mib: int, heard: list[Heard]) -> Run:
        return Run(speed, [100 << 20, memory_mib << 20], 1.5, 100, 10.0, heard)

    without = [turn(10_000.0, 100, []) for _ in range(3)]
    heard = [Heard(500, 100, 0, 0, 2, 1.0, [0.001, 0.002]), Heard(500, 100, 0, 0, 0, 1.0, [0.003, 0.004])]
    having = [turn(speed, memory, heard) for speed, memory in ((7_100.0, 102), (9_999.0, 105), (1.0, 104))]
    rows = {each.name: each for each in watchers.rows_of(without, having)}
    assert exit_code(list(rows.values())) == 0
    assert rows["watchers node memory"].value == 5.0 and rows["watchers gaps"].value == 6
    assert rows["watchers delay p99"].value == 4.0 and rows["put beside watchers"].ratio == 0.71
    assert rows["watchers events a message"].value == 5.0 and rows["watchers deliveries"].value == 100.0
    for missed, speed in ((1, 7_100.0), (0, 6_900.0)):
        heard[0].missed = missed
        assert exit_code(watchers.rows_of(without[:1], [turn(speed, 100, heard)])) == 1


Event = tuple[int, int]
"""Revision, and a time."""


def sent(sequence: int, revision: int, *events: Event) -> tuple[bytes, bytes]:
    bodies = [(0, b"/watched/1", b"%d.0 ..." % due, 1, changed, 1, 0) for changed, due in events]
    return encode_stream_header(7, sequence, revision), encode_events(bodies)


@pytest.mark.parametrize(
    ("last", "gaps", "disorder", "events"),
    [
        (sent(2, 6, (5, 0), (6, 0)), 0, 0, 4),
        (sent(2, 4), 1, 0, 2),
        (sent(3, 6, (5, 0), (6, 0)), 1, 0, 4),
        (sent(2, 6, (4, 0), (6, 0)), 0, 1, 4),
        (sent(2, 6, (6, 0), (5, 0)), 0, 2, 4),
        (sent(2, 6, (6, 0), (6, 0)), 0, 1, 4),
        (sent(1, 4, (3, 0), (4, 0)), 1, 1, 4),
    ],
    ids=["good", "lost", "lost before", "told twice", "out of order", "twice in one", "sent twice"],
)
def test_a_bare_watcher_sees_what_is_wrong_though_another_has_had_the_message(
    last: tuple[bytes, bytes], gaps: int, disorder: int, events: int
) -> None:
    read = Reader().read
    with zmq.Context() as context, context.socket(zmq.PUB) as silent:
        silent.bind("inproc://silent")  # libzmq may crash when a context ends with such an endpoint unbound
        for _ in range(2):
            watcher = BareWatcher(context, "inproc://silent", b"")
            for header, packed in (sent(0, 2), sent(1, 4, (3, 0), (4, 0)), sent(1, 4), last):
                watcher.hear(read(header, packed), [])
            assert (watcher.gaps, watcher.disorder, watcher.events) == (gaps, disorder, events)
            watcher.socket.close()


def test_a_message_is_known_again_only_if_each_byte_is_the_same() -> None:
    reader = Reader()
    header, packed = sent(1, 4, (3, 10), (4, 20))
    message = reader.read(header, packed)
    assert reader.read(bytes(bytearray(header)), bytes(bytearray(packed))) is message
    other = reader.read(*sent(1, 4, (3, 10), (4, 30)))
    assert (message.due, other.due) == (20.0, 30.0)


@pytest.mark.parametrize("kind", ["bare", "clients"])
def test_a_small_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], kind: str
) -> None:
    latest = tmp_path / "latest.json"
    monkeypatch.setattr(watchers, "write_rows", lambda rows: harness.write_rows(rows, latest))
    options = ["--watchers", "6", "--processes", "2", "--seconds", "1", "--puts", "200", "--rate", "50"]
    options += ["--rounds", "1", *(["--clients"] if kind == "clients" else [])]
    watchers.main([*options, "--directory", str(tmp_path)])
    rows = {each["name"]: each["value"] for each in json.loads(latest.read_text())}
    assert rows["watchers events missed"] == rows["watchers out of order"] == 0
    assert rows["put beside watchers"] > 0
    assert f"6 {kind}" in capsys.readouterr().out
