"""The keys of one client: which one each connection uses, and what it means when a node refuses it.

Key rotation must not interrupt a running program, and CURVE's handshake does not say why it has failed. So a
client has a key ring, and tries the keys before it blames them.

- While the key of a cluster is replaced, its nodes listen with the old one or the new one. A connection tries
  each.
- A node that wants another key hangs up. It also hangs up when it cuts connections for another reason. So a
  key is wrong only if a node hangs up again.
- A program may run for years. So the key file is read again when a node refuses the keys that were in it.

May know: key files, and the options and events of ZeroMQ for encrypted connections.
"""

import os
from typing import Any, Final, NamedTuple

import zmq

from kvstore.base.default_endpoints import KEYS_VARIABLE
from kvstore.client.arguments import wrong
from kvstore.client.engine.wire.zmtp_greeting import NO_KEYS, WITH_KEYS
lazy from kvstore.system.key_files import ClientKeys, KeyFileUnusable, read_client_keys

# What a program may give as the keys of a client: the name of a key file, or the keys read from one.
type Keys = str | os.PathLike[str] | ClientKeys

HUNG_UP: Final = int(zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL)
_UNLIKE: Final = int(zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL)
_DENIED: Final = int(zmq.EVENT_HANDSHAKE_FAILED_AUTH)
HANDSHAKE_FAILED: Final = HUNG_UP | _UNLIKE | _DENIED
_OTHER_MECHANISM: Final = int(zmq.PROTOCOL_ERROR_ZMTP_MECHANISM_MISMATCH)
_UNKNOWN_KEY: Final = 400
ATTEMPTS: Final = 2  # with each key, before the key counts as wrong
# If they cost next to no time. A load balancer hangs up, too, whenever it chooses a node that is down.
QUICK_ATTEMPTS: Final = 8


def encrypt(socket: zmq.Socket[Any], keys: ClientKeys, cluster_key: bytes) -> None:
    """Sets up encryption to nodes that use this public cluster key. Call it before the socket connects."""
    socket.setsockopt(zmq.CURVE_SERVERKEY, cluster_key)
    socket.setsockopt(zmq.CURVE_PUBLICKEY, keys.pair.public)
    socket.setsockopt(zmq.CURVE_SECRETKEY, keys.pair.secret)


class KeyRefusal(NamedTuple):
    """Why a node rejects this client. Unless `is_certain`, the failure may have had another cause."""

    reason: str
    is_certain: bool


def read_keys(keys: Keys | None) -> ClientKeys | None:
    """Reads the key file that a client was given, or the one that ASSENT_KEYS names. An empty name means no
    keys. Raises KeyFileUnusable."""
    given = os.environ.get(KEYS_VARIABLE, "") if keys is None else keys
    if given == "":
        return None

    if isinstance(given, ClientKeys):
        return given
    if not isinstance(given, str | os.PathLike):
        raise TypeError(wrong("keys", type(given), "the name of a key file"))  # it may be a secret
    return read_client_keys(given)


def keys_of_copy(keys: ClientKeys | None) -> dict[str, Any]:
    """Returns the argument for a copy of a client, which may be sent to another process. No secret is sent if
    the copy can read it from the file."""
    if keys is None:
        # The copy must not take the file of the environment if this client did not.
        return {"keys": ""} if os.environ.get(KEYS_VARIABLE) else {}
    return {"keys": keys.path or keys}


class KeyRing:
    """Chooses the keys for each attempt to connect. Owned by the wire of a client, which may have none."""

    def __init__(self, keys: ClientKeys | None) -> None:
        self._keys = keys
        self._chosen: dict[str, int] = {}  # by endpoint: the position of the cluster's key that it may have

    def prepare(self, socket: zmq.Socket[Any], endpoint: str) -> ClientKeys | None:
        """Returns the keys that the socket has now. To be called before it connects."""
        if self._keys is not None:
            encrypt(socket, self._keys, self._keys.cluster_keys[self._chosen.get(endpoint, 0)])
        return self._keys

    def next_attempt(
        self, endpoint: str, event: int, used: ClientKeys | None, attempt: int, *, is_quick: bool = False
    ) -> int:
        """Returns a number above 0 if a new socket should connect at once, and try a key that may be right.

        The numbers count the sockets that tried the same keys in a row. The last one `used` these keys, and
        its number was `attempt`.
        """
        if self._keys is None or event == _UNLIKE:
            return 0
        if used is not self._keys:
            return 1  # the file was read again meanwhile, because of another connection
        count = len(self._keys.cluster_keys)
        if event == HUNG_UP:
            self._chosen[endpoint] = (self._chosen.get(endpoint, 0) + 1) % count
            if attempt < (QUICK_ATTEMPTS if is_quick else ATTEMPTS) * count:
                return attempt + 1
        return 1 if self._read_again() else 0

    def _read_again(self) -> bool:
        """Returns True if the key file has other keys now."""
        if self._keys is None or not self._keys.path:
            return False
        try:
            found = read_client_keys(self._keys.path)
        except KeyFileUnusable:
            return False  # it goes on with what it has
        if (found.pair, found.cluster_keys) == (self._keys.pair, self._keys.cluster_keys):
            return False
        self._keys = found
        self._chosen.clear()
        return True

    def refusal(self, event: int, detail: int) -> KeyRefusal | None:
        """Returns why a handshake failed, or None if keys were not the reason."""
        if event == _UNLIKE and detail == _OTHER_MECHANISM:
            return self.refusal_by(NO_KEYS if self._keys is not None else WITH_KEYS)
        if event == _DENIED and detail == _UNKNOWN_KEY and self._keys is not None:
            return KeyRefusal(
                f"{self._name} is unknown there. It was removed, or not added yet", is_certain=True
            )
        return None

    def refusal_by(self, mechanism: str) -> KeyRefusal | None:
        """Returns why a node with this mechanism hung up, or None if keys were not the reason."""
        if self._keys is None and mechanism == WITH_KEYS:
            return KeyRefusal(f"it has no key. Name its key file in {KEYS_VARIABLE}", is_certain=True)
        if self._keys is not None and mechanism == NO_KEYS:
            reason = "it has a key, and the nodes have none. Connect without, or start them with --keys"
            return KeyRefusal(reason, is_certain=True)
        if self._keys is not None and mechanism == WITH_KEYS:
            reason = "is for another cluster, or from before this one changed its key"
            return KeyRefusal(f"{self._name} {reason}", is_certain=False)
        return None

    @property
    def _name(self) -> str:
        assert self._keys is not None, "it has no name"
        return self._keys.path or f"the key of {self._keys.name!r}"
