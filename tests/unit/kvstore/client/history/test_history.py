"""`client.history`: the log, stamps, messages and reads of the past, against a real store."""

import asyncio
import copy
import queue
from datetime import UTC, datetime, timedelta

import pytest

from kvstore import errors, protocol
from kvstore.client import AmbiguousPath, AsyncClient, Client, Operation, Stamp
from kvstore.client.aio.acting_for_user import ActingClient
from kvstore.client.history import log
from kvstore.state_machine.history import reads as history_reads
from tests.unit.kvstore.client.fake_server import FakeCluster

START = datetime(2030, 1, 31, 14, 0, tzinfo=UTC)


def minute(number: float) -> datetime:
    return START + timedelta(minutes=number)


@pytest.fixture
def cluster():
    with FakeCluster(1) as cluster:
        cluster.tell_time(START.timestamp())
        yield cluster


@pytest.fixture
def client(cluster):
    with Client(cluster.endpoints) as client:
        yield client


def rows(found):
    return [(entry.revision, each.key, each.kind) for entry in found.entries for each in entry.changes]


def test_a_log_has_the_changes_of_a_path_with_their_times_and_messages(cluster, client):
    client.put("/app/a", "1", message="first")
    client.put("/app-b", "a neighbour")
    cluster.tell_time(minute(1).timestamp())
    client.put("/app/a", "2")
    cluster.tell_time(minute(2).timestamp())
    client.delete_tree("/app", message="oops")
    found = client.history.log("/app")
    assert rows(found) == [(5, b"/app/a", "deleted"), (4, b"/app/a", "changed"), (2, b"/app/a", "created")]
    stamps = [(entry.stamp.time, entry.stamp.message) for entry in found.entries]
    assert stamps == [(minute(2), "oops"), (minute(1), ""), (START, "first")]
    assert (found.entries[0].changes[0].before.value, found.entries[0].changes[0].after) == (b"2", None)
    assert (found.more, found.floor, found.floor_time, found.revision) == (False, 1, START, 5)
    for options, revisions in (
        ({"since": minute(1)}, [5, 4]),
        ({"until": minute(1.5)}, [4, 2]),
        ({"until": minute(-1)}, []),
        ({"since": 4, "until": 4}, [4]),
        ({"match": "prefix"}, [5, 4, 3, 2]),
        ({"match": "key"}, []),
        ({"user": "nobody"}, []),
    ):
        assert [each.revision for each in client.history.log("/app", **options).entries] == revisions, options
    assert client.history.log("/app", values=False).entries[1].changes[0].after.value == b""


@pytest.mark.parametrize("rows_in_page", [1, 2, 3, 7])
def test_a_revision_is_whole_wherever_a_page_ends(client, monkeypatch, rows_in_page):
    for count in (3, 1, 5, 2):
        client.txn().then(*(Operation.put(f"/k/{number}", "") for number in range(count))).commit()
    monkeypatch.setattr(history_reads, "MAX_ROWS", rows_in_page)
    for limit in range(6):
        found = client.history.log(limit=limit)
        assert [len(entry.changes) for entry in found.entries] == [2, 5, 1, 3][: limit or None]
        assert found.more == (0 < limit < 4)
    assert len(client.lowlevel.run(log.revision_rows_steps(4)).rows) == 5


def test_a_log_says_where_it_is_no_longer_complete(client):
    client.txn().then(Operation.put("/a", "1"), Operation.put("/b", "1")).commit()
    client.delete("/b")
    client.put("/c", "1")
    client.compact(4)
    client.put("/c", "2")
    found = client.history.log()
    assert found.floor == 4
    assert {each.revision: each.is_whole for each in found.entries} == {5: True, 4: False, 2: False}


def test_the_compacted_log_of_a_very_wide_range_looks_only_at_kept_keys(client, monkeypatch):
    monkeypatch.setattr(history_reads, "NARROW_KEYS", 4)
    monkeypatch.setattr(history_reads, "MAX_SEARCHED_KEYS", 10)
    client.history.keep("/app", 3600)
    client.put("/app/a", "1")
    client.delete_tree("/app")
    client.txn().then(*(Operation.put(f"/busy/{number}", "") for number in range(50))).commit()
    client.compact(client.put("/other", "1").revision)
    client.put("/busy/0", "again")
    looked_at, rows_of = [], history_reads.Past.rows
    monkeypatch.setattr(
        history_reads.Past, "rows", lambda past, key, at: looked_at.append(key) or rows_of(past, key, at)
    )
    found = client.history.log()
    assert rows(found) == [(6, b"/busy/0", "changed"), (3, b"/app/a", "deleted"), (2, b"/app/a", "created")]
    assert (found.floor, looked_at) == (5, [b"/app/a"])
    assert rows(client.history.log("/other")) == [(5, b"/other", "created")]


def test_each_kind_of_write_carries_its_message(client):
    def write(attempt):
        attempt.put("/k/6", "")

    client.txn().then(*(Operation.put(f"/k/{number}", "") for number in range(5))).commit(message="txn")
    assert client.put("/k/0", "1", previous=True, message="put").previous.version == 1
    assert client.delete("/k/1", message="delete").deleted == 1
    client.delete_prefix("/k/2", message="prefix")
    client.delete_all("/k/3", message="all")
    client.under("/k").delete_tree("/4", message="tree")
    client.atomically(write, message="atomically")
    assert client.txn().then(Operation.get("/k/0")).commit(message="a read has none").results[0].value == b"1"
    said = [entry.stamp.message for entry in reversed(client.history.log("/k").entries)]
    assert said == ["txn", "put", "delete", "prefix", "all", "tree", "atomically"]


def test_a_kept_path_is_read_after_a_compaction_and_other_keys_are_not(cluster, client):
    assert client.history.keep("/app", 3600) is False
    client.put("/app/a/b", "1")
    client.put("/other", "1")
    cluster.tell_time(minute(2).timestamp())
    client.delete_tree("/app")
    client.compact(client.put("/other", "2").revision)
    past = client.history.as_of(minute(1), "/app")
    assert past.get("/app/a/b").value == b"1"
    assert [child.name for child in past.children("/app").items] == [b"a"]
    assert past.walk("/app") == past.prefix("/app/") == [past.get("/app/a/b")]
    assert [(each.key, each.kind) for each in client.history.diff("/app", minute(1))] == [
        (b"/app/a/b", "deleted")
    ]
    with pytest.raises(ValueError, match="outside /app"):
        past.get("/other")
    with pytest.raises(errors.Compacted):
        client.history.as_of(3).get("/other")
    with pytest.raises(errors.Compacted, match="begins at 2030-01-31T14:02:00"):
        client.history.revision_at(minute(1), "/other")
    [kept] = client.history.kept()
    assert (kept.path, kept.seconds, kept.max_bytes, kept.revisions) == (b"/app", 3600, 64 << 20, 2)
    assert [client.history.release("/app"), client.history.release("/app")] == [True, False]
    with pytest.raises(errors.Compacted):
        past.get("/app/a/b")


def test_a_cluster_that_records_nothing_has_no_stamps_and_no_times():
    with FakeCluster(1) as cluster, Client(cluster.endpoints) as client:
        client.put("/a", "1")
        assert client.history.stamps([client.get("/a")]) == [None]
        assert client.history.log().entries[0].stamp is None
        with pytest.raises(errors.Compacted, match="recorded no times"):
            client.history.revision_at(START)


def test_stamps_of_more_records_than_one_request_takes(client):
    for start in range(0, 1100, 100):
        writes = (Operation.put(f"/{'k' * 600}/{start + number:04}", "") for number in range(100))
        client.txn().then(*writes).commit(message=str(start))
    said = [stamp.message for stamp in client.history.stamps(client.walk("/"))]
    assert said == [str(number // 100 * 100) for number in range(1100)]


@pytest.mark.parametrize(
    ("fields", "author"),
    [
        ({"user": "deploy", "key": "ci"}, "deploy (key ci)"),
        ({"user": "deploy"}, "deploy"),
        ({"user": "root", "client": "assent", "host": "web1"}, "root ('assent' (unverified) on web1)"),
        ({"client": "billing.py", "host": "web1"}, "'billing.py' (unverified) on web1"),
        ({"cause": "lease expired"}, "lease expired"),
        ({"cause": "lease revoked", "user": "ops"}, "lease revoked, ops"),
        ({}, "unknown"),
    ],
)
def test_an_author_in_words(fields, author):
    assert Stamp(2, START, **fields).author == author


def test_wrong_arguments_are_refused_before_anything_is_written(client):
    client.put("app/x", "")
    history = client.history
    for error, use in (
        (ValueError, lambda: history.log(since=START.replace(tzinfo=None))),
        (ValueError, lambda: history.log(match="glob")),
        (ValueError, lambda: history.revert("/", 0)),
        (ValueError, lambda: history.undo(-1)),
        (ValueError, lambda: history.keep("/a", 0)),
        (ValueError, lambda: history.keep("/a", 1, max_bytes=0)),
        (TypeError, lambda: history.revision_at(5)),
        (TypeError, lambda: history.stamps([None])),
        (TypeError, lambda: client.put("/a", "", message=b"bytes")),
        (errors.TooLarge, lambda: client.put("/a", "", message="é" * 129)),
        (errors.FutureRevision, lambda: history.undo(99)),
        (errors.FutureRevision, lambda: history.revert("/", 99)),
        (AmbiguousPath, lambda: history.revert("app", 1)),
    ):
        with pytest.raises(error):
            use()
    assert client.prefix("").revision == 2


# ---------------------------------------------------------------- watches


def test_events_tell_their_stamps_only_if_asked(client):
    with client.watch_tree("/app") as plain, client.under("/app").watch("/a", stamps=True) as stamped:
        client.put("/app/a", "1", message="one")
        client.delete("/app/a", message="two")
        first, second = stamped.next(5).events[0], stamped.next(5).events[0]
        assert (first.stamp.message, second.stamp.message) == ("one", "two")
        assert (stamped.revision, stamped.next(0)) == (3, None)
        event = plain.next(5).events[0]
    assert event.stamp is None
    assert first == event._replace(key=b"/a", stamp=first.stamp)
    assert copy.deepcopy(first).stamp == first.stamp


def test_a_batch_waits_for_its_stamp_while_there_is_no_leader(cluster):
    with (
        Client(cluster.endpoints, timeout_seconds=0.5) as client,
        client.watch("/a", stamps=True, timeout_seconds=5) as watch,
    ):
        client.put("/a", "1", message="kept", timeout_seconds=5)
        cluster.lead(None)
        while not watch._watch.queue:
            assert watch.next(0.05) is None
        assert (watch.next(0), watch.revision) == (None, 1)
        cluster.lead("n1")
        assert watch.next(30).events[0].stamp.message == "kept"


def test_a_function_is_called_with_stamped_batches(client):
    batches = queue.SimpleQueue()
    with client.watch("/a", stamps=True, on_batch=batches.put):
        client.put("/a", "1", message="one")
        assert batches.get(timeout=5).events[0].stamp.message == "one"


def test_a_watch_whose_stamps_are_refused_ends_with_that_error(cluster, client, monkeypatch):
    with client.watch("/a", stamps=True) as watch:
        client.put("/a", "1")
        refusal = protocol.unpacking.error_result(protocol.BAD_REQUEST, "refused")
        monkeypatch.setattr(cluster.nodes["n1"].machine, "query", lambda bodies: [refusal] * len(bodies))
        with pytest.raises(errors.BadRequest, match="refused"):
            watch.next(5)
        assert watch.revision == 1


def test_the_client_for_asyncio_has_all_of_it(cluster):
    async def main():
        async with AsyncClient(cluster.endpoints) as root, asyncio.timeout(10):
            client = ActingClient(root, (await root.users.add("deploy", write="/app", read="/app")).number)
            called = asyncio.Queue()
            async with (
                root.watch_tree("/app", stamps=True) as watch,
                root.watch("/app/a", stamps=True, on_batch=called.put),
            ):
                written = [client.put("/app/a", "1", message="one"), client.put("/app/a", "2")]
                assert [each.revision for each in await asyncio.gather(*written)] == [2, 3]
                for batch in (await anext(watch), await called.get()):
                    assert (batch.events[0].stamp.author, batch.events[0].stamp.message) == (
                        "deploy",
                        "one",
                    )
            await client.delete_tree("/app", message="oops")
            assert len((await client.history.log("/app", user="deploy")).entries) == 3
            assert (await (await client.history.as_of(2)).get("/app/a")).value == b"1"
            assert (await client.history.undo(4)).done == [b"/app/a"]
            assert (await client.get("/app/a")).value == b"2"

    asyncio.run(main())
