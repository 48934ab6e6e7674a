"""Which revisions an undo takes, and what counts as a change of a key."""

from datetime import UTC, datetime

import pytest

from kvstore import errors, protocol
from kvstore.base.codes import RAISE_REVISION
from kvstore.client import Client, Operation
from kvstore.client.history import whole_change
from kvstore.client.history_results import Piece
from kvstore.client.ops.call import only, write_call
from kvstore.state_machine import state_machine
from kvstore.state_machine.history import reads
from tests.unit.kvstore.client.fake_server import FakeCluster

SECONDS = 1_900_000_000


@pytest.fixture
def cluster(monkeypatch):
    for module in (protocol, state_machine):
        monkeypatch.setattr(module, "MAX_DELETE_KEYS", 3)
    with FakeCluster(1) as cluster:
        cluster.tell_time(SECONDS)
        yield cluster


@pytest.fixture
def client(cluster):
    with Client(cluster.endpoints, timeout_seconds=30) as client:
        for number in range(7):
            client.put(f"/app/{number}", "good")
        yield client


def test_an_undo_refuses_a_change_that_has_lost_a_piece_and_names_a_way_on(client):
    last = client.delete_all("/app/").revision
    client.compact(last - 2)
    with pytest.raises(errors.Compacted, match=f"revert PATH --to {last - 2}"):
        client.history.undo(last)
    assert len(client.history.revert("/app", last - 2).done) == 4


def test_pieces_are_found_in_other_paths_and_a_missing_end_is_told(client):
    first = client.put("/a/x", "", message=Piece("0123abcd", 1, False).behind("")).revision
    client.put("/a/y", "", message=Piece("ffffffff", 2, True).behind(""))
    second = client.put("b", "", message=Piece("0123abcd", 2, False).behind("")).revision
    plan = client.history.plan_undo(first)
    assert plan.pieces == (first, second) and "last piece" in plan.warning


def test_a_full_revision_without_a_mark_and_the_next_one_get_a_warning(client, monkeypatch):
    monkeypatch.setattr(whole_change, "_FULL_KEYS", (3,))
    client.txn().then(*(Operation.put(f"/b/{number}", "") for number in range(3))).commit()
    last = client.put("/b/3", "").revision
    other = client.put("/other", "").revision
    warned = [bool(client.history.plan_undo(each).warning) for each in (last - 1, last, other)]
    assert warned == [True, True, False]


def test_changes_of_one_key_are_undone_in_turn(client):
    revisions = [client.put("/app/0", "1"), client.delete("/app/0"), client.put("/app/0", "2")]
    for each in reversed(revisions):
        assert client.history.undo(each.revision).done == [b"/app/0"]
    assert client.get("/app/0").value == b"good"


def test_a_lease_is_a_difference_and_a_key_that_has_one_is_never_deleted(client):
    leased = client.put("/app/0", "good", ttl_seconds=600).revision
    client.put("/app/lock", "", ttl_seconds=600)
    assert [each.key for each in client.history.diff("/app", leased - 1)] == [b"/app/0", b"/app/lock"]
    applied = client.history.revert("/app", leased - 1)
    assert [each.code for each in applied.skipped] == ["leased"] and client.get("/app/0").lease == 0


def test_the_put_of_a_job_that_a_worker_has_moved_is_named(client):
    job = "/q/jobs/500-0123456789abcdef-0123-0123456789abcdef"
    put = client.put(job, "work").revision
    client.txn().then(
        Operation.delete(job), Operation.put(job.replace("jobs", "jobs-tried"), "work")
    ).commit()
    assert [each.code for each in client.history.plan_undo(put).skipped] == ["job"]


def test_deleted_keys_without_a_first_slash_make_a_path_ambiguous_only_for_their_time(client):
    before = client.put("app/x", "").revision
    deleted = client.delete("app/x").revision
    for read in (
        lambda: client.history.diff("app", before),
        lambda: client.history.as_of(before).walk("app"),
    ):
        with pytest.raises(errors.BadRequest, match="without a slash"):
            read()
    assert client.history.diff("app", deleted) == []


def test_a_page_of_a_wide_kept_path_does_not_look_at_all_its_keys(client, monkeypatch):
    client.history.keep("/app", 3600)
    last = client.delete_all("/app/").revision
    client.compact(client.put("/other", "").revision)
    monkeypatch.setattr(reads, "MAX_ROWS", 2)
    by_keys = client.history.log("/app", since=last - 2)
    monkeypatch.setattr(reads, "NARROW_KEYS", 1)
    monkeypatch.setattr(reads.Log, "_by_keys", lambda *_: iter([b"no answer"]))
    assert client.history.log("/app", since=last - 2) == by_keys and len(by_keys.entries) == 3


def test_a_time_that_a_restore_has_lost_names_no_keys_but_bounds_a_log(cluster, client):
    def at(seconds):
        return datetime.fromtimestamp(SECONDS + seconds, UTC)

    client.history.keep("/app", 3600)
    client.put("/app/0", "1")
    cluster.tell_time(SECONDS + 2)
    last = client.put("/app/0", "2").revision
    cluster.tell_time(SECONDS + 4)
    client.lowlevel.run(only(write_call(RAISE_REVISION, list, 1000)))
    cluster.tell_time(SECONDS + 6)
    client.put("/app/0", "3")
    with pytest.raises(errors.DoubtfulTime, match=f"Name revision {last}"):
        client.history.as_of(at(3), "/app")
    assert [client.history.as_of(at(each), "/app").get("/app/0").value for each in (1, 5)] == [b"1", b"2"]
    assert client.history.log("/app", until=at(3)).entries[0].revision == last
    assert len(client.history.log("/app", since=at(3)).entries) == 1


@pytest.mark.parametrize("message", ["x" * 212, "x" * 230, "ü" * 128], ids=len)
def test_all_pieces_are_marked_even_if_the_message_loses_its_end(client, message):
    last = client.delete_all("/app/", message=message).revision
    for plan in map(client.history.plan_undo, range(last - 2, last + 1)):
        assert len(plan.changes) == 7 and not plan.warning
        assert message.startswith(plan.stamp.message) and len(plan.stamp.message.encode()) >= 212


def test_the_unmarked_pieces_of_a_long_message_before_2_0_get_a_warning(client):
    revisions = [client.put(f"/b/{number}", "", message="x" * 220).revision for number in range(2)]
    assert all("one piece" in client.history.plan_undo(each).warning for each in revisions)


def test_one_revision_with_a_long_message_gets_no_warning(client):
    assert not client.history.plan_undo(client.put("/a", "", message="x" * 256).revision).warning


@pytest.mark.parametrize("place", [1, 2])
def test_a_piece_whose_value_left_no_room_for_a_mark_is_taken_too(client, monkeypatch, place):
    monkeypatch.setattr(whole_change, "_FULL_BYTES", 100)
    revisions = []
    for number in (1, 2, 3):
        mark = "" if number == place else Piece("0123abcd", number, number == 3).behind("")
        revisions.append(client.put(f"/b/{number}", "" if mark else "x" * 100, message=mark).revision)
    assert client.history.plan_undo(revisions[-1]).pieces == tuple(revisions)


def test_pieces_are_found_beyond_the_prefixes_that_a_user_may_read(client, monkeypatch):
    def seek(prefix, *arguments):
        if prefix in (b"", b"/"):
            raise errors.PermissionDenied("no right")
        return whole_seek(prefix, *arguments)

    whole_seek = whole_change._seek_steps
    monkeypatch.setattr(whole_change, "_seek_steps", seek)
    revisions = []
    for number, key in enumerate(["/a", "/a/x", "/b/x"], 1):
        revisions.append(
            client.put(key, "", message=Piece("0123abcd", number, number == 3).behind("")).revision
        )
        client.put("/other", "")
    assert {client.history.plan_undo(each).pieces for each in revisions} == {tuple(revisions)}


def test_the_undo_of_a_repeat_warns_of_the_unfinished_change_before_it(client):
    first = client.put("/app/0", "", message=Piece("0123abcd", 1, False).behind("")).revision
    repeat = client.delete_all("/app/").revision
    assert f"undo {first}`" in client.history.plan_undo(repeat).warning
    client.put("/app/1", "", message=Piece("0123abcd", 2, True).behind(""))
    assert f"undo {first}`" not in client.history.plan_undo(repeat).warning
