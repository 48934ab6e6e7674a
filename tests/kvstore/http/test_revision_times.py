"""When revisions came, as far as somebody looked."""

from __future__ import annotations

from kvstore.http.revision_times import KEPT_SECONDS, Moment, RevisionTimes


def test_a_revision_came_when_one_as_high_was_first_told():
    times = RevisionTimes()
    for second, revision in enumerate([10, 10, 12, 11, 15]):
        times.add(revision, 100.0 + second)
    assert times.moment(11) == times.moment(12) == Moment(102.0, is_exact=True)
    assert times.moment(15) == Moment(104.0, is_exact=True)
    assert times.moment(16) is None


def test_what_was_there_at_the_first_look_came_earlier():
    times = RevisionTimes()
    assert times.moment(1) is None
    times.add(10, 100.0)
    assert times.moment(10) == times.moment(3) == Moment(100.0, is_exact=False)


def test_after_an_hour_only_the_last_revision_before_it_is_kept():
    times = RevisionTimes()
    for revision in range(1, 10):
        times.add(revision, revision * KEPT_SECONDS / 2)
    assert times.moment(1) == times.moment(6) == Moment(6 * KEPT_SECONDS / 2, is_exact=False)
    assert times.moment(7) == Moment(7 * KEPT_SECONDS / 2, is_exact=True)
