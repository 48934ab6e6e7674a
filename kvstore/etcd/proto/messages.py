"""The messages of etcd's API 3.7 about keys, watches, leases and locks: names and kinds of their fields.

The names are etcd's own, whatever their case, since JSON shows them. `fields.py` says what a field
is. Messages about the cluster itself are in `admin.py`.
"""

from enum import IntEnum

from kvstore.etcd.proto.fields import (
    BOOL,
    BYTES,
    INT64,
    STRING,
    UINT64,
    Message,
    choice,
    field,
    repeated,
)


class ResponseHeader(Message):
    cluster_id: int = field(1, UINT64)
    member_id: int = field(2, UINT64)
    revision: int = field(3, INT64)
    raft_term: int = field(4, UINT64)


class Response(Message):
    """The base of all responses, which begin with a header."""

    header: ResponseHeader | None = field(1, ResponseHeader)


class KeyValue(Message):
    key: bytes = field(1, BYTES)
    create_revision: int = field(2, INT64)
    mod_revision: int = field(3, INT64)
    version: int = field(4, INT64)
    value: bytes = field(5, BYTES)
    lease: int = field(6, INT64)


# --- KV ---


class SortOrder(IntEnum):
    NONE = 0
    ASCEND = 1
    DESCEND = 2


class SortTarget(IntEnum):
    KEY = 0
    VERSION = 1
    CREATE = 2
    MOD = 3
    VALUE = 4


class RangeRequest(Message):
    key: bytes = field(1, BYTES)
    range_end: bytes = field(2, BYTES)
    limit: int = field(3, INT64)
    revision: int = field(4, INT64)
    sort_order: SortOrder = field(5, SortOrder)
    sort_target: SortTarget = field(6, SortTarget)
    serializable: bool = field(7, BOOL)
    keys_only: bool = field(8, BOOL)
    count_only: bool = field(9, BOOL)
    min_mod_revision: int = field(10, INT64)
    max_mod_revision: int = field(11, INT64)
    min_create_revision: int = field(12, INT64)
    max_create_revision: int = field(13, INT64)


class RangeResponse(Response):
    kvs: list[KeyValue] = repeated(2, KeyValue)
    more: bool = field(3, BOOL)
    count: int = field(4, INT64)


class RangeStreamResponse(Message):
    range_response: RangeResponse | None = field(1, RangeResponse)


class PutRequest(Message):
    key: bytes = field(1, BYTES)
    value: bytes = field(2, BYTES)
    lease: int = field(3, INT64)
    prev_kv: bool = field(4, BOOL)
    ignore_value: bool = field(5, BOOL)
    ignore_lease: bool = field(6, BOOL)


class PutResponse(Response):
    prev_kv: KeyValue | None = field(2, KeyValue)


class DeleteRangeRequest(Message):
    key: bytes = field(1, BYTES)
    range_end: bytes = field(2, BYTES)
    prev_kv: bool = field(3, BOOL)


class DeleteRangeResponse(Response):
    deleted: int = field(2, INT64)
    prev_kvs: list[KeyValue] = repeated(3, KeyValue)


class CompareResult(IntEnum):
    EQUAL = 0
    GREATER = 1
    LESS = 2
    NOT_EQUAL = 3


class CompareTarget(IntEnum):
    VERSION = 0
    CREATE = 1
    MOD = 2
    VALUE = 3
    LEASE = 4


class Compare(Message):
    result: CompareResult = field(1, CompareResult)
    target: CompareTarget = field(2, CompareTarget)
    key: bytes = field(3, BYTES)
    version: int | None = choice(4, INT64)
    create_revision: int | None = choice(5, INT64)
    mod_revision: int | None = choice(6, INT64)
    value: bytes | None = choice(7, BYTES)
    lease: int | None = choice(8, INT64)
    range_end: bytes = field(64, BYTES)


class RequestOp(Message):
    request_range: RangeRequest | None = choice(1, RangeRequest)
    request_put: PutRequest | None = choice(2, PutRequest)
    request_delete_range: DeleteRangeRequest | None = choice(3, DeleteRangeRequest)
    request_txn: TxnRequest | None = choice(4, "TxnRequest")


class TxnRequest(Message):
    compare: list[Compare] = repeated(1, Compare)
    success: list[RequestOp] = repeated(2, RequestOp)
    failure: list[RequestOp] = repeated(3, RequestOp)


class ResponseOp(Message):
    response_range: RangeResponse | None = choice(1, RangeResponse)
    response_put: PutResponse | None = choice(2, PutResponse)
    response_delete_range: DeleteRangeResponse | None = choice(3, DeleteRangeResponse)
    response_txn: TxnResponse | None = choice(4, "TxnResponse")


class TxnResponse(Response):
    succeeded: bool = field(2, BOOL)
    responses: list[ResponseOp] = repeated(3, ResponseOp)


class CompactionRequest(Message):
    revision: int = field(1, INT64)
    physical: bool = field(2, BOOL)


class CompactionResponse(Response): ...


# --- Watch ---


class FilterType(IntEnum):
    NOPUT = 0
    NODELETE = 1


class WatchCreateRequest(Message):
    key: bytes = field(1, BYTES)
    range_end: bytes = field(2, BYTES)
    start_revision: int = field(3, INT64)
    progress_notify: bool = field(4, BOOL)
    filters: list[FilterType] = repeated(5, FilterType)
    prev_kv: bool = field(6, BOOL)
    watch_id: int = field(7, INT64)
    fragment: bool = field(8, BOOL)


class WatchCancelRequest(Message):
    watch_id: int = field(1, INT64)


class WatchProgressRequest(Message): ...


class WatchRequest(Message):
    create_request: WatchCreateRequest | None = choice(1, WatchCreateRequest)
    cancel_request: WatchCancelRequest | None = choice(2, WatchCancelRequest)
    progress_request: WatchProgressRequest | None = choice(3, WatchProgressRequest)


class EventType(IntEnum):
    PUT = 0
    DELETE = 1


class Event(Message):
    type: EventType = field(1, EventType)
    kv: KeyValue | None = field(2, KeyValue)
    prev_kv: KeyValue | None = field(3, KeyValue)


class WatchResponse(Response):
    watch_id: int = field(2, INT64)
    created: bool = field(3, BOOL)
    canceled: bool = field(4, BOOL)
    compact_revision: int = field(5, INT64)
    cancel_reason: str = field(6, STRING)
    fragment: bool = field(7, BOOL)
    events: list[Event] = repeated(11, Event)


# --- Lease ---


class LeaseGrantRequest(Message):
    TTL: int = field(1, INT64)
    ID: int = field(2, INT64)


class LeaseGrantResponse(Response):
    ID: int = field(2, INT64)
    TTL: int = field(3, INT64)
    error: str = field(4, STRING)


class LeaseRevokeRequest(Message):
    ID: int = field(1, INT64)


class LeaseRevokeResponse(Response): ...


class LeaseKeepAliveRequest(Message):
    ID: int = field(1, INT64)


class LeaseKeepAliveResponse(Response):
    ID: int = field(2, INT64)
    TTL: int = field(3, INT64)


class LeaseTimeToLiveRequest(Message):
    ID: int = field(1, INT64)
    keys: bool = field(2, BOOL)


class LeaseTimeToLiveResponse(Response):
    ID: int = field(2, INT64)
    TTL: int = field(3, INT64)
    grantedTTL: int = field(4, INT64)
    keys: list[bytes] = repeated(5, BYTES)


class LeaseLeasesRequest(Message): ...


class LeaseStatus(Message):
    ID: int = field(1, INT64)


class LeaseLeasesResponse(Response):
    leases: list[LeaseStatus] = repeated(2, LeaseStatus)


# --- Lock ---


class LockRequest(Message):
    name: bytes = field(1, BYTES)
    lease: int = field(2, INT64)


class LockResponse(Response):
    key: bytes = field(2, BYTES)


class UnlockRequest(Message):
    key: bytes = field(1, BYTES)


class UnlockResponse(Response): ...


# --- Election ---


class LeaderKey(Message):
    name: bytes = field(1, BYTES)
    key: bytes = field(2, BYTES)
    rev: int = field(3, INT64)
    lease: int = field(4, INT64)


class CampaignRequest(Message):
    name: bytes = field(1, BYTES)
    lease: int = field(2, INT64)
    value: bytes = field(3, BYTES)


class CampaignResponse(Response):
    leader: LeaderKey | None = field(2, LeaderKey)


class ProclaimRequest(Message):
    leader: LeaderKey | None = field(1, LeaderKey)
    value: bytes = field(2, BYTES)


class ProclaimResponse(Response): ...


class LeaderRequest(Message):
    name: bytes = field(1, BYTES)


class LeaderResponse(Response):
    kv: KeyValue | None = field(2, KeyValue)


class ResignRequest(Message):
    leader: LeaderKey | None = field(1, LeaderKey)


class ResignResponse(Response): ...
