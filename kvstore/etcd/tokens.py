"""Tokens: what a client of etcd gets for its password, and then sends with each call.

A token names its user and when it was made, and is signed with the stored hash of the user's password. So
each front can check the tokens of all others, and a new password invalidates old tokens. Anyone who knows
the hash can make tokens: only administrators may read it, but backups contain it too.

Knows neither clock nor cluster.
"""

from __future__ import annotations

import hashlib
import hmac
from base64 import urlsafe_b64decode, urlsafe_b64encode
from typing import Final, NamedTuple

MOST_CHARACTERS: Final = 512
_SIGNATURE_BYTES: Final = 24


class Token(NamedTuple):
    name: str  # of the user
    made_at: int  # seconds since 1970
    signature: str

    @classmethod
    def parse(cls, text: str) -> Token | None:
        """Returns None if the text cannot be a token. Does not check the signature."""
        if len(text) > MOST_CHARACTERS or not text.isascii():
            return None
        try:
            name, made_at, signature = text.split(".")
            return cls(urlsafe_b64decode(name).decode(), int(made_at), signature)
        except ValueError:
            return None

    def __str__(self) -> str:
        return f"{_signed_part(self.name, self.made_at)}.{self.signature}"


def sign(name: str, made_at: int, password_hash: bytes) -> Token:
    assert password_hash, f"{name!r} has no password"
    key = hashlib.blake2b(password_hash).digest()
    signed = _signed_part(name, made_at).encode()
    signature = hashlib.blake2b(signed, key=key, digest_size=_SIGNATURE_BYTES).digest()
    return Token(name, made_at, urlsafe_b64encode(signature).decode())


def is_genuine(token: Token, password_hash: bytes) -> bool:
    """A user without a password has no tokens."""
    if not password_hash:
        return False
    expected = sign(token.name, token.made_at, password_hash).signature
    return hmac.compare_digest(token.signature.encode(), expected.encode())


def _signed_part(name: str, made_at: int) -> str:
    return f"{urlsafe_b64encode(name.encode()).decode()}.{made_at}"
