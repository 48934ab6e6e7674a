"""JSON in and out: the fields of a request's body, answers, and the status and reason of each error."""

import json
import re
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response

from kvstore.base.codes import COMPACTED_TEXT
from kvstore.base.copyable_error import CopyableError
from kvstore.client import (
    AssentError,
    Compacted,
    FutureRevision,
    LeaseNotFound,
    LimitExceeded,
    MaybeApplied,
    PermissionDenied,
    RequestRefused,
    Unreachable,
    UserNotFound,
)
from kvstore.recipes import NoSuchJob

type Found = dict[str, Any]

_DENIAL: Final = re.compile(r"(.*? may not (?:read|write)) .*(: it (?:may|has no) .*)", re.DOTALL)
_KINDS: Final = {str: "text", int: "a whole number from 0 on", bool: "true or false"}


class Refusal(CopyableError):
    """A request is not served. `reason` is for programs, and `details` are further fields of the answer."""

    def __init__(self, status: int, reason: str, text: str, **details: object) -> None:
        super().__init__(text)
        self.status, self.reason, self.details = status, reason, details


FAILURES: Final = (Refusal, AssentError, ValueError)  # that have an answer


def as_json(found: Found, status: int = 200) -> Response:
    """Returns a JSON response. Non-ASCII is escaped, because lone surrogates cannot be encoded."""
    return Response(json.dumps(found), status, media_type="application/json")


def text_of(data: bytes) -> str:
    """Returns a key or a value for JSON. A byte that is not valid UTF-8 becomes a lone surrogate."""
    return data.decode("utf-8", "surrogateescape")


def in_words(error: Exception) -> str:
    """Returns the text of an error. Nodes refuse a revision in etcd's words, which tell a person little."""
    if isinstance(error, FutureRevision):
        return f"that revision does not exist yet: the newest is {error.current_revision}"
    if isinstance(error, Compacted) and str(error).startswith(COMPACTED_TEXT):
        return (
            f"that revision is no longer in the history: the oldest revision left is {error.compact_revision}"
        )
    return str(error)


@contextmanager
def refused_as(kind: str, name: bytes) -> Iterator[None]:
    """Lets a refusal name the queue or job that the user knows, and not one of its inner keys."""
    try:
        yield
    except PermissionDenied as error:
        if not (parts := _DENIAL.fullmatch(str(error))):
            raise
        text = "; ".join([f"{parts[1]} {kind} {text_of(name)}{parts[2]}", *getattr(error, "__notes__", ())])
        raise Refusal(403, "denied", text) from None


def failure(error: Exception) -> Response:
    """Returns the answer for one of FAILURES."""
    text, details = "; ".join([in_words(error), *getattr(error, "__notes__", ())]), {}
    if isinstance(error, Refusal):
        status, reason, details = error.status, error.reason, error.details
    elif isinstance(error, PermissionDenied):
        status, reason = 403, "denied"
    elif isinstance(error, LeaseNotFound | UserNotFound | NoSuchJob):
        status, reason = 404, "gone"
    elif isinstance(error, MaybeApplied):
        status, reason, text = 503, "unavailable", f"{text}. The change may have been made: look again"
        details = {"may_be_made": True}
    elif isinstance(error, LimitExceeded):
        status, reason = 429, "limit"
    elif isinstance(error, RequestRefused | Unreachable):
        status, reason = 503, "unavailable"
    else:
        status, reason = 400, "bad"
    return as_json({"error": text, "reason": reason, **details}, status)


class Given:
    """The fields of a JSON object. Its methods raise ValueError.

    A long action sets `progress`, which returns how many of its items are done, and how many there are.
    """

    def __init__(self, fields: dict[str, Any]) -> None:
        self._fields = fields
        self.progress: Callable[[], tuple[int, int]] = lambda: (0, 0)

    def has(self, name: str) -> bool:
        return self._fields.get(name) is not None

    def get[Field: (str, int, bool)](
        self, name: str, kind: type[Field], default: Field | None = None
    ) -> Field:
        """Without a `default`, the field is required."""
        value = self._fields[name] if self.has(name) else default
        if type(value) is not kind or (isinstance(value, int) and not 0 <= value < 1 << 63):
            raise ValueError(f"{name}: expected {_KINDS[kind]}")
        return value

    def data(self, name: str) -> bytes:
        """Returns a key or a value, whose bytes that are not UTF-8 come as lone surrogates."""
        try:
            return self.get(name, str).encode("utf-8", "surrogateescape")
        except UnicodeEncodeError:
            raise ValueError(f"{name}: it has half of a character, which cannot be stored") from None

    def moment(self, name: str) -> bytes:
        """Returns a revision or a time, as it would be in a URL."""
        return b"%d" % self.get(name, int) if type(self._fields.get(name)) is int else self.data(name)


type Action = Callable[[Given], Awaitable[Found]]


async def read_body(request: Request, most_bytes: int) -> Given:
    """Takes only JSON, which no form of another site can send."""
    if request.headers.get("content-type", "").partition(";")[0].strip().lower() != "application/json":
        raise Refusal(415, "bad", "the body must have the content type application/json")
    body = bytearray()
    try:
        async for part in request.stream():
            body += part
            if len(body) > most_bytes:
                raise Refusal(413, "bad", f"the request has more than {most_bytes} bytes")
        fields = json.loads(body)
    except ClientDisconnect, RecursionError, ValueError:
        fields = None
    if not isinstance(fields, dict):
        raise ValueError("the body must be a JSON object")
    return Given(fields)
