"""Salted scrypt hashes of passwords, and the threads that compute them, which takes time and memory.

A hash records its parameters. So later releases can raise the cost of new hashes and still check old ones.
A user that comes from a snapshot of etcd has a hash of bcrypt, until its first login.
"""

import asyncio
import hashlib
import hmac
import secrets
from base64 import b64decode, b64encode
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

lazy import bcrypt

from kvstore.base.copyable_error import CopyableError

COST: Final = 1 << 14, 8, 5  # n, r and p of scrypt, as OWASP advises for 16 MiB
AT_ONCE: Final = 2  # passwords that are hashed side by side
MAX_WAITING: Final = 256
_KIND: Final = "scrypt"
_SALT_BYTES: Final = 16
_HASH_BYTES: Final = 32
_BCRYPT_BYTES: Final = 72  # of a password. etcd ignores the rest
_BCRYPT_SALT_END: Final = 29  # in a hash
_MAX_MEMORY_BYTES: Final = 64 << 20


class BcryptMissing(CopyableError):
    def __init__(self) -> None:
        super().__init__(
            "this password comes from etcd, and the server lacks the package to check it. "
            "Run there: pip install 'assentd[bcrypt]', or set a new password with `assent user password`"
        )


def hashed(password: str) -> bytes:
    """Returns the hash to store. Takes a few tenths of a second."""
    return _hashed(password, secrets.token_bytes(_SALT_BYTES))


def is_from_etcd(stored: bytes) -> bool:
    return stored.startswith(b"$2")


def rehashed(password: str, stored: bytes) -> bytes:
    """Returns the hash that replaces etcd's.

    Its salt follows from etcd's salt alone. So logins at several servers at once make the same hash, and none
    ends the token of another.
    """
    return _hashed(password, hashlib.sha256(stored[:_BCRYPT_SALT_END]).digest()[:_SALT_BYTES])


def _hashed(password: str, salt: bytes) -> bytes:
    parts = [salt, _scrypt(password, salt, *COST)]
    return ":".join((_KIND, *map(str, COST), *(b64encode(part).decode() for part in parts))).encode()


def is_right(password: str, stored: bytes) -> bool:
    """Compares a password with a stored hash. Takes just as long if nothing is stored.

    Raises BcryptMissing.
    """
    if is_from_etcd(stored):
        return _is_right_by_bcrypt(password, stored)
    kind, *fields = (stored or _OF_NOBODY).decode("ascii", "replace").split(":")
    if kind != _KIND or len(fields) != 5:
        return False  # a later release has made it
    n, r, p = map(int, fields[:3])
    salt, expected = map(b64decode, fields[3:])
    return hmac.compare_digest(_scrypt(password, salt, n, r, p), expected) and bool(stored)


def _is_right_by_bcrypt(password: str, stored: bytes) -> bool:
    try:
        return bcrypt.checkpw(password.encode("utf-8", "surrogatepass")[:_BCRYPT_BYTES], stored)
    except ImportError:
        raise BcryptMissing from None
    except ValueError:  # it only begins like such a hash
        return False


def _scrypt(password: str, salt: bytes, n: int, r: int, p: int) -> bytes:
    return hashlib.scrypt(
        password.encode("utf-8", "surrogatepass"),
        salt=salt,
        n=n,
        r=r,
        p=p,
        dklen=_HASH_BYTES,
        maxmem=_MAX_MEMORY_BYTES,
    )


_OF_NOBODY: Final = ":".join((_KIND, *map(str, COST), "", "")).encode()


class PasswordThreads:
    """A small thread pool, so that a burst of logins leaves processor time for other clients."""

    def __init__(self, refusal: Callable[[], Exception], most_waiting: int = MAX_WAITING) -> None:
        self._refusal = refusal
        self._most_waiting = most_waiting
        self._threads = ThreadPoolExecutor(AT_ONCE, "password")
        self._waiting = 0

    def check_room(self) -> None:
        """Raises the refusal if too many wait."""
        if self._waiting >= self._most_waiting:
            raise self._refusal()

    async def run[Result](self, work: Callable[..., Result], *arguments: Any) -> Result:
        """Calls one of the functions above. Raises the refusal if too many others wait."""
        self.check_room()
        self._waiting += 1
        try:
            return await asyncio.get_running_loop().run_in_executor(self._threads, work, *arguments)
        finally:
            self._waiting -= 1

    def close(self) -> None:
        self._threads.shutdown(wait=False, cancel_futures=True)
