"""Takes one layer of packing off a file: gzip, bzip2, xz, zlib, LZW, zip or tar. Trusts no byte.

Only yields bytes, in blocks of a bounded size. The names in a zip or tar serve messages, and never as paths.
"""

import tarfile
import zipfile
import zlib
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from io import BytesIO
from typing import IO, Final, cast
lazy import bz2
lazy import gzip
lazy import lzma

from kvstore.backup.etcd_file import begins_as_etcd

HEAD_BYTES: Final = 512
_BLOCK_BYTES: Final = 1 << 20
_MAX_MEMBERS: Final = 100_000  # tarfile remembers each
_MAX_NAMED: Final = 5
_GZIP, _BZIP2, _XZ = b"\x1f\x8b", b"BZh", b"\xfd7zXZ\0"
_CLEAR, _END, _MAX_CODE_BITS = 256, 257, 12  # of LZW
_BY_HAND: Final = "unpack it, and name the backup that is in it"

Unpacker = Callable[[IO[bytes]], Iterator[bytes]]
_Member = tuple[str, Callable[[], IO[bytes] | None]]  # its name, and what opens it


class CannotUnpack(Exception):
    """The file may be intact. The message follows its name, and says what to do."""


def unpacker_for(head: bytes) -> Unpacker | None:
    """Returns what unpacks a file that begins so. It raises CannotUnpack, and any error for damage."""
    with suppress(tarfile.HeaderError):  # first, because a tar begins with a name, which may be anything
        tarfile.TarInfo.frombuf(head, "utf-8", "replace")
        return _from_tar
    if head.startswith((_GZIP, _BZIP2, _XZ)):
        return partial(_from_stream, head)
    if head.startswith((b"PK\x03\x04", b"PK\x05\x06")):
        return _from_zip
    if head.startswith((b"\x78\x01", b"\x78\x5e", b"\x78\x9c", b"\x78\xda")):
        return _from_zlib
    with suppress(ValueError):  # LZW has no mark of its own
        if begins_as_etcd(next(_from_lzw(BytesIO(head)), b"")):
            return _from_lzw
    return None


def blocks_in(stream: IO[bytes]) -> Iterator[bytes]:
    return iter(partial(stream.read, _BLOCK_BYTES), b"")


def _from_stream(head: bytes, file: IO[bytes]) -> Iterator[bytes]:
    """A Python may have been built without some of these modules."""
    try:
        if head.startswith(_GZIP):
            stream = cast("IO[bytes]", gzip.open(file))  # noqa: SIM115
        elif head.startswith(_BZIP2):
            stream = bz2.open(file)  # noqa: SIM115
        else:
            stream = lzma.open(file)  # noqa: SIM115
    except ImportError as error:
        raise CannotUnpack(f"is packed, and this Python lacks {error.name}: unpack it first") from None
    with stream:
        yield from blocks_in(stream)


def _from_zlib(file: IO[bytes]) -> Iterator[bytes]:
    stream = zlib.decompressobj()
    while not stream.eof:
        data = stream.unconsumed_tail or file.read(_BLOCK_BYTES)
        block = stream.decompress(data, _BLOCK_BYTES)
        if not (data or block or stream.eof):
            raise ValueError("it was cut")
        yield block


def _from_lzw(file: IO[bytes]) -> Iterator[bytes]:
    """Reads what Go's compress/lzw writes for Gardener, lowest bit first. No common tool unpacks that."""
    table = [bytes([byte]) for byte in range(_CLEAR)] + [b"", b""]
    block, last, bits, count, width = bytearray(), b"", 0, 0, 9
    for data in blocks_in(file):
        for byte in data:
            bits, count = bits | byte << count, count + 8
            if count < width:
                continue
            code, bits, count = bits & (1 << width) - 1, bits >> width, count - width
            if code == _END:
                yield bytes(block)
                return
            if code == _CLEAR:
                del table[_END + 1 :]
                last, width = b"", 9
                continue
            if code >= len(table) + bool(last):
                raise ValueError("it has an unknown code")
            text = table[code] if code < len(table) else last + last[:1]
            if last and len(table) < 1 << _MAX_CODE_BITS:
                table.append(last + text[:1])
                width = min(len(table).bit_length(), _MAX_CODE_BITS)
            block += (last := text)
            if len(block) >= _BLOCK_BYTES:
                yield bytes(block)
                block.clear()
    yield bytes(block)
    raise ValueError("it was cut")


def _from_tar(file: IO[bytes]) -> Iterator[bytes]:
    with tarfile.open(fileobj=file, mode="r:") as tar:
        yield from _backup_among((each.name, partial(tar.extractfile, each)) for each in tar if each.isreg())


def _from_zip(file: IO[bytes]) -> Iterator[bytes]:
    with zipfile.ZipFile(file) as archive:
        members = [each for each in archive.infolist() if not each.filename.endswith("/")]
        if any(each.flag_bits & 1 for each in members):
            raise CannotUnpack(f"is a zip archive with a password: {_BY_HAND}")
        # Of the other methods that zipfile knows, it unpacks any amount at once.
        if any(each.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED) for each in members):
            raise CannotUnpack(f"is a zip archive with another method than deflate: {_BY_HAND}")
        yield from _backup_among((each.filename, partial(archive.open, each)) for each in members)


def _backup_among(members: Iterable[_Member]) -> Iterator[bytes]:
    """Yields the only file that is of etcd or packed, or else the only file.

    A backup of Assent is not picked from other files: these may be the log with its later changes.
    """
    files: list[_Member] = []
    for member in members:
        if not member[0].rpartition("/")[2].startswith("._"):  # macOS adds one to each file
            files.append(member)
        if len(files) > _MAX_MEMBERS:
            raise CannotUnpack(f"has more than {_MAX_MEMBERS} files: {_BY_HAND}")
    # A packed file counts, because it may be a newer snapshot.
    likely = [member for member in files if begins_as_etcd(head := _head_of(member)) or unpacker_for(head)]
    chosen = likely or files
    if not chosen:
        raise CannotUnpack("is a zip or tar archive without a file: name a backup")
    if len(chosen) > 1:
        names = ", ".join(repr(name[-100:]) for name, _ in chosen[:_MAX_NAMED])
        raise CannotUnpack(
            f"has {len(chosen)} files that may be the backup "
            f"({names}{', …' * (len(chosen) > _MAX_NAMED)}): unpack it, and name the one to restore"
        )
    with _opened(chosen[0]) as stream:
        yield from blocks_in(stream)


def _head_of(member: _Member) -> bytes:
    with _opened(member) as stream:
        return stream.read(HEAD_BYTES)


def _opened(member: _Member) -> IO[bytes]:
    stream = member[1]()
    assert stream is not None, "it is a regular file"
    return stream
