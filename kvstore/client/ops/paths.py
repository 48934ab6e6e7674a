"""A path may be written without its first slash, unless there are keys that are spelled like that.

May know: calls and paths. With the keys "app/x" and "/app/y", whoever names the path "app" probably means the
first key, and would get the second. So a path without that slash costs two small reads before it is used.
"""

from contextlib import suppress

from kvstore.client.ops import kv
from kvstore.client.ops.call import Call
from kvstore.client.ops.kv import Consistency
from kvstore.client.steps import Steps
from kvstore.errors import BadRequest, PermissionDenied
from kvstore.protocol import MAX_KEY_BYTES
from kvstore.protocol.key_paths import SEPARATOR, below


class AmbiguousPath(BadRequest):
    """The `path` lacks its first slash, and there are keys that begin with it as it is written."""

    __slots__ = ("path",)

    def __init__(self, path: bytes) -> None:
        shown = path.decode(errors="replace")
        super().__init__(
            f"there are keys that begin with {shown!r} without a slash before it. A path begins with one: "
            f"write {'/' + shown!r}. For the other keys, use the prefix {shown + '/'!r}"
        )
        self.path = path


def bare_name(path: str | bytes) -> bytes:
    """Returns a path that lacks its first slash, without slashes at its end. Empty: it needs no check."""
    encoded = kv.to_bytes(path, "path")
    is_bare = not encoded.startswith(SEPARATOR) and len(encoded) < MAX_KEY_BYTES
    return encoded.rstrip(SEPARATOR) if is_bare else b""


def check(bare: bytes, consistency: Consistency = "linearizable", revision: int = 0) -> Steps[None]:
    """Raises AmbiguousPath if there is a key at or below what bare_name() returned."""
    for span in ((bare, b""), below(bare)) if bare else ():
        with suppress(PermissionDenied):  # a user does not mean keys that it may not read
            look = kv.range_call(
                span, consistency, limit=1, revision=revision, keys_only=True, uncounted=True
            )
            if (yield look).items:
                raise AmbiguousPath(bare)


def checked[Result](checking: Steps[None], then: Steps[Result] | Call) -> Steps[Result]:
    """Makes a call, or carries out steps, once the check has passed."""
    yield from checking
    result: Result = (yield then) if isinstance(then, Call) else (yield from then)
    return result
