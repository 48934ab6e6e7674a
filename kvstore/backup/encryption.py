"""The bytes of an encrypted file: a backup, or a file of an archive. The decoder trusts nobody.

    bytes  field
        8  "ASSENT", 0x1A, "E"
        4  format version, 1
        8  the id of the key
        2  the length of the label
           the label: the file's name in its archive, or nothing
       24  the header of libsodium's secretstream (XChaCha20-Poly1305)
           its messages, each with CHUNK_BYTES of the content. The last one has less, and is marked as final

Each message also authenticates all fields before the first. So no file can be changed, cut or given another
label without the key.
"""

import struct
from collections.abc import Iterator
from contextlib import suppress
from hashlib import blake2b
from io import BytesIO
from typing import IO, Any, Final

lazy from nacl import bindings
lazy from nacl.exceptions import CryptoError

from kvstore.errors import AssentError

FORMAT_VERSION: Final = 1
MAGIC: Final = b"ASSENT\x1aE"
KEY_BYTES: Final = 32
CHUNK_BYTES: Final = 64 << 10
GIVE_THE_KEY: Final = "name its key file with --encryption-key or ASSENT_ENCRYPTION_KEY"
_HEADER: Final = struct.Struct("<8sI8sH")
_STREAM_HEADER_BYTES: Final = 24
_SEAL_BYTES: Final = 17  # what encryption adds to a message
FIRST_BYTES: Final = _HEADER.size + _STREAM_HEADER_BYTES + CHUNK_BYTES + _SEAL_BYTES  # of a single backup


class WrongKey(AssentError):
    """The key is missing, is not the one of this backup or archive, or cannot be used here."""


class Undecryptable(AssentError):
    """A file is not as it was encrypted. The message is only the reason: callers know the file."""


class EncryptionKey:
    """Never changes, so threads may share it."""

    def __init__(self, secret: bytes) -> None:
        """Raises WrongKey if the library is missing, so that a command fails before it does anything."""
        _sodium()
        self.id = blake2b(key=secret, person=b"assent key id", digest_size=8).hexdigest()
        self.for_streams = blake2b(key=secret, person=b"assent backup", digest_size=KEY_BYTES).digest()


def check_key(what: object, needed_id: str, given_id: str) -> None:
    """Raises WrongKey unless both ids are the same. An empty one stands for no encryption."""
    if needed_id == given_id:
        return
    if not given_id:
        raise WrongKey(f"{what} is encrypted, with the key {needed_id}: {GIVE_THE_KEY}")
    if not needed_id:
        raise WrongKey(
            f"{what} is not encrypted, and a key was given. To use it as it is, give --encryption-key ''. "
            "Encrypted backups need a new directory or path"
        )
    raise WrongKey(f"{what} is encrypted with the key {needed_id}, not with {given_id}: {GIVE_THE_KEY}")


def key_id_in(head: bytes) -> str:
    """Returns the id of the key of a file that begins so; nothing if it is not encrypted."""
    is_encrypted = head.startswith(MAGIC) and len(head) >= _HEADER.size
    return _HEADER.unpack_from(head)[2].hex() if is_encrypted else ""


def key_needed_by(first_bytes: bytes, key: EncryptionKey) -> str | None:
    """Returns the id of the key of a single backup: nothing if it has no header, and None for an unknown one.

    A backup of `key` is recognised also if the id in it is damaged.
    """
    if not (key_id := key_id_in(first_bytes)):
        return ""
    own_header = _HEADER.pack(MAGIC, FORMAT_VERSION, bytes.fromhex(key.id), 0)
    with suppress(Undecryptable):
        next(decrypted(BytesIO(own_header + first_bytes[_HEADER.size :]), key))
        return key.id
    is_known = first_bytes.startswith(_HEADER.pack(MAGIC, FORMAT_VERSION, bytes.fromhex(key_id), 0))
    return key_id if is_known else None


def how_encrypted(key_id: str) -> str:
    return f"encrypted with the key {key_id}" if key_id else "not encrypted"


class Encryptor:
    """Encrypts one file. The file is all that feed() and then finish() return."""

    def __init__(self, key: EncryptionKey, label: str = "") -> None:
        sodium, name = _sodium(), label.encode()
        self._state = sodium.crypto_secretstream_xchacha20poly1305_state()
        self._header: bytes = (
            _HEADER.pack(MAGIC, FORMAT_VERSION, bytes.fromhex(key.id), len(name))
            + name
            + sodium.crypto_secretstream_xchacha20poly1305_init_push(self._state, key.for_streams)
        )
        self._unsent: bytes = self._header
        self._rest = b""  # less than a chunk

    def feed(self, data: bytes) -> bytes:
        data = self._rest + data
        end = len(data) - len(data) % CHUNK_BYTES
        self._rest = data[end:]
        return b"".join([self._sealed(data[at : at + CHUNK_BYTES], 0) for at in range(0, end, CHUNK_BYTES)])

    def finish(self) -> bytes:
        return self._sealed(self._rest, _sodium().crypto_secretstream_xchacha20poly1305_TAG_FINAL)

    def _sealed(self, chunk: bytes, tag: int) -> bytes:
        before, self._unsent = self._unsent, b""
        push = _sodium().crypto_secretstream_xchacha20poly1305_push
        return before + bytes(push(self._state, chunk, self._header, tag))


def decrypted(file: IO[bytes], key: EncryptionKey, label: str | None = None) -> Iterator[bytes]:
    """Yields the content, which is whole only if this ends without an error. Raises Undecryptable.

    With a `label`, the file must have been encrypted under it.
    """
    sodium, state = _sodium(), _sodium().crypto_secretstream_xchacha20poly1305_state()
    header = _read_header(file, key, label)
    sodium.crypto_secretstream_xchacha20poly1305_init_pull(
        state, header[-_STREAM_HEADER_BYTES:], key.for_streams
    )
    offset, tag = len(header), 0
    while tag != sodium.crypto_secretstream_xchacha20poly1305_TAG_FINAL:
        message = file.read(CHUNK_BYTES + _SEAL_BYTES)
        try:
            chunk, tag = sodium.crypto_secretstream_xchacha20poly1305_pull(state, message, header)
        except CryptoError:
            raise Undecryptable(f"it was cut or changed, at or after byte {offset}") from None
        offset += len(message)
        yield chunk


def _read_header(file: IO[bytes], key: EncryptionKey, label: str | None) -> bytes:
    fixed = file.read(_HEADER.size)
    if not MAGIC.startswith(fixed[: len(MAGIC)]):
        raise Undecryptable("it is not encrypted")
    if len(fixed) < _HEADER.size:
        raise Undecryptable("it was cut within its header")
    _, version, key_id, label_bytes = _HEADER.unpack(fixed)
    if version != FORMAT_VERSION:
        raise Undecryptable(f"its encryption has the format {version}, which may be that of a later release")
    if key_id.hex() != key.id:
        raise Undecryptable(f"it is encrypted with the key {key_id.hex()}, not with {key.id}")
    rest = file.read(label_bytes + _STREAM_HEADER_BYTES)
    if len(rest) < label_bytes + _STREAM_HEADER_BYTES:
        raise Undecryptable("it was cut within its header")
    if label is not None and rest[:label_bytes] != label.encode():
        written = rest[: min(label_bytes, 100)].decode(errors="replace")
        raise Undecryptable(f"it was written as {repr(written) if written else 'a single backup'}")
    return fixed + rest


def _sodium() -> Any:
    try:
        return bindings
    except ImportError as error:
        raise WrongKey("encryption needs the package PyNaCl: pip install 'assentd[encryption]'") from error
