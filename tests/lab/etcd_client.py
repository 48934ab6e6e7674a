"""A client of etcd that has the methods of Assent's library which the workers call, and the same results.

Knows how these calls are said in etcd's API. So the same workers use both protocols, on the same keys and
locks, and the judge need not tell them apart.
"""

import io
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

import msgpack

from kvstore import protocol
from kvstore.client import (
    Compare,
    DeleteResult,
    KeyValue,
    NotHeld,
    PutResult,
    RangeResult,
    TxnResult,
    WatchBatch,
)
from kvstore.client.ops.txn import Tree
from kvstore.errors import AssentError
from kvstore.etcd.proto import messages as etcd
from kvstore.protocol.key_paths import tree_range
from tests.lab.etcd_channel import Channel
from tests.lab.etcd_streams import EtcdLease, EtcdWatch, record_of
from tests.lab.faces import Face

KV: Final = "/etcdserverpb.KV/"
LOCK: Final = "/v3lockpb.Lock/"
_TARGETS: Final = {
    protocol.COMPARE_CREATE: (etcd.CompareTarget.CREATE, "create_revision"),
    protocol.COMPARE_MOD: (etcd.CompareTarget.MOD, "mod_revision"),
}
_SIGNS: Final = {protocol.EQUAL: etcd.CompareResult.EQUAL, protocol.GREATER: etcd.CompareResult.GREATER}


class EtcdFace(Face):
    """Is its own client: a call gets this object."""

    is_etcd = True

    def __init__(self, proxies: Sequence[str], *, requires_leader: bool) -> None:
        self.channel = Channel(proxies, requires_leader=requires_leader)

    async def ask(self, call: Callable[[Any], Any]) -> Any:
        return await call(self)

    async def next_batch(self, watch: EtcdWatch, seconds: float) -> WatchBatch | None:
        return await watch.next(seconds)

    async def close(self) -> None:
        await self.channel.close()

    async def put(self, key: bytes, value: bytes, lease: EtcdLease | None = None) -> PutResult:
        request = etcd.PutRequest(key=key, value=value, lease=0 if lease is None else lease.id)
        done = await self.channel.call(f"{KV}Put", request, etcd.PutResponse, may_repeat=False)
        return PutResult(done.header.revision, None)

    async def range(self, key: bytes, end: bytes, **options: Any) -> RangeResult:
        request = etcd.RangeRequest(key=key, range_end=end, **options)
        return _range_of(await self.channel.call(f"{KV}Range", request, etcd.RangeResponse, may_repeat=True))

    async def get(self, key: bytes) -> KeyValue | None:
        return next(iter((await self.range(key, b"")).items), None)

    async def prefix(self, prefix: bytes, revision: int = 0, consistency: str = "") -> RangeResult:
        key, end = protocol.prefix_range(prefix)
        return await self.range(key, end, revision=revision, serializable=consistency == "local")

    async def delete(self, key: bytes, end: bytes = b"", *, previous: bool = False) -> DeleteResult:
        request = etcd.DeleteRangeRequest(key=key, range_end=end, prev_kv=previous)
        done = await self.channel.call(
            f"{KV}DeleteRange", request, etcd.DeleteRangeResponse, may_repeat=False
        )
        return DeleteResult(done.header.revision, done.deleted, list(map(record_of, done.prev_kvs)))

    async def delete_prefix(self, prefix: bytes, *, previous: bool) -> DeleteResult:
        return await self.delete(*protocol.prefix_range(prefix), previous=previous)

    def txn(self) -> _Txn:
        return _Txn(self.channel, Tree((), (), ()))

    async def lease(self, ttl_seconds: int) -> EtcdLease:
        return await EtcdLease.grant(self.channel, ttl_seconds)

    def lock(self, name: bytes, *, ttl_seconds: int, wait_seconds: float) -> _Lock:
        return _Lock(self, name, ttl_seconds, wait_seconds)

    async def watch(
        self,
        key: bytes,
        *,
        end: bytes,
        start_revision: int,
        previous: bool = False,
        progress: bool = False,
        puts: bool = True,
    ) -> EtcdWatch:
        request = etcd.WatchCreateRequest(
            key=key,
            range_end=end,
            start_revision=start_revision,
            progress_notify=progress,
            prev_kv=previous,
            filters=[] if puts else [etcd.FilterType.NOPUT],
        )
        return await EtcdWatch(self.channel, request).begin()

    async def watch_tree(self, path: bytes, **options: Any) -> EtcdWatch:
        """The range also has neighbours such as `path-x`, but the lab has no such keys."""
        return await self.watch(path, end=tree_range(path)[1], **options)


def _range_of(found: etcd.RangeResponse) -> RangeResult:
    revision = found.header.revision if found.header else 0  # none inside a transaction
    return RangeResult(revision, found.count, found.more, list(map(record_of, found.kvs)))


class _Txn:
    """Takes the compares and operations of the library."""

    def __init__(self, channel: Channel, tree: Tree) -> None:
        self._channel = channel
        self._tree = tree

    def when(self, *compares: Compare) -> _Txn:
        return _Txn(self._channel, Tree(compares, (), ()))

    def then(self, *operations: Any) -> _Txn:
        return _Txn(self._channel, Tree(self._tree.compares, operations, ()))

    def otherwise(self, *operations: Any) -> _Txn:
        return _Txn(self._channel, Tree(self._tree.compares, self._tree.operations, operations))

    async def commit(self) -> TxnResult:
        request = _txn_request(*self._tree.encode())
        return _txn_result(await self._channel.call(f"{KV}Txn", request, etcd.TxnResponse, may_repeat=False))


def _txn_request(*lists: bytes) -> etcd.TxnRequest:
    """Translates the three lists of a transaction, as Assent's protocol has them."""
    compares, then, otherwise = (list(msgpack.Unpacker(io.BytesIO(each))) for each in lists)
    return etcd.TxnRequest(
        compare=[_compare(*each) for each in compares],
        success=[_operation(*each) for each in then],
        failure=[_operation(*each) for each in otherwise],
    )


def _compare(target: int, sign: int, key: bytes, end: bytes, number: int) -> etcd.Compare:
    kind, field = _TARGETS[target]
    return etcd.Compare(result=_SIGNS[sign], target=kind, key=key, range_end=end, **{field: number})


def _operation(kind: int, first: bytes, second: bytes, *rest: Any) -> etcd.RequestOp:
    if kind == protocol.PUT:
        return etcd.RequestOp(request_put=etcd.PutRequest(key=first, value=second))
    if kind == protocol.DELETE:
        return etcd.RequestOp(request_delete_range=etcd.DeleteRangeRequest(key=first, range_end=second))
    if kind == protocol.RANGE:
        return etcd.RequestOp(request_range=etcd.RangeRequest(key=first, range_end=second))
    return etcd.RequestOp(request_txn=_txn_request(first, second, *rest))


def _txn_result(done: etcd.TxnResponse) -> TxnResult:
    """Has None for puts and deletes, whose results no worker reads."""
    results = [
        _txn_result(each.response_txn)
        if each.response_txn is not None
        else each.response_range and _range_of(each.response_range)
        for each in done.responses
    ]
    return TxnResult(done.header.revision if done.header else 0, done.succeeded, results)


class _Lock:
    """A lock of the service Lock, with a lease of its own."""

    def __init__(self, client: EtcdFace, name: bytes, ttl_seconds: int, wait_seconds: float) -> None:
        self._client = client
        self._name = name
        self._ttl_seconds = ttl_seconds
        self._wait_seconds = wait_seconds

    async def acquire(self) -> _Lock:
        self._lease = lease = await self._client.lease(self._ttl_seconds)
        self.lost, self.remaining = lease.lost, lease.remaining
        request = etcd.LockRequest(name=self._name, lease=lease.id)
        try:
            held = await self._client.channel.call(
                f"{LOCK}Lock", request, etcd.LockResponse, may_repeat=False, seconds=self._wait_seconds
            )
            own = await self._client.get(held.key)  # the answer has no token
            if own is None:
                raise NotHeld(held.key)
        except AssentError:
            with suppress(AssentError):  # it ends by itself
                await lease.revoke()
            raise
        self._key, self.token = own.key, own.create_revision
        return self

    def is_held(self) -> Compare:
        return Compare.is_held(self._key, self.token)

    async def release(self) -> None:
        self._lease.release()
        request = etcd.UnlockRequest(key=self._key)
        await self._client.channel.call(f"{LOCK}Unlock", request, etcd.UnlockResponse, may_repeat=False)
