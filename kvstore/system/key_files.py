"""Key files: what nodes and clients need to encrypt their connections, as TOML that only the owner can read.

May know: files, TOML and how keys look; nothing of sockets. No error or `repr` contains a secret.
"""

import hashlib
import json
import os
import re
import stat
import tomllib
import unicodedata
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any, Final

import zmq
from zmq.utils import z85

from actors.connection_permissions import KeyPair
from kvstore.errors import AssentError
from kvstore.protocol.endpoints import EXPECTED, parse_endpoint
from kvstore.system.durable_files import durable_file
from kvstore.system.this_system import begins_as_path, is_public, read_from_start

ROOT: Final = "root"  # the name of the user that may do everything
OBSERVER: Final = "assent http"  # may only ask nodes about themselves
ROOT_PERSON: Final = b"assent root"  # at most 16 bytes
OBSERVER_PERSON: Final = b"assent http"
VERSION: Final = 1
_MAX_BYTES: Final = 1 << 16
_KEY_CHARACTERS: Final = 40  # 32 bytes in Z85, as all ZeroMQ libraries write them

_CLUSTER: Final = "cluster"
_CLIENT: Final = "client"
_ENCRYPTION: Final = "encryption"  # of backups and archives
_SECRETS: Final = ("secret", "next_secret", "former_secret")  # of a cluster
_FIELDS: Final = {
    _CLUSTER: ("kind", "version", *_SECRETS, "endpoints"),
    _CLIENT: ("kind", "version", "name", "public", "secret", "cluster_keys", "endpoints"),
}
_ENDPOINTS: Final = re.compile(r"^endpoints\s*=\s*\[(?:\"[^\"]*\"|[^\]\"])*\].*\n?", re.MULTILINE)
_REMEDY: Final = "Copy it again from where it was made"
NAME_NEEDED: Final = "is needed: give its name, not what is in it. No file has the given name"
_MIN_SECRET_CHARACTERS: Final = 32

type Place = str | os.PathLike[str]


class KeyFileUnusable(AssentError):
    """The key file `path` cannot be read, written or used. The message says what to do."""

    __slots__ = ("path", "reason")

    def __init__(self, path: Place, reason: str) -> None:
        name = os.fspath(path)
        if may_be_key(name):
            name, reason = "a key file", NAME_NEEDED
        super().__init__(f"{name} {reason}")
        self.path = name
        self.reason = reason


@dataclass(frozen=True, slots=True)
class ClientKeys:
    """The keys that a client connects with. `cluster_keys` are public keys, the likeliest first: nodes
    may listen with any of them."""

    name: str
    pair: KeyPair
    cluster_keys: tuple[bytes, ...]
    endpoints: tuple[str, ...] = ()
    path: str = field(default="", compare=False)  # of the key file; empty if there is none to read again


@dataclass(frozen=True, slots=True)
class ClusterKeys:
    """The keys with which the nodes of a cluster listen and connect to each other. All have the same file.

    A rotation replaces the pair in three steps: nodes first know the next pair, then listen with it, then
    forget the former one. Two nodes may be one step apart, and still accept each other.
    """

    pair: KeyPair
    next_pair: KeyPair | None = None
    former_pair: KeyPair | None = None  # never set together with `next_pair`
    endpoints: tuple[str, ...] = ()  # for the files of clients

    @property
    def known(self) -> tuple[bytes, ...]:
        """The public keys with which nodes may listen and connect, the likeliest first."""
        return tuple(pair.public for pair in self._pairs())

    @property
    def root_keys(self) -> tuple[bytes, ...]:
        """The public keys that root may have: one for each known key of the cluster."""
        return tuple(_derived(pair, ROOT_PERSON).public for pair in self._pairs())

    @property
    def observer_keys(self) -> tuple[bytes, ...]:
        """The public keys that the observer may have: one for each known key of the cluster."""
        return tuple(_derived(pair, OBSERVER_PERSON).public for pair in self._pairs())

    @property
    def step(self) -> int:
        """The last step that an unfinished rotation has taken, or 0."""
        return 1 if self.next_pair else 2 if self.former_pair else 0

    def root(self) -> KeyPair:
        """Derives root's pair from the key with which nodes listen."""
        return _derived(self.pair, ROOT_PERSON)

    def root_client(self) -> ClientKeys:
        """Returns the content of root's key file."""
        return ClientKeys(ROOT, self.root(), self.known, self.endpoints)

    def observer_client(self) -> ClientKeys:
        """Returns the keys that `assent http` gets from the node that starts it."""
        return ClientKeys(OBSERVER, _derived(self.pair, OBSERVER_PERSON), self.known, self.endpoints)

    def rotated(self) -> ClusterKeys:
        """The keys after the next step of a rotation."""
        if self.next_pair is not None:
            return ClusterKeys(self.next_pair, former_pair=self.pair, endpoints=self.endpoints)
        if self.former_pair is not None:
            return ClusterKeys(self.pair, endpoints=self.endpoints)
        return ClusterKeys(self.pair, next_pair=new_pair(), endpoints=self.endpoints)

    def _pairs(self) -> list[KeyPair]:
        return [pair for pair in (self.pair, self.next_pair, self.former_pair) if pair is not None]


def new_pair() -> KeyPair:
    """Generates a random key pair."""
    public, secret = zmq.curve_keypair()
    return KeyPair(z85.decode(public), z85.decode(secret))


def pair_of(secret: bytes) -> KeyPair:
    """Returns the pair of a secret key."""
    return KeyPair(z85.decode(zmq.curve_public(z85.encode(secret))), secret)


def key_text(key: bytes) -> str:
    """Writes a key as people and ZeroMQ libraries do, in 40 characters."""
    return z85.encode(key).decode()


def key_of(text: object) -> bytes | None:
    """Decodes a key from its text form. Returns None if the text is not a key."""
    if not isinstance(text, str) or len(text) != _KEY_CHARACTERS:
        return None
    try:
        return z85.decode(text)
    except Exception:  # the type of the exception depends on what is wrong
        return None


def may_be_key(name: str) -> bool:
    """Tells whether the name of a key file may be its content instead, in any encoding. None may show it."""
    if "\n" in name:
        return True
    if begins_as_path(name):
        return False
    top = re.match(r"[./]*[^/]*", os.path.expanduser(name))
    if len(name) < _MIN_SECRET_CHARACTERS or (top and os.path.lexists(top[0])):
        return False
    return key_of(name) is not None or not re.fullmatch(r"[\w./~-]+\.[a-z]+", name)


def _derived(pair: KeyPair, person: bytes) -> KeyPair:
    """Derives a client's pair from the cluster's. Every node can do the same, and so knows that client."""
    return pair_of(hashlib.blake2b(pair.secret, digest_size=32, person=person).digest())


# ---- reading ----


def read_cluster_keys(path: Place) -> ClusterKeys:
    """Reads the file of the nodes. Raises KeyFileUnusable."""
    keys = read_keys(path)
    if isinstance(keys, ClusterKeys):
        return keys
    raise KeyFileUnusable(path, "is the key of a client. Nodes need the cluster.key of `assent keys new`")


def read_client_keys(path: Place) -> ClientKeys:
    """Reads the file of a client. Raises KeyFileUnusable."""
    keys = read_keys(path)
    if isinstance(keys, ClientKeys):
        return keys
    remedy = f"`assent keys root {os.fspath(path)}` makes one for clients from it"
    raise KeyFileUnusable(path, f"is the key of the nodes. {remedy}")


def read_keys(path: Place) -> ClusterKeys | ClientKeys:
    """Reads a file of either kind. Raises KeyFileUnusable."""
    return _parse(path, _read_bytes(path))


def read_encryption_key(path: Place) -> bytes:
    """Returns the secret with which backups are encrypted. Raises KeyFileUnusable."""
    # No message advises a new key, which would open none of the backups.
    table = _table(path, _read_bytes(path, "Check its name, or fetch the copy that you keep of it"))
    if table.get("kind") != _ENCRYPTION or type(table.get("version")) is not int:
        raise KeyFileUnusable(path, f"is no encryption key for backups, or is damaged. {_REMEDY}")
    if table["version"] > VERSION:
        raise KeyFileUnusable(path, "is of a later release of Assent. Install that release here, too")
    if (secret := key_of(table.get("secret"))) is None:
        raise _damaged(path, "its secret is no key")
    return secret


def _table(path: Place, data: bytes) -> dict[str, Any]:
    if data.removeprefix(b"\xef\xbb\xbf").startswith(b"assent-replica-key-"):
        reason = "is a key file of the library `raft`. `assent keys new` makes the keys of the service"
        raise KeyFileUnusable(path, reason)
    # Python's errors carry the whole text, so they must not become the context of another error.
    try:
        return tomllib.loads(data.decode("utf-8-sig"))  # some editors write a byte order mark
    except UnicodeDecodeError as error:
        number = error.object.count(b"\n", 0, error.start) + 1
    except (ValueError, RecursionError) as error:
        at = re.search(r"at line (\d+)", str(error))
        number = int(at[1]) if at else data.rstrip().count(b"\n") + 1
    for encoding in ("UTF-16-LE", "UTF-16-BE"):
        if "kind".encode(encoding) in data:
            raise KeyFileUnusable(path, "is in the encoding UTF-16. Save it as UTF-8")
    line = data.decode("utf-8-sig", "replace").split("\n")[number - 1]
    raise KeyFileUnusable(path, f"is no key file, or is damaged: line {number} {_fault_of(line)}")


def _fault_of(line: str) -> str:
    """Shows no character that a key can have."""
    if line.lstrip().startswith(("```", "~~~")):
        return "is a code fence. Delete the fences"
    if "\ufffd" in line:
        return "is not in the encoding UTF-8. Save the file as UTF-8"
    if odd := re.search(r"[^\t\r -~]", line):
        name = unicodedata.name(odd[0], "control character").lower()
        return f"has the character U+{ord(odd[0]):04X} ({name}). Type that place anew"
    return f"cannot be understood. {_REMEDY}"


def _parse(path: Place, data: bytes) -> ClusterKeys | ClientKeys:
    table = _table(path, data)
    kind, version = table.get("kind"), table.get("version")
    if kind == _ENCRYPTION:
        raise KeyFileUnusable(path, "is an encryption key for backups: name it with --encryption-key")
    if not isinstance(kind, str) or kind not in _FIELDS or type(version) is not int:
        raise KeyFileUnusable(path, f"is no key file, or is damaged. {_REMEDY}")
    if version > VERSION:
        raise KeyFileUnusable(path, "is of a later release of Assent. Install that release here, too")
    if not table.keys() <= {*_FIELDS[kind]}:
        raise _damaged(path, f"it may have no other fields than {', '.join(_FIELDS[kind])}")
    endpoints = _endpoints(path, table.get("endpoints", []))
    if kind == _CLUSTER:
        return _cluster_keys(path, table, endpoints)
    return _client_keys(path, table, endpoints)


def _read_bytes(path: Place, maker: str = "`assent keys new` makes the keys of a cluster") -> bytes:
    try:
        with open(path, "rb") as file:
            if is_public(file):
                remedy = f"Forbid that with `chmod o-r {os.fspath(path)}`"
                raise KeyFileUnusable(path, f"can be read by every user of this machine. {remedy}")
            return read_from_start(file, _MAX_BYTES) if file.seekable() else file.read(_MAX_BYTES)
    except FileNotFoundError:
        raise KeyFileUnusable(path, f"does not exist. {maker}") from None
    except OSError as error:
        raise KeyFileUnusable(path, f"cannot be read: {error.strerror or error}") from None


def _cluster_keys(path: Place, table: dict[str, Any], endpoints: tuple[str, ...]) -> ClusterKeys:
    pairs: dict[str, KeyPair | None] = {}
    for name in _SECRETS:
        secret = key_of(table.get(name))
        if secret is None and (name in table or name == "secret"):
            raise _damaged(path, f"`{name}` is no key")
        pairs[name] = None if secret is None else pair_of(secret)
    pair, next_pair, former_pair = pairs.values()
    assert pair is not None, "it was checked"
    if next_pair is not None and former_pair is not None:
        raise _damaged(path, "there cannot be a next key and a former one")
    return ClusterKeys(pair, next_pair, former_pair, endpoints)


def _client_keys(path: Place, table: dict[str, Any], endpoints: tuple[str, ...]) -> ClientKeys:
    name, secret, listed = table.get("name"), key_of(table.get("secret")), table.get("cluster_keys")
    if not isinstance(name, str):
        raise _damaged(path, "`name` is no text")
    if secret is None:
        raise _damaged(path, "`secret` is no key")
    pair = pair_of(secret)
    if key_of(table.get("public")) != pair.public:
        raise _damaged(path, "`public` does not belong to `secret`")
    known = [key_of(text) for text in listed] if isinstance(listed, list) else []
    cluster_keys = tuple(key for key in known if key is not None)
    if not cluster_keys or len(cluster_keys) != len(known):
        raise _damaged(path, "`cluster_keys` is no list of keys")
    source = os.path.abspath(path) if os.path.isfile(path) else ""  # a pipe can be read only once
    return ClientKeys(name, pair, cluster_keys, endpoints, source)


def _endpoints(path: Place, endpoints: object) -> tuple[str, ...]:
    if not isinstance(endpoints, list) or not all(isinstance(endpoint, str) for endpoint in endpoints):
        raise _damaged(path, "`endpoints` is no list of endpoints")
    for number, endpoint in enumerate(endpoints, 1):
        try:
            parse_endpoint(endpoint)
        except ValueError:
            raise KeyFileUnusable(path, f"has an endpoint, number {number}, that is not {EXPECTED}") from None
    return tuple(endpoints)


def _damaged(path: Place, what: str) -> KeyFileUnusable:
    return KeyFileUnusable(path, f"is damaged: {what}. {_REMEDY}")


# ---- writing ----


def write_cluster_keys(path: Place, keys: ClusterKeys, *, overwrite: bool = False) -> None:
    """Writes the file of the nodes. Raises KeyFileUnusable, also if there is a file and no `overwrite`."""
    pairs = zip(_SECRETS, (keys.pair, keys.next_pair, keys.former_pair), strict=True)
    lines = [
        "# The key of the nodes of an Assent cluster: `assent node --keys FILE`. All of them have this file.",
        "# Whoever has it can read and change everything there. Replace it with `assent keys rotate`.",
        f'kind = "{_CLUSTER}"',
        f"version = {VERSION}",
        *(f'{name} = "{key_text(pair.secret)}"' for name, pair in pairs if pair is not None),
        f"endpoints = {_list(keys.endpoints)}",
    ]
    _write(path, lines, overwrite=overwrite)


def write_client_keys(path: Place, keys: ClientKeys, *, overwrite: bool = False) -> None:
    """Writes the file of a client. Raises KeyFileUnusable, also if there is a file and no `overwrite`."""
    _write(path, client_keys_lines(keys), overwrite=overwrite)


def write_encryption_key(path: Place, secret: bytes) -> None:
    """Never replaces a file: the backups of its key would be lost. Raises KeyFileUnusable."""
    lines = [
        "# Encrypts backups of Assent. They cannot be restored without it: keep a copy, but not with them.",
        f'kind = "{_ENCRYPTION}"',
        f"version = {VERSION}",
        f"secret = {_string(key_text(secret))}",
    ]
    _write(path, lines, overwrite=False)


def is_writable(path: Place) -> bool:
    """Tells whether this is a file in a directory, and whether its mode lets its owner change it."""
    with suppress(OSError):
        found = os.stat(os.path.realpath(path))  # fails for the /dev/fd/N of a file without a name
        is_own_name = not os.path.abspath(path).startswith(("/dev/fd/", "/dev/stdin", "/proc/"))
        return is_own_name and stat.S_ISREG(found.st_mode) and bool(found.st_mode & stat.S_IWUSR)
    return False


def write_endpoints(path: Place, endpoints: Sequence[str]) -> None:
    """Replaces the endpoints in a file of either kind, and keeps its comments. Raises KeyFileUnusable, also
    if somebody else changes the file meanwhile."""
    data = _read_bytes(path)
    wanted = replace(_parse(path, data), endpoints=tuple(endpoints))
    others = _ENDPOINTS.sub("", data.decode("utf-8-sig"))
    lines = [*others.splitlines(), f"endpoints = {_list(endpoints)}"]
    try:
        is_right = _parse(path, "\n".join(lines).encode()) == wanted
    except KeyFileUnusable:
        is_right = False
    if not is_right:
        raise KeyFileUnusable(path, f"was left as it is. Give it this line yourself: {lines[-1]}")
    _write(path, lines, overwrite=True, former_data=data)


def client_keys_lines(keys: ClientKeys) -> list[str]:
    """Returns the lines of a client's key file."""
    return [
        "# The key of a client of an Assent cluster: `assent --keys FILE`, or Client(keys=FILE) in Python.",
        "# Whoever has it may do what this client may do.",
        f'kind = "{_CLIENT}"',
        f"version = {VERSION}",
        f"name = {_string(keys.name)}",
        f'public = "{key_text(keys.pair.public)}"',
        f'secret = "{key_text(keys.pair.secret)}"',
        cluster_keys_line(keys.cluster_keys),
        f"endpoints = {_list(keys.endpoints)}",
    ]


def cluster_keys_line(keys: Sequence[bytes]) -> str:
    """The line of a client's file that changes when the key of its cluster is replaced. It is no secret."""
    return f"cluster_keys = {_list([key_text(key) for key in keys])}"


def _list(items: Sequence[str]) -> str:
    return f"[{', '.join(map(_string, items))}]"


def _string(text: str) -> str:
    """Quotes a string for TOML, which escapes the same characters as JSON, and also DEL."""
    return json.dumps(text, ensure_ascii=False).replace("\x7f", "\\u007f")


def _write(path: Place, lines: list[str], *, overwrite: bool, former_data: bytes | None = None) -> None:
    """Writes the whole file or nothing. A file that is replaced keeps its owner and its mode."""
    target = os.path.realpath(path)

    def check_unchanged(_: int) -> None:
        if former_data is not None and _read_bytes(path) != former_data:
            raise KeyFileUnusable(path, "was changed by somebody else meanwhile. Try again")

    replaces = overwrite and os.path.exists(target)
    try:
        with durable_file(
            target, overwrite=overwrite, keeps_readers=replaces, before_naming=check_unchanged
        ) as file:
            file.write(("\n".join(lines) + "\n").encode())
    except FileExistsError:
        raise KeyFileUnusable(path, "exists already, and was left as it is") from None
    except OSError as error:
        raise KeyFileUnusable(path, f"cannot be written: {error.strerror or error}") from None
