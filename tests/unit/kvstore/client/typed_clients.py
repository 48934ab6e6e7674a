"""What a type checker knows of both clients: `mypy --strict` checks this file, and runs nothing.

A `type: ignore` marks a mistake that it must refuse: one that is not needed is an error, too.
"""

from asyncio import Future, create_task
from collections.abc import AsyncIterator, Awaitable, Iterator
from typing import Any, Protocol, assert_type

from kvstore.client import (
    AsyncClient,
    AsyncClusterWatch,
    AsyncElection,
    AsyncLeadership,
    AsyncLease,
    AsyncLock,
    AsyncWatch,
    Attempt,
    BlockingClusterWatch,
    BlockingWatch,
    Client,
    Election,
    KeyValue,
    Leadership,
    Lease,
    LeasesRenewed,
    Limits,
    Lock,
    Log,
    Membership,
    NodeClients,
    NodeStatus,
    Past,
    PutResult,
    Quota,
    RangeResult,
    TreeDeleted,
    Txn,
    TxnResult,
    Usage,
    UserChange,
)
from kvstore.client.both import Entering
from kvstore.client.ops.snapshot import SavedSnapshot


def blocking(client: Client, past: Past[Client], store: Attempt[Client]) -> None:
    assert_type(client.put("/a", "b"), PutResult)
    assert_type(client.get("/a"), KeyValue | None)
    assert_type(client.under("/app").prefix("/", sort_by="key"), RangeResult)
    assert_type(client.keep_alive(1, 2), LeasesRenewed)
    assert_type(client.usage(), Usage)
    assert_type(client.delete_tree("/a"), TreeDeleted)
    assert_type(client.status_all(), dict[str, NodeStatus | None])
    assert_type(client.txn().when().then().commit(), TxnResult)
    assert_type(client.cluster.members(), Membership)
    assert_type(client.cluster.clients("n1"), NodeClients)
    assert_type(client.cluster.save_snapshot("file"), SavedSnapshot)
    assert_type(client.users.add("app", read="/app"), UserChange)
    assert_type(client.users.limits(), dict[str, Limits])
    assert_type(client.quotas.list(), list[Quota])
    assert_type(client.under("/app").history.log(), Log)
    assert_type(client.history.as_of(5), Past[Client])
    assert_type(client.election("/chief").leader(), KeyValue | None)
    assert_type(client.pages("/a"), Iterator[RangeResult])
    assert_type(client.walk("/a"), Iterator[KeyValue])
    assert_type(client.watch("/a", prefix=True), BlockingWatch)
    assert_type(client.under("/app").watch_tree("/a"), BlockingWatch)
    assert_type(client.watch_cluster(), BlockingClusterWatch)
    assert_type(client.lease(10), Lease)
    assert_type(client.lock("/a"), Lock)
    assert_type(client.election("/chief"), Election)
    assert_type(client.election("/chief").campaign("me"), Leadership)
    assert_type(client.under("/app"), Client)
    assert_type(past.walk("/a"), list[KeyValue])
    assert_type(store.get("/a"), KeyValue | None)
    assert_type(store.put("/a", "b"), None)


async def awaited(client: AsyncClient, past: Past[AsyncClient], store: Attempt[AsyncClient]) -> None:
    await assert_type(client.put("/a", "b"), Future[PutResult])
    await assert_type(client.get("/a"), Future[KeyValue | None])
    await assert_type(client.under("/app").prefix("/", sort_by="key"), Future[RangeResult])
    await assert_type(client.keep_alive(1, 2), Future[LeasesRenewed])
    await assert_type(client.usage(), Future[Usage])
    assert_type(await create_task(client.delete_tree("/a")), TreeDeleted)
    assert_type(await create_task(client.status_all()), dict[str, NodeStatus | None])
    await assert_type(client.txn().when().then().commit(), Future[TxnResult])
    await assert_type(client.cluster.members(), Future[Membership])
    assert_type(await create_task(client.cluster.clients("n1")), NodeClients)
    assert_type(await create_task(client.cluster.save_snapshot("file")), SavedSnapshot)
    assert_type(await create_task(client.users.add("app", read="/app")), UserChange)
    assert_type(await create_task(client.users.limits()), dict[str, Limits])
    assert_type(await create_task(client.quotas.list()), list[Quota])
    assert_type(await create_task(client.under("/app").history.log()), Log)
    assert_type(await create_task(client.history.as_of(5)), Past[AsyncClient])
    assert_type(await create_task(client.election("/chief").leader()), KeyValue | None)
    assert_type(client.pages("/a"), AsyncIterator[RangeResult])
    assert_type(client.walk("/a"), AsyncIterator[KeyValue])
    assert_type(client.watch("/a", prefix=True), AsyncWatch)
    assert_type(client.under("/app").watch_tree("/a"), AsyncWatch)
    assert_type(client.watch_cluster(), AsyncClusterWatch)
    assert_type(client.lease(10), AsyncLease)
    assert_type(client.lock("/a"), AsyncLock)
    assert_type(client.election("/chief"), AsyncElection)
    assert_type(client.election("/chief").campaign("me"), Entering[AsyncLeadership])
    assert_type(client.under("/app"), AsyncClient)
    assert_type(await create_task(past.walk("/a")), list[KeyValue])
    assert_type(await create_task(store.get("/a")), KeyValue | None)
    await assert_type(store.put("/a", "b"), Future[None])


async def mistakes(client: Client, other: AsyncClient) -> None:
    client.get("/a", revison=5)  # type: ignore[call-arg]
    client.watch("/a", prefx=True)  # type: ignore[call-arg]
    client.users.add("app", reed="/app")  # type: ignore[call-arg]
    await other.get("/a", revison=5)  # type: ignore[call-arg]
    await other.under("/app").put("/a", 5)  # type: ignore[arg-type]
    await other.history.log(limt=5)  # type: ignore[call-arg]
    await other.cluster.add_member("n4")  # type: ignore[call-arg]
    await client.put("/a", "b")  # type: ignore[misc]
    print(other.put("/a", "b").revision)  # type: ignore[attr-defined]
    create_task(other.put("/a", "b"))  # type: ignore[arg-type]  # noqa: RUF006


async def either(client: Client | AsyncClient, txn: Txn) -> None:
    """A plain annotation serves both clients."""
    assert_type(client.lock("/a"), Lock | AsyncLock)
    txn.commit()
    await txn.commit()


class Reader(Protocol):
    def get(self, key: str) -> KeyValue | None: ...


class AwaitedReader(Protocol):
    def get(self, key: str) -> Awaitable[KeyValue | None]: ...


readers: tuple[Reader, AwaitedReader] = Client(), AsyncClient()


class Counting(Client):
    def get(self, key: str | bytes, **options: Any) -> KeyValue | None:
        return assert_type(super().get(key, **options), KeyValue | None)


class AwaitedCounting(AsyncClient):
    def get(self, key: str | bytes, **options: Any) -> Future[KeyValue | None]:
        return assert_type(super().get(key, **options), Future[KeyValue | None])
