"""One secret that all nodes of a cluster share: its file, and the guard that admits only its holders."""

from __future__ import annotations

import os
import re
import secrets
import tempfile
from pathlib import Path

import zmq
from zmq.utils import z85

from actors import sockets
from actors.connection_permissions import EVERYTHING, KEY_BYTES, Extent, KeyPair

_HEAD = b"assent-replica-key-1:"  # with the number of the format
_CONTENT = re.compile(_HEAD + rb"([0-9a-f]{64})\s*")
_REMEDY = "Copy the file of the other replicas, or make the first one with raft.replica.make_key_file(path)"


def make_key_file(path: Path | str) -> None:
    """Write a new secret durably, with mode 600. Raises FileExistsError rather than replace one."""
    folder = Path(path).parent
    with tempfile.NamedTemporaryFile(dir=folder) as draft:  # its mode is 600
        draft.write(_HEAD + secrets.token_hex(KEY_BYTES).encode() + b"\n")
        draft.flush()
        os.fsync(draft.fileno())
        os.link(draft.name, path)
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


class SharedKey:
    """A Guard. Both ends of each connection prove that they have the secret."""

    def __init__(self, path: Path | str) -> None:
        """Raises OSError if the file cannot be read, and ValueError if it has no key."""
        sockets.require_encryption()
        try:
            with open(path, "rb") as file:
                found = _CONTENT.fullmatch(file.read(1024))
        except FileNotFoundError as error:
            raise FileNotFoundError(error.errno, f"there is no key file {path}. {_REMEDY}") from None
        if found is None:
            raise ValueError(f"{path} is not a key file of replicas. {_REMEDY}")
        secret = bytes.fromhex(found[1].decode())
        self.pair = KeyPair(z85.decode(zmq.curve_public(z85.encode(secret))), secret)
        self.peer_keys = (self.pair.public,)

    def admit(self, port: str, public_key: bytes, asked_at: float) -> int | None:
        return EVERYTHING if public_key == self.pair.public else None

    def extent_of(self, number: int) -> Extent:
        return frozenset()

    def may_subscribe(self, number: int, topic: bytes) -> bool:
        return False
