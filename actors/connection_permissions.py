"""The interface that decides which keys may connect to a node, and to which topics. No I/O."""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from typing import Any, Final, Protocol

KEY_BYTES: Final = 32
EVERYTHING: Final = 0  # the number of a key that may do everything


class KeyPair:
    """A key pair of CURVE, as bytes. It never shows its secret."""

    __slots__ = ("public", "secret")

    def __init__(self, public: bytes, secret: bytes) -> None:
        assert len(public) == len(secret) == KEY_BYTES, "a key has 32 bytes"
        self.public = public
        self.secret = secret

    def __repr__(self) -> str:
        return f"KeyPair(public={self.public.hex()})"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, KeyPair) and (self.public, self.secret) == (other.public, other.secret)

    def __hash__(self) -> int:
        return hash(self.public)


class AskLater(Exception):
    """It is not yet known if a key may connect. The transport asks again when judge_waiting() is called."""


class Extent(Protocol):
    """Everything that the owner of a key may subscribe to. Extents are compared like sets."""

    def __le__(self, other: Any, /) -> bool: ...


class Guard(Protocol):
    """Judges connections and subscriptions. The transport asks in the thread of the loop.

    It asks again after judge_again(), and cuts connections that may not stay.
    """

    @property
    def pair(self) -> KeyPair:
        """The key pair with which the node listens, and connects to other nodes."""
        ...

    @property
    def peer_keys(self) -> Sequence[bytes]:
        """The public keys with which other nodes may listen, the likeliest first."""
        ...

    def admit(self, port: str, public_key: bytes, asked_at: float) -> int | None:
        """Returns the number that marks the frames of this key, or None if it may not connect.

        `asked_at` is when the owner of the key asked to connect, in seconds of time.monotonic(). Raises
        AskLater if the key may have been added before that, and this process may not have heard of it. A key
        that was admitted is judged again as if its owner had asked at -inf.
        """
        ...

    def extent_of(self, number: int) -> Extent:
        """Returns what the owner of this key may read: may_subscribe() decides by it.

        Until the owner loses some of that, its connections keep their topics without another judgement.
        """
        ...

    def may_subscribe(self, number: int, topic: bytes) -> bool:
        """Tells whether the owner of the key with this number may have the messages of a topic."""
        ...


class DetailedGuard(ABC):
    """A Guard that derives from this class learns where a key comes from, and can group keys by owner."""

    @abstractmethod
    def admit_from(self, address: str, port: str, public_key: bytes, asked_at: float) -> int | None:
        """Replaces admit() for a new connection, which comes from the host `address`."""

    @abstractmethod
    def keys_of_owner(self, number: int) -> Iterable[int]:
        """Returns the numbers of all keys of the owner of this key. They share a limit of connections."""
