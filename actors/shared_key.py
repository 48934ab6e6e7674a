"""One secret that all nodes of a cluster share: its file, and the guard that admits only its holders."""

import codecs
import errno
import logging
import os
import re
import secrets
import stat
import tempfile
from pathlib import Path

import zmq
from zmq.utils import z85

from actors import sockets
from actors.connection_permissions import EVERYTHING, KEY_BYTES, Extent, KeyPair
from actors.errors import require_posix

_HEAD = b"assent-replica-key-1:"  # with the number of the format
_CONTENT = re.compile(_HEAD + rb"([0-9a-f]{64})\s*")
_REMEDY = "Copy the file of the other replicas, or make the first one with raft.replica.make_key_file(path)"
_FORBID = "every user of this machine can read the secret: forbid that with `chmod o-r`"
_OF_SERVICE = re.compile(rb"^kind\s*=\s*.(cluster|client|encryption)", re.MULTILINE)
# The content of a key file of either kind, the secret alone, or the beginning of the content in Base64.
_MAY_BE_SECRET = re.compile(
    r"assent-replica-key-\d+:|\n|secret\s*=|^\W*[0-9a-fA-F]{64}\W*$|YXNzZW50LXJlcGxpY2Et"
)

log = logging.getLogger("actors")


def make_key_file(path: Path | str) -> None:
    """Write a new secret durably, with mode 600. Raises FileExistsError rather than replace one."""
    require_posix("making a key file of replicas")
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


def _read_secret(path: Path | str) -> bytes:
    """No error shows the content of a file, even if that was given in place of its name."""
    try:
        with open(path, "rb") as file:
            data, mode = file.read(4096), os.fstat(file.fileno()).st_mode
    except OSError as error:
        number, reason = error.errno, error.strerror  # its own text has the name
    else:
        if found := _CONTENT.fullmatch(data.removeprefix(codecs.BOM_UTF8)):
            if mode & stat.S_IROTH:
                log.warning("event=key_file_readable file=%r remedy=%r", str(path), _FORBID)
            return bytes.fromhex(found[1].decode())
        what = ", but one of the service, as `assent keys` makes them" if _OF_SERVICE.search(data) else ""
        raise ValueError(f"{path} is not a key file of replicas{what}. {_REMEDY}")
    if _MAY_BE_SECRET.search(str(path)):
        raise OSError(number, "a key file is needed: give its name, not what is in it")
    if number == errno.ENOENT:
        raise FileNotFoundError(number, f"there is no key file {path}. {_REMEDY}")
    raise OSError(number, reason, str(path))


class SharedKey:
    """A Guard. Both ends of each connection prove that they have the secret."""

    def __init__(self, path: Path | str) -> None:
        """Raises OSError if the file cannot be read, and ValueError if it has no key."""
        sockets.require_encryption()
        secret = _read_secret(path)
        self.pair = KeyPair(z85.decode(zmq.curve_public(z85.encode(secret))), secret)
        self.peer_keys = (self.pair.public,)

    def admit(self, port: str, public_key: bytes, asked_at: float) -> int | None:
        return EVERYTHING if public_key == self.pair.public else None

    def extent_of(self, number: int) -> Extent:
        return frozenset()

    def may_subscribe(self, number: int, topic: bytes) -> bool:
        return False
