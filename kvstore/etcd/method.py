"""What a call of etcd's API is to the server: its paths, its messages and the function that answers it."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

from kvstore.client.calls import Call

if TYPE_CHECKING:
    from kvstore.etcd.shared_client_and_header import Front


@dataclass(slots=True)
class Caller:
    """The client that makes a call: its deadline, and what it says of itself."""

    timeout_seconds: float | None = None  # None: the client set none
    metadata: Mapping[str, str] = field(default_factory=dict)  # headers that are not the protocol's own
    certified_name: str = ""  # the common name in the client's certificate, if it needs one
    takes_old: bool = False  # it asks for something that may be old
    user: int | None = None  # the number of its user; 0: nobody has to log in; None: Logins was not asked
    user_name: str = ""  # empty if nobody has to log in

    @property
    def token(self) -> str:
        """What the client got for its password. JSON has it in another header. Empty: it sent none."""
        return self.metadata.get("token") or self.metadata.get("authorization", "")


LONG_ANSWER_BYTES: Final = 8 << 20


@dataclass(slots=True)
class LongAnswer:
    """An answer of which little more than LONG_ANSWER_BYTES are held. The rest is read while it is sent."""

    size: int  # bytes, which a client of gRPC hears before the first part
    parts: AsyncGenerator[bytes]


# What these two raise ends the call. `refusal_of()` of grpc_errors.py says with which code and text.
# They may give messages that are encoded already, as protobuf, and long ones in a list of parts, or as a
# LongAnswer. Each part is a message, too. An answer that is one call of the client is sent by whoever asked
# for it, and needs neither a task nor a future.
Answer = Callable[["Front", Any, Caller], Awaitable[Any] | Call]
# Reads the client's messages until it ends its side, and sends any number. `send` waits while the client
# reads slowly. The stream ends when the function returns, and is cancelled when the client goes.
Converse = Callable[["Front", AsyncIterator[Any], Callable[[Any], Awaitable[None]], Caller], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class Method:
    """One call. Either `answer` or `converse` is set."""

    path: str  # of gRPC, such as /etcdserverpb.KV/Range
    gateway_path: str  # of the JSON gateway, such as /v3/kv/range; empty: it has none
    request: type[Any]  # a message of messages.py
    response: type[Any]
    answer: Answer | None = None
    converse: Converse | None = None
    # Raises what is wrong with a request by itself. That comes before all other refusals.
    check: Callable[[Any], object] = lambda request: None
    is_open: bool = False  # also for clients that have not logged in
    needs_cluster: bool = True  # otherwise the front answers by itself, also before a node has answered
    # Whether the answer to a request may be old. Then no leader is needed, not even to find the user.
    may_be_old: Callable[[Any], bool] = lambda request: False
    # It is one request to the cluster. If that had too much to do, nothing was done, and it can be repeated.
    is_one_step: bool = False
    may_wait_long: bool = False  # the answer may come after days, so the call ends when its client goes
