"""Tokens: what a client of etcd gets for its password, and then sends with each call.

A token names its user and when it was made, and is signed with the stored hash of the user's password. So
each proxy can check the tokens of all others, and a new password invalidates old tokens. Backups contain the
hash. So on an encrypted cluster a token also needs a seal, made with a secret of the proxies.

Seals follow the name, in characters that Base64 skips.

Knows neither clock nor cluster.
"""

import hashlib
import hmac
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Iterable
from typing import Final, NamedTuple

MAX_CHARACTERS: Final = 512
_SIGNATURE_BYTES: Final = 24
_SEAL_BYTES: Final = 12  # two seals and the longest name fit into MAX_CHARACTERS
_SEAL_DIGITS: Final = "~:@%"
_SEAL_CHARACTERS: Final = 4 * _SEAL_BYTES


class Token(NamedTuple):
    name: str  # of the user
    made_at: int  # seconds since 1970
    signature: str
    seals: str = ""  # one after the other

    @classmethod
    def parse(cls, text: str) -> Token | None:
        """Returns None if the text cannot be a token. Does not check the signature."""
        if len(text) > MAX_CHARACTERS or not text.isascii():
            return None
        try:
            first, made_at, signature = text.split(".")
            name = first.rstrip(_SEAL_DIGITS)
            return cls(urlsafe_b64decode(name).decode(), int(made_at), signature, first[len(name) :])
        except ValueError:
            return None

    def __str__(self) -> str:
        name = urlsafe_b64encode(self.name.encode()).decode()
        return f"{name}{self.seals}.{self.made_at}.{self.signature}"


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


def sealed(token: Token, secrets: Iterable[bytes]) -> Token:
    return token._replace(seals="".join(_seal(token, secret) for secret in secrets))


def has_seal(token: Token, secrets: Iterable[bytes]) -> bool:
    """Returns whether one of the token's seals was made with one of these secrets."""
    seals = [token.seals[at : at + _SEAL_CHARACTERS] for at in range(0, len(token.seals), _SEAL_CHARACTERS)]
    return any(hmac.compare_digest(seal, _seal(token, secret)) for secret in secrets for seal in seals)


def _seal(token: Token, secret: bytes) -> str:
    covered = f"{_signed_part(token.name, token.made_at)}.{token.signature}".encode()
    digest = hashlib.blake2b(covered, key=secret, digest_size=_SEAL_BYTES, person=b"assent token").digest()
    return "".join(_SEAL_DIGITS[byte >> shift & 3] for byte in digest for shift in (6, 4, 2, 0))


def _signed_part(name: str, made_at: int) -> str:
    return f"{urlsafe_b64encode(name.encode()).decode()}.{made_at}"
