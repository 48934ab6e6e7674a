"""Small files with one line of JSON, whose last field is a checksum of everything before it.

A file is written whole or not at all. If any byte differs from what was written, nothing in it is trusted.
"""

import json
from collections.abc import Mapping
from pathlib import Path

from raft.core.crc import crc32
from raft.disk.file_system import FailStop


def encode_fields(content: Mapping[str, object]) -> bytes:
    """Return the line. Equal fields in the same order give equal bytes."""
    line = json.dumps(content)[:-1].encode()
    return line + _end(line)


def decode_fields(data: bytes) -> dict[str, object] | None:
    """Return the fields without the checksum, None if the checksum is wrong."""
    line = data[: -len(_end(b""))]
    if data != line + _end(line):
        return None
    return _parse(line + b"}")


def write_fields(disk: FailStop, directory: Path, name: str, content: Mapping[str, object]) -> None:
    """Write the file durably. A crash meanwhile may leave a draft called `name`.tmp, and no other file."""
    files, path, draft = disk.files, directory / name, directory / f"{name}.tmp"
    descriptor = disk.call(draft, files.create, draft)
    disk.write(draft, descriptor, encode_fields(content), 0)
    disk.call(draft, files.fdatasync, descriptor)
    disk.close(descriptor)
    disk.call(draft, files.rename, draft, path)
    disk.call(directory, files.fsync_directory, directory)


def _end(line: bytes) -> bytes:
    return b', "checksum": "%08x"}\n' % crc32(line)


def _parse(data: bytes) -> dict[str, object] | None:
    try:
        content = json.loads(data.decode())
    except ValueError, RecursionError:
        return None
    return content if isinstance(content, dict) else None
