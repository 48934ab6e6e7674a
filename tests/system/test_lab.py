"""Two minutes of the lab. They judge what was right or wrong, and never how long anything took."""

import itertools
import time
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.harness.waiting import WaitedInVain
from tests.lab.faults import Fault
from tests.lab.hosts import warn_if_missing
from tests.lab.judge import Evidence, no_silent_watch
from tests.lab.records import Round, read_round
from tests.lab.report import Report
from tests.lab.run import SPARED_ROUNDS, Settings, lab_run
from tests.lab.world import World, open_lab

SECONDS = 30.0
MAX_LOOKS = 600  # at the histories, two a second. It only ends a test that hangs


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_clients_see_no_wrong_answer_while_everything_breaks(tmp_path: Path, seed: int) -> None:
    heard: list[Report] = []
    with lab_run(tmp_path, Settings(seed, SECONDS, round_seconds=SECONDS / 2), heard.append) as run:
        warn_if_missing(run.reason)
        report = run.play()
    assert not report.complaints, "\n".join([*report.complaints, f"again: make lab MINUTES=1 SEED={seed}"])
    assert len(heard) == report.rounds > 1
    assert (
        report.faults
        and report.operations["put"]
        and report.operations["event"]
        and report.operations["etcd"]
        and report.operations["json"]
    )


class Complained(Exception):
    """Ends a run that has shown what it was to show."""


@pytest.mark.nightly
def test_clients_with_a_bug_are_seen(tmp_path: Path) -> None:
    """From the call of a client to the verdict, nothing hides a stale read."""

    def end_with_a_complaint(report: Report) -> None:
        if report.complaints:
            raise Complained(*report.complaints)

    settings = Settings(1, 120.0, round_seconds=3.0, isolated=False, clients="tests.lab.stale_clients")
    with lab_run(tmp_path, settings, end_with_a_complaint) as run, pytest.raises(Complained) as seen:
        run.play()
    assert "is not linearizable" in str(seen.value)
    assert list(tmp_path.glob("*.changes")) and list(tmp_path.glob("*.history")), "nobody could find out why"


@pytest.mark.nightly
def test_a_proxy_that_ignores_require_leader_is_seen_and_no_other_one(tmp_path: Path) -> None:
    """Two hosts are cut from the nodes, one after the other. Each cut lasts until it has had its effect."""

    def wait_for(what: str, is_there: Callable[[Round], object]) -> None:
        for _ in range(MAX_LOOKS):
            if is_there(read_round(tmp_path.glob("*.history"))):
                return
            time.sleep(0.5)
        pytest.fail(f"waited for {what}, in vain")

    def was_told(found: Round) -> bool:
        return any(call.error == "NoLeader" and "proxy of n2" in call.message for call in found.calls)

    def trouble() -> None:
        wait_for("all proxies", lambda found: len({each.name for each in found.silences}) == 3)
        heal = run.nemesis.cut_from_nodes("n2")
        wait_for("the end of a watch", was_told)
        heal()
        heal = run.nemesis.cut_from_nodes("n1")
        wait_for("a silent watch", lambda found: no_silent_watch(Evidence(b"/lab/1", 1, [], found)))
        heal()

    settings = Settings(1, 0.0, pause_seconds=0.1, proxies={"n1": "tests.lab.deaf_proxy"})
    with lab_run(tmp_path, settings, lambda _: None) as run:
        warn_if_missing(run.reason)
        run.play_round(trouble if run.is_isolated else lambda: None, is_last=False)
    assert bool(run.report.complaints) == run.is_isolated
    assert all("silent watches: the watch at the proxy of n1" in each for each in run.report.complaints)


def test_a_machine_that_stands_still_uses_up_no_patience(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The nodes stood still, too. Whatever the clock says, the run looks again."""
    hours = itertools.count(0, 3600)
    monkeypatch.setattr(
        "tests.lab.world.time", SimpleNamespace(monotonic=lambda: next(hours), sleep=lambda _: None)
    )
    with open_lab(tmp_path, isolated=False) as lab:
        world, looks = World(lab, tmp_path), iter([0, 0, 7])
        assert world.until(lambda: next(looks), "a revision") == 7
        with pytest.raises(WaitedInVain, match="in vain for a revision"):
            world.until(lambda: 0, "a revision")


def test_a_silence_belongs_to_its_cause_or_to_all_that_came_at_once() -> None:
    faults = [Fault("pause", "n1", 4.0, 5.0), Fault("kill", "n1", 1.0, 2.0), Fault("resets", "n2", 8.0, 9.0)]
    for one_at_a_time in (True, False):
        report = Report()
        report.add_faults(faults, [(1.5, 4.5), (6.0, 7.0)], one_at_a_time=one_at_a_time)
        assert report.faults.total() == 3
        longest, none = report.alone, report.among_others
        if not one_at_a_time:
            longest, none = none, longest
        assert longest == {"kill": 3.0, "pause": 0.0 if one_at_a_time else 3.0, "resets": 0.0}
        assert none == {}


def grown(what: str, amounts: list[int], *, life_length: int = 1000) -> list[str]:
    growth = Report().growth
    for number, amount in enumerate(amounts):
        growth.add("n1", number // life_length, {what: amount})
    return list(growth.complaints())


@pytest.mark.parametrize(("what", "step"), [("descriptors", 1), ("memory", 1 << 21)])
def test_a_process_that_only_grows_is_named(what: str, step: int) -> None:
    rising = [step * number for number in range(40)]
    [complaint] = grown(what, rising)
    assert what in complaint and "n1" in complaint
    assert not grown(what, [5 * step] * 40)
    assert not grown(what, rising, life_length=10)


def test_connections_that_come_and_go_are_no_leak_and_hide_none():
    seen = [87, 100, 111, 102, 116, 88, 105, 130, 91, 107, 101, 122, 119, 104]  # of a client process
    assert not grown("descriptors", seen)
    # A connection has four descriptors. One is lost in each round that the process is spared.
    life = (seen * 3)[:SPARED_ROUNDS]
    assert not grown("descriptors", life)
    assert grown("descriptors", [each + 4 * number for number, each in enumerate(life)])
    # A steady process may not even lose one descriptor in a round.
    assert grown("descriptors", [70 + number % 5 + number for number in range(SPARED_ROUNDS)])
