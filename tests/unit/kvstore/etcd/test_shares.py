"""The callers of a proxy take turns: a client that answers when the test says, and a clock that it moves."""

import asyncio
from types import SimpleNamespace

import pytest

from kvstore.client import Overloaded, Throttled
from kvstore.client.ops.kv import put_call
from kvstore.etcd import shares
from kvstore.etcd.method import Caller
from kvstore.etcd.shares import SHARED_SECONDS, UNIT_BYTES, WINDOW_ALONE, WINDOW_SHARED, Shares
from kvstore.protocol.users import user_tag_of


class Cluster:
    def __init__(self, monkeypatch):
        self.now = 100.0
        self.calls = []
        monkeypatch.setattr(shares, "monotonic", lambda: self.now)
        monkeypatch.setattr(shares, "FIRST_PAUSE_SECONDS", 0.0)
        lowlevel = SimpleNamespace(
            submit=self._submit, timeout_seconds=5.0, links=SimpleNamespace(program=None)
        )
        self.shares = Shares(SimpleNamespace(lowlevel=lowlevel), lambda size_bytes: True)

    def _submit(self, call, seconds):
        call.deadline = self.now + seconds
        self.calls.append(call)

    def ask(self, user, count=1, answer_bytes=0):
        share = self.shares.of(Caller(user=user))
        return [share.ask(put_call(b"%d" % each, b"", False), None, answer_bytes) for each in range(count)]

    def of(self, user):
        return [call for call in self.calls if call.tag == user_tag_of(user)]

    async def end(self, calls, error=None):
        for call in calls:
            self.calls.remove(call)
            call.error, call.value = error, call.key
            call.callback(call)
        for _ in range(3):
            await asyncio.sleep(0)


@pytest.fixture
def cluster(monkeypatch):
    return Cluster(monkeypatch)


def test_a_flood_has_a_large_window_alone_and_a_small_one_beside_another_caller(cluster):
    async def main():
        flood = cluster.ask(1, 3 * WINDOW_ALONE)
        assert len(cluster.calls) == WINDOW_ALONE
        cluster.ask(2)
        assert len(cluster.of(2)) == 1, "it waits for nobody"
        cluster.now += 0.5
        await cluster.end(cluster.of(1))
        assert len(cluster.of(1)) == WINDOW_SHARED
        cluster.now += SHARED_SECONDS
        await cluster.end(cluster.of(1))
        assert len(cluster.of(1)) == WINDOW_ALONE
        while cluster.calls:
            await cluster.end(list(cluster.calls))
        assert [each.result() for each in flood] == [b"%d" % each for each in range(len(flood))]

    asyncio.run(main())


def test_the_window_of_a_caller_grows_while_it_is_answered_quickly(cluster):
    async def main():
        cluster.ask(2)
        cluster.ask(1, 5000)
        for _ in range(20):
            cluster.now += shares.MOMENT_SECONDS / 4
            await cluster.end(cluster.of(1)[:200])
        assert len(cluster.of(1)) > 4 * WINDOW_SHARED

    asyncio.run(main())


def test_beside_another_caller_long_lists_go_one_by_one(cluster):
    async def main():
        cluster.ask(2)
        cluster.ask(1, 5, answer_bytes=2 * WINDOW_SHARED * UNIT_BYTES)
        for _ in range(5):
            assert len(cluster.of(1)) == 1
            await cluster.end(cluster.of(1))
        assert not cluster.of(1)

    asyncio.run(main())


def test_a_refused_caller_tries_again_until_its_deadline_and_then_gets_the_reason(cluster):
    async def main():
        [asked] = cluster.ask(1)
        await cluster.end(cluster.of(1), Throttled("too fast"))
        assert len(cluster.of(1)) == 1 and not asked.done()
        cluster.now += 6.0
        await cluster.end(cluster.of(1), Throttled("too fast"))
        with pytest.raises(Throttled, match="too fast"):
            asked.result()

    asyncio.run(main())


def test_what_waits_has_a_bound_for_each_caller_and_a_deadline(cluster, monkeypatch):
    async def main():
        monkeypatch.setattr(shares, "MAX_WAITING_BYTES", 10 * shares.CALL_BYTES)
        cluster.ask(2)
        asked = cluster.ask(1, WINDOW_SHARED + 20)[WINDOW_SHARED:]
        assert [each.done() for each in asked] == [False] * 10 + [True] * 10
        cluster.ask(2)
        assert len(cluster.of(2)) == 2
        cluster.now += 6.0
        await cluster.end(cluster.of(1))
        assert not cluster.of(1) and all(type(each.exception()) is Overloaded for each in asked)

    asyncio.run(main())


def test_idle_callers_are_forgotten(cluster):
    async def main():
        cluster.ask(1)
        busy = cluster.shares.of(Caller(user=1))
        for port in range(5 * shares.KEPT_CALLERS):
            cluster.shares.of(Caller(user=0, address=f"192.0.2.1:{port}"))
        assert len(cluster.shares._shares) < 2 * shares.KEPT_CALLERS
        assert cluster.shares.of(Caller(user=1)) is busy

    asyncio.run(main())
