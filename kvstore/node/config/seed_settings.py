"""Parses the seeds and founders of a node, and finds the name that it has by default. Starts nothing."""

import re
import socket
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvstore.protocol import endpoints, node_names
from raft.disk.data_directory import read_identity
from raft.disk.file_system import OsFiles
from raft.storage import StorageError

USUAL_PORTS: Final = {"peer": 7101, "client": 7001, "watch": 7201}
MAX_SEEDS: Final = 32
MAX_FOUNDERS: Final = 9
SEEDS_EXPECTED: Final = (
    "names or addresses of hosts, separated by commas, each with :PORT unless that is 7101"
)
FOUNDERS_EXPECTED: Final = f"1 to {MAX_FOUNDERS} names of nodes, separated by commas"


def parse_seeds(value: object) -> tuple[str, ...]:
    """Returns the peer endpoints of the seeds. Raises ValueError."""
    seeds = tuple(map(_seed, _words(value, MAX_SEEDS)))
    _refuse_repeated(seeds)
    return seeds


def parse_founders(value: object) -> tuple[str, ...]:
    """Raises ValueError."""
    names = _words(value, MAX_FOUNDERS)
    for name in names:
        if not node_names.is_name(name):
            raise ValueError(f"{name!r} is not a name")
    _refuse_repeated(names)
    return tuple(sorted(names))


def parse_source(value: object) -> str:
    """Checks the form of --restore-from, which may be read only years later. Raises ValueError."""
    if not isinstance(value, str):
        raise ValueError(f"{value!r} is not text")
    if re.match(r"(?!s3://)[A-Za-z][A-Za-z0-9+.-]*://", value):
        raise ValueError(f"{value!r} is neither a path nor an address that begins with s3://")
    return value


def default_name(data_dir: Path | None) -> str:
    """The name in the data directory, or else that of the host, without its domain.

    A container gets a new host name each time that it is made, and its volume stays.
    """
    if data_dir is not None:
        with suppress(StorageError, ValueError):  # it is new, or its fault is reported later
            return read_identity(data_dir, OsFiles()).node_id
    return socket.gethostname().partition(".")[0]


def _words(value: object, most: int) -> tuple[str, ...]:
    words = value.split(",") if isinstance(value, str) else value
    if not isinstance(words, list) or not all(isinstance(word, str) for word in words):
        raise ValueError(f"{value!r} is neither text nor a list of texts")
    if not 1 <= len(words) <= most:
        raise ValueError(f"there are {len(words)}, and 1 to {most} are allowed")
    return tuple(word.strip() for word in words)


def _seed(word: str) -> str:
    if "=" in word:
        raise ValueError(f"{word!r} has a node's name, which a seed does not need: leave out all up to '='")
    place = word.removeprefix("tcp://")
    if "://" in place:
        raise ValueError(f"{word!r} is not reached by TCP")
    if place.count(":") > 1 and not place.startswith("["):
        place = f"[{place}]"
    if place.endswith("]") or ":" not in place:
        place += f":{USUAL_PORTS['peer']}"
    try:
        endpoint = endpoints.parse_endpoint(f"tcp://{place}")
    except ValueError as error:
        raise ValueError(f"{word!r} {error}") from None
    if endpoint.is_wildcard:
        raise ValueError(f"{word!r} is an address to which no node can connect")
    return endpoint.text


def _refuse_repeated(words: tuple[str, ...]) -> None:
    for word in words:
        if words.count(word) > 1:
            raise ValueError(f"{word!r} is there twice")
