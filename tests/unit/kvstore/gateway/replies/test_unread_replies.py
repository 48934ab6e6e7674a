"""A client that does not read gets a bounded lot, one that confirms gets all it asks for."""

from kvstore.gateway.clients.callers import Caller, Tenant
from kvstore.gateway.replies.unread_replies import LARGE_REPLY_BYTES, SILENT_SECONDS, UnreadReplies

LARGE = LARGE_REPLY_BYTES


def caller(name: object, tenant: Tenant | None = None) -> Caller:
    return Caller(tenant or Tenant(), str(name).encode())


def test_a_silent_reader_is_refused_at_the_bound_and_served_again_once_it_confirms() -> None:
    unread, a = UnreadReplies(lambda _: True, max_connection_bytes=3 * LARGE), caller("a")
    assert [unread.admit(a, number, LARGE, 0.0) for number in range(1, 6)] == [True, True, True, False, False]
    assert unread.total_bytes == 3 * LARGE
    unread.confirm(b"a", 3, 0.0)  # answers 1 and 2 were received
    assert [unread.admit(a, number, LARGE, 0.0) for number in (6, 7, 8)] == [True, True, False]


def test_one_connection_does_not_pay_for_another() -> None:
    unread, a = UnreadReplies(lambda _: True, max_connection_bytes=LARGE), caller("a")
    assert unread.admit(a, 1, LARGE, 0.0) and not unread.admit(a, 2, LARGE, 0.0)
    assert unread.admit(caller("b"), 1, LARGE, 0.0)


def test_small_replies_are_not_counted_and_a_huge_first_one_passes() -> None:
    unread, a = UnreadReplies(lambda _: True, max_connection_bytes=2 * LARGE), caller("a")
    assert all(unread.admit(a, number, LARGE - 1, 0.0) for number in range(1000))
    assert unread.total_bytes == 0
    assert unread.admit(a, 1, 50 * LARGE, 0.0) and not unread.admit(a, 2, LARGE, 0.0)


def test_a_user_with_many_connections_that_do_not_read_leaves_room_for_the_others() -> None:
    unread, greedy = UnreadReplies(lambda _: True, max_total_bytes=10 * LARGE), Tenant()
    assert sum(unread.admit(caller(number, greedy), 1, LARGE, 0.0) for number in range(100)) == 10
    assert unread.admit(caller("other"), 1, LARGE, 0.0)
    assert unread.admit(caller("late", greedy), 1, LARGE, SILENT_SECONDS)
    assert unread.total_bytes == greedy.unread_bytes == LARGE


def test_what_is_kept_of_connections_that_vanished_is_bounded() -> None:
    unread = UnreadReplies(lambda _: False, max_total_bytes=10 * LARGE)
    for number in range(1000):
        assert unread.admit(caller(number), 1, LARGE, number / 20)
    assert unread.total_bytes <= 10 * LARGE and len(unread._unread) <= 10


def test_confirming_out_of_turn_changes_nothing() -> None:
    unread = UnreadReplies(lambda _: True)
    unread.confirm(b"stranger", 99, 0.0)
    unread.admit(caller("a"), 7, LARGE, 0.0)
    unread.confirm(b"a", 7, 0.0)
    assert unread.total_bytes == LARGE
    unread.confirm(b"a", 8, 0.0)
    assert unread.total_bytes == 0 and not unread._unread
