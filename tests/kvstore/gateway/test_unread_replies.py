"""A client that does not read gets a bounded lot, one that confirms gets all it asks for."""

from __future__ import annotations

from kvstore.gateway.unread_replies import LARGE_REPLY_BYTES, UnreadReplies

LARGE = LARGE_REPLY_BYTES


def test_a_silent_reader_is_refused_at_the_bound_and_served_again_once_it_confirms() -> None:
    unread = UnreadReplies(max_connection_bytes=3 * LARGE)
    assert [unread.admit(b"a", number, LARGE) for number in range(1, 6)] == [True, True, True, False, False]
    assert unread.total_bytes == 3 * LARGE
    unread.confirm(b"a", 3)  # answers 1 and 2 were received
    assert [unread.admit(b"a", number, LARGE) for number in (6, 7, 8)] == [True, True, False]


def test_one_connection_does_not_pay_for_another() -> None:
    unread = UnreadReplies(max_connection_bytes=LARGE)
    assert unread.admit(b"a", 1, LARGE) and not unread.admit(b"a", 2, LARGE)
    assert unread.admit(b"b", 1, LARGE)


def test_small_replies_are_not_counted_and_a_huge_first_one_passes() -> None:
    unread = UnreadReplies(max_connection_bytes=2 * LARGE)
    assert all(unread.admit(b"a", number, LARGE - 1) for number in range(1000))
    assert unread.total_bytes == 0
    assert unread.admit(b"a", 1, 50 * LARGE) and not unread.admit(b"a", 2, LARGE)


def test_what_is_kept_of_connections_that_vanished_is_bounded() -> None:
    unread = UnreadReplies(max_connection_bytes=LARGE, max_total_bytes=10 * LARGE)
    for number in range(1000):
        assert unread.admit(b"%d" % number, 1, LARGE)
    assert unread.total_bytes <= 10 * LARGE and len(unread._replies) <= 10
    assert unread._bytes.keys() == unread._replies.keys()


def test_confirming_out_of_turn_changes_nothing() -> None:
    unread = UnreadReplies()
    unread.confirm(b"stranger", 99)
    unread.admit(b"a", 7, LARGE)
    unread.confirm(b"a", 7)
    assert unread.total_bytes == LARGE
    unread.confirm(b"a", 8)
    assert unread.total_bytes == 0 and not unread._replies
