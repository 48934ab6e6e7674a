"""Each fact that a campaign judges is broken once, and its judge has to complain."""

from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from random import Random

import pytest

from tests.lab.campaigns.endurance.journal import (
    BEGUN,
    DONE,
    FAILED,
    OWED,
    SUCCEEDED,
    Journal,
    Reader,
    Record,
)
from tests.lab.campaigns.endurance.judges import (
    GRACE_SECONDS,
    TOLERATED,
    Calls,
    Doctor,
    Jobs,
    Truth,
    untruths,
    wrongly_restored,
)
from tests.lab.campaigns.endurance.program import SHRINKING
from tests.lab.campaigns.endurance.runbooks import RUNBOOKS, in_random_order
from tests.lab.campaigns.endurance.times import CALL_SECONDS
from tests.lab.clock import Clock
from tests.lab.growth import MIB, Growth

GET = Record("c", BEGUN, "get")


class TimedCalls(Calls):
    def __init__(self) -> None:
        super().__init__(Clock())

    def look(self, records: list[Record], seconds: float) -> Iterator[str]:
        self._clock.advance(seconds)
        return super().look(records)


def passing(calls: TimedCalls, seconds: float) -> list[str]:
    return [complaint for _ in range(round(4 * seconds)) for complaint in calls.look([], 0.25)]


def test_a_call_that_outlasts_its_deadline_is_named_once() -> None:
    calls = TimedCalls()
    assert not list(calls.look([GET, Record("other", BEGUN, "put"), Record("other", SUCCEEDED)], 0.25))
    assert not passing(calls, CALL_SECONDS + GRACE_SECONDS)
    [complaint] = passing(calls, 100)
    assert "c: get still hangs" in complaint and calls.has_hung


def test_a_call_that_fails_is_named() -> None:
    assert list(TimedCalls().look([GET, Record("c", FAILED, "NoLeader")], 0.25)) == [
        "c: get failed with NoLeader"
    ]


def test_a_machine_that_stands_still_excuses_only_the_calls_of_that_time() -> None:
    calls = TimedCalls()
    assert not [*calls.look([GET], 0.25), *calls.look([], 1000), *calls.look([Record("c", FAILED)], 0.25)]
    assert calls.excused == 1
    assert list(calls.look([GET, Record("c", FAILED)], 0.25))


def test_a_job_that_runs_twice_is_named_and_one_that_never_runs_stays_owed() -> None:
    jobs = Jobs()
    early = [Record("b", DONE, "job 1"), Record("a", OWED, "job 1"), Record("a", OWED, "job 2")]
    assert not list(jobs.look(early))
    assert list(jobs.look([Record("a", DONE, "job 1")])) == ["job 1 ran twice: at b, and at a"]
    assert jobs.owed == {"job 2"}


def findings(*warned: str) -> list[dict[str, str]]:
    checks = ("quorum", "archive", "alarm", "disk syncs")
    return [{"result": "warning" if each in warned else "ok", "check": each, "found": ""} for each in checks]


@pytest.mark.parametrize(
    ("said", "truth", "is_right"),
    [
        (findings(), Truth(), True),
        (findings("disk syncs"), Truth(), True),
        (findings("archive", "alarm"), Truth(["archive"], ["alarm"]), True),
        (findings(), Truth(["archive"]), False),
        (findings("archive"), Truth(), False),
        (findings("archive", "quorum"), Truth(["archive"]), False),
        ([], Truth(), False),
    ],
)
def test_doctor_has_to_say_ok_exactly_when_that_is_so(said, truth: Truth, is_right: bool) -> None:
    assert (not untruths(said, truth)) is is_right


def test_doctor_may_tell_of_a_passing_election_but_not_stay_wrong() -> None:
    doctor, wrong = Doctor(), findings("quorum")
    said = [wrong, wrong, findings(), wrong, wrong, wrong, wrong]
    assert [len(list(doctor.look(each, Truth()))) for each in said] == [0, 0, 0, 0, 0, 1, 0]


def test_an_archive_has_to_restore_each_key_as_it_is() -> None:
    one, other = {"key": "a", "value": "1", "version": 1}, {"key": "b", "value": "2", "version": 1}
    assert not list(wrongly_restored([one, other], [one, other]))
    for restored in ([one], [one, other | {"version": 2}], [one, other, other | {"key": "c"}]):
        assert list(wrongly_restored([one, other], restored))
    assert list(wrongly_restored([], []))


def grown(what: str, amounts: list[int]) -> list[str]:
    growth = Growth(**TOLERATED)
    for amount in amounts:
        growth.add("n1", 1, {what: amount})
    assert list(growth.table())
    return list(growth.complaints())


@pytest.mark.parametrize(
    ("what", "step"), [("memory", MIB), ("descriptors", 1), ("threads", 1), ("disk", MIB)]
)
def test_what_only_grows_is_named_and_what_warms_up_or_swings_is_not(what: str, step: int) -> None:
    [complaint] = grown(what, [step * number for number in range(100)])
    assert f"n1 grows in {what}" in complaint
    assert not grown(what, [step * min(number, 40) for number in range(100)])
    assert not grown(what, [step * 50 * (number > 70) + number // 25 for number in range(100)])
    assert not grown(what, [5 * step * (number % 20) for number in range(100)])


def test_the_journal_gives_each_whole_line_once(tmp_path: Path) -> None:
    reader = Reader(path := tmp_path / "journal")
    with Journal(path, "c").call("get"):
        assert reader.news() == [GET]
        raise KeyError
    with path.open("ab", buffering=0) as file:
        file.write(b'["c", "beg')
        assert reader.news() == [Record("c", FAILED, "KeyError()")]
        assert reader.news() == []
        file.write(b'un", "get"]\n')
    assert reader.news() == [GET]


def test_each_runbook_is_played_even_if_no_time_is_left() -> None:
    assert set(in_random_order(list(RUNBOOKS), Random(1), lambda: -1)) == set(RUNBOOKS)


def test_the_product_still_has_the_times_that_a_short_campaign_shrinks() -> None:
    assert all(hasattr(import_module(module), name) for _, module, name in SHRINKING)
