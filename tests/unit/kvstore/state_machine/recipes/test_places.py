"""The read PLACE: who in a line has a slot, or may take a job."""

import pytest

from tests.unit.kvstore.state_machine.plain_locks import GONE, HELD, WAITING
from tests.unit.kvstore.state_machine.recipes.plain_places import OTHER_SIZE, UNCLAIMED
from tests.unit.kvstore.state_machine.recipes.recipe_log import RecipeLog, enqueue, take


def join(log, value):
    lease = log.lease()
    return lease, log.put(b"/s/%x" % lease, value, lease=lease)[1]


def test_the_first_contenders_have_the_slots_and_other_keys_have_none():
    log = RecipeLog()
    log.put(b"/s/setting", b"size=9")
    places = [join(log, b"size=2") for _ in range(4)]
    assert [log.place(b"/s", 2, *each)[0] for each in places] == [HELD, HELD, WAITING, WAITING]
    log.revoke(places[1][0])
    assert [log.place(b"/s", 2, *each)[0] for each in places] == [HELD, GONE, HELD, WAITING]
    assert log.place(b"/s", 2, places[0][0], places[0][1] + 1) == [GONE, 0]


@pytest.mark.parametrize(
    ("value", "once_it_holds"), [(b"size=3", [OTHER_SIZE, 3]), (b"", [WAITING, 0]), (b"host 7", [WAITING, 0])]
)
def test_a_slot_waits_behind_another_size_or_a_lock(value, once_it_holds):
    log = RecipeLog()
    (lease, _), own = join(log, value), join(log, b"size=5")
    assert log.place(b"/s", 5, *own) == [WAITING, 0]
    log.put(b"/s/%x" % lease, value, lease=lease)
    assert log.place(b"/s", 5, *own) == once_it_holds
    log.revoke(lease)
    assert log.place(b"/s", 5, *own) == [HELD, 0]


def test_each_worker_in_line_gets_a_free_job_or_the_time_of_a_delayed_one():
    log = RecipeLog()
    places = [(lease := log.lease(), log.do(take(lease, joins=1))[1]) for _ in range(3)]

    def answers():
        return [log.place(b"/q", 0, *each) for each in places]

    assert answers() == [[WAITING, 0]] * 3
    log.do(enqueue(b"later", delay_ms=500))
    assert answers() == [[WAITING, 500], [WAITING, 0], [WAITING, 0]]
    log.do(enqueue(b"now"))
    assert answers() == [[HELD, 0], [UNCLAIMED, 500], [UNCLAIMED, 0]]
    log.now_ms += 500  # a look needs no time in the log
    assert answers() == [[HELD, 0], [HELD, 0], [UNCLAIMED, 0]]
    log.do(take(places[0][0]))
    assert answers() == [[GONE, 0], [HELD, 0], [UNCLAIMED, 0]]
