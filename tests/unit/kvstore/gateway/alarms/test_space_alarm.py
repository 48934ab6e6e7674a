"""Writes while a disk is nearly full: who has said so, for how long it is believed, and what goes on."""

from kvstore import protocol
from kvstore.base.codes import REMOVE_KEY
from kvstore.errors import OutcomeUnknown, SpaceExceeded, error_of_result
from kvstore.gateway.alarms.space_alarm import (
    REPORT_EXPIRY_SECONDS,
    CrowdedNotice,
    SpaceAlarm,
    SpaceNotice,
    runs,
)
from kvstore.protocol import close_session_body, delete_body, open_session_body, put_body
from kvstore.protocol.users import user_body
from raft import Configuration
from raft.replication.disk_space_check import CHECKS_AFTER_FAILURE, CHECKS_UNTIL_ENOUGH, SpaceThreshold
from raft.storage import Space

LOW, ENOUGH = SpaceNotice(True, 5), SpaceNotice(False, 500)


def test_only_what_does_not_grow_goes_on() -> None:
    put, delete = put_body(1, 1, 1, b"k", b"v"), delete_body(1, 2, 1, b"k")
    others = [open_session_body(bytes(16)), close_session_body(1, 3, 1)]
    others.append(user_body(1, 4, 1, REMOVE_KEY, "web", b"host-a"))
    bodies = [put, put, delete, *others, b"nonsense", b"\xc1", put, delete]
    assert list(runs(bodies)) == [(0, 2, False), (2, 6, True), (6, 9, False), (9, 10, True)]


def test_one_member_is_enough_and_is_believed_for_a_while() -> None:
    alarm, members = SpaceAlarm("n1"), {"n1", "n2", "n3"}
    alarm.note("n2", LOW, 10.0)
    assert alarm.is_on and alarm.low_nodes() == ["n2"]
    alarm.sweep(members, 10.0 + REPORT_EXPIRY_SECONDS)
    assert alarm.is_on
    alarm.sweep(members, 10.1 + REPORT_EXPIRY_SECONDS)
    assert not alarm.is_on
    alarm.note("n2", LOW, 20.0)
    alarm.sweep({"n1", "n3"}, 20.0)
    assert not alarm.is_on
    alarm.note("n2", LOW, 20.0)
    alarm.note("n1", LOW, 20.0)
    alarm.sweep(members, 100.0)
    assert alarm.low_nodes() == ["n1"]  # of itself a node knows
    alarm.note("n1", ENOUGH, 100.0)
    assert not alarm.is_on


def test_disks_that_other_programs_filled_stop_puts_only_without_a_majority_that_has_room() -> None:
    alarm, crowded = SpaceAlarm("n1"), CrowdedNotice(True, 5)
    alarm.follow(Configuration(voters=frozenset({"n1", "n2", "n3"}), learners=frozenset({"n4"})))
    alarm.note("n4", crowded, 1.0)
    alarm.note("n2", crowded, 1.0)
    assert not alarm.is_on and [cause.subject for cause in alarm.causes()] == ["n2", "n4"]
    alarm.note_silent({"n3"})
    assert alarm.is_on and alarm.low_nodes() == ["n2"]
    alarm.note_silent(())
    alarm.note("n3", crowded, 1.0)
    assert alarm.is_on and alarm.low_nodes() == ["n2", "n3"]
    alarm.note("n3", ENOUGH, 1.0)
    alarm.note("n4", SpaceNotice(True, 1 << 30), 1.0)  # the store fills it
    assert alarm.low_nodes() == ["n4"] and alarm.allowance is not None


def test_the_others_are_told_again_and_again_and_once_that_it_is_over() -> None:
    alarm = SpaceAlarm("n1")
    assert alarm.take_notice() is None
    alarm.note("n1", LOW, 1.0)
    alarm.note("n2", LOW, 1.0)
    assert [alarm.take_notice(), alarm.take_notice()] == [LOW, LOW]
    alarm.note("n1", ENOUGH, 2.0)
    assert [alarm.take_notice(), alarm.take_notice()] == [ENOUGH, None]


def test_a_node_that_falls_silent_takes_back_what_it_said_and_says_no_more() -> None:
    alarm = SpaceAlarm("n1")
    alarm.note("n1", LOW, 1.0)
    assert alarm.take_notice() == LOW
    alarm.fall_silent()
    alarm.note("n1", LOW, 2.0)
    assert [alarm.take_notice(), alarm.take_notice()] == [SpaceNotice(False, LOW.free_bytes), None]
    alarm.note("n1", LOW, 3.0)
    assert alarm.take_notice() is None and alarm.low_nodes() == ["n1"]


def test_a_node_that_falls_silent_takes_nothing_back_that_it_never_said() -> None:
    alarm = SpaceAlarm("n1")
    alarm.fall_silent()
    alarm.note("n1", LOW, 1.0)
    assert alarm.take_notice() is None


def test_a_refusal_is_final_and_names_the_node() -> None:
    alarm = SpaceAlarm("n1")
    alarm.note("n2", LOW, 1.0)
    [result] = protocol.split_results(alarm.refusal(), 1)
    error = error_of_result(result)
    assert type(error) is SpaceExceeded and not error.may_be_applied and "n2" in str(error)
    assert OutcomeUnknown.may_be_applied


def test_the_alarm_begins_and_ends_at_different_places() -> None:
    threshold = SpaceThreshold(100)
    space = Space(free_bytes=150, wanted_bytes=50, gave_up=False)
    assert not threshold.judge(space) and not threshold.is_low
    assert threshold.judge(space._replace(free_bytes=149)) and threshold.is_low
    assert not threshold.judge(space._replace(free_bytes=186))
    assert threshold.judge(space._replace(free_bytes=187)) and not threshold.is_low


def test_a_small_disk_that_was_full_need_not_have_more_than_before() -> None:
    threshold = SpaceThreshold(96)
    before = Space(free_bytes=97, wanted_bytes=0, gave_up=False)
    assert not threshold.judge(before)
    assert threshold.judge(before._replace(free_bytes=0, gave_up=True))
    emptied = [threshold.judge(before._replace(gave_up=True))]  # by what happened before
    emptied += [threshold.judge(before) for _ in range(CHECKS_UNTIL_ENOUGH - 1)]
    assert emptied == [False] * (CHECKS_UNTIL_ENOUGH - 1) + [True]
    assert not threshold.is_low


def test_what_was_given_up_raises_the_alarm_whatever_is_said_to_be_free() -> None:
    threshold = SpaceThreshold(0)
    plenty = Space(free_bytes=1 << 40, wanted_bytes=0, gave_up=False)
    assert threshold.judge(plenty._replace(gave_up=True))
    changes = [threshold.judge(plenty) for _ in range(CHECKS_AFTER_FAILURE)]
    assert changes == [False] * (CHECKS_AFTER_FAILURE - 1) + [True]
    assert not threshold.is_low
