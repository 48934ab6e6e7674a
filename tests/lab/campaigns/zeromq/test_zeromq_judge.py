"""Each check of the campaign accepts a right run, and refuses a wrong one."""

from tests.lab.campaigns.zeromq import judge
from tests.lab.notes import complaints_of_notes


def history(*changes):
    """The value None stands for a delete."""
    return [
        {"kind": "delete" if value is None else "put", "key": key, "value": value or "", "revision": revision}
        for revision, (key, value) in enumerate(changes, 1)
    ]


def test_only_a_write_of_unknown_outcome_may_come_late_or_never():
    def is_wrong(stored, first_outcome):
        notes = [
            {"kind": "write", "key": "/a", "number": number, "outcome": outcome}
            for number, outcome in ((1, first_outcome), (2, "ok"))
        ]
        found = complaints_of_notes(history(*(("/a", each) for each in stored)), notes)
        return bool(found["nothing lost"] or found["late writes"])

    assert [is_wrong(stored, "ok") for stored in ("12", "121", "2")] == [False, True, True]
    assert [is_wrong(stored, "outcome_unknown") for stored in ("21", "2", "1")] == [False, False, True]


def test_no_write_may_be_stored_twice():
    def is_wrong(*changes):
        notes = [{"kind": "write", "key": key, "number": 9, "outcome": "ok"} for key in ("/a", "/c")]
        return any(complaints_of_notes(history(*changes), notes)["exactly once"])

    assert not is_wrong(("/a", "9"), ("/a", "10"), ("/b", "1"), ("/b", "1"), ("/c", "9"))
    assert is_wrong(("/a", "9"), ("/a", "9"), ("/a", "10"))


def test_the_counter_has_two_bounds():
    notes = [{"kind": "increment", "outcome": each} for each in ("ok", "outcome_unknown", "timeout")]
    wrong = [count for count in "0123" if any(judge.wrong_count(history((judge.COUNTER, count)), notes))]
    assert wrong == ["0", "3"]


def test_only_a_paused_holder_may_overlap_with_others():
    tokens = [1, 2, 2, 3, 3, 1, 4]
    notes = [{"kind": "work", "host": "js", "token": token, "at": at} for at, token in enumerate(tokens)]
    assert [len(complaints_of_notes([], notes, paused)["one holder"]) for paused in ([], [2], [1])] == [
        2,
        1,
        0,
    ]


def test_only_the_oldest_contender_may_write():
    def accepted(*changes):
        return [n for n in "12" if not any(judge.late_fenced_writes(history(*changes, (judge.FENCED, n))))]

    first, second = judge.LOCK + "/b", judge.LOCK + "/a"
    assert accepted((first, ""), (second, "")) == ["1"]
    assert accepted((first, ""), (second, ""), (first, None)) == ["2"]
    assert accepted((first, ""), (first, None)) == []


def test_a_follower_sees_each_change_once_and_in_order_or_lists_anew():
    a, b, c = events = history(("/a", "1"), ("/a", "2"), ("/a", None))
    listed = {"kind": "list", "revision": 2, "items": {"/a": "2"}}
    for notes in [a, b, c], [a, listed, c]:
        assert not any(judge.wrong_following(events, notes, 3))
    for notes in [a, c], [a, a, b, c], [b, a, c], [a, b], [listed | {"items": {}}, c], [a, b, c, listed, c]:
        assert any(judge.wrong_following(events, notes, 3)), notes


def test_a_first_list_alone_tries_nothing():
    assert len(judge.untried([{"kind": "list"}])) == len(judge.NEEDED)
    assert len(judge.untried([{"kind": "list"}] * 2)) == len(judge.NEEDED) - 1
