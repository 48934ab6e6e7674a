"""A short run of the campaign `workday`, which judges no duration."""

import pytest

from tests.lab.campaigns.workday.day import workday


@pytest.mark.linux
def test_a_short_day_has_no_error_and_no_lost_or_doubled_job(tmp_path):
    with workday(tmp_path, is_short=True) as day:
        day.play_shift(rounds=2)
    assert day.jobs == 2000 and all(program.lines() for program in day.programs)
