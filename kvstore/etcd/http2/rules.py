"""Which headers make a well-formed request of HTTP/2 (RFC 9113 §8.2, §8.3)."""

import functools
import re
from collections.abc import Collection, Mapping

from kvstore.etcd.http2.frames import ErrorCode, StreamFault

Field = tuple[str, str]  # name and value
Headers = tuple[Field, ...]

FIELD_BYTES = 32  # the overhead that is counted for each field (§6.5.2)
MAX_HEADER_LIST_BYTES = 1 << 16
PSEUDO_HEADERS = frozenset({":method", ":scheme", ":authority", ":path"})
# The connection-specific headers of HTTP/1.1 (§8.2.2).
OF_ONE_CONNECTION = frozenset(
    {"connection", "proxy-connection", "keep-alive", "transfer-encoding", "upgrade"}
)
_NAME = re.compile(r"[!#$%&'*+\-.^_`|~0-9a-z]+")
_VALUE = re.compile(r"(?:[^\0\r\n\t ](?:[^\0\r\n]*[^\0\r\n\t ])?)?")


def request_headers(fields: list[Field]) -> Mapping[str, str]:
    """Returns the headers by name, with the first value of repeated ones. Refuses a malformed request."""
    headers = dict(fields)
    if len(headers) != len(fields):
        headers = _first_values(fields)
    if headers.get(":method") == "CONNECT":
        is_whole = ":authority" in headers and ":scheme" not in headers and ":path" not in headers
    else:
        is_whole = bool(headers.get(":method") and headers.get(":scheme") and headers.get(":path"))
    if not (is_whole and _are_names(tuple(headers)) and _are_values(headers.values())):
        raise StreamFault(ErrorCode.PROTOCOL_ERROR)
    if headers.get("te", "trailers") != "trailers":
        raise StreamFault(ErrorCode.PROTOCOL_ERROR)
    return headers


def check_trailers(fields: list[Field]) -> None:
    """Refuses malformed fields after a request's data, and pseudo-headers there (§8.1)."""
    headers = dict(fields)
    if not PSEUDO_HEADERS.isdisjoint(headers) or not (
        _are_names(tuple(headers)) and _are_values(headers.values())
    ):
        raise StreamFault(ErrorCode.PROTOCOL_ERROR)


def content_length(headers: Mapping[str, str]) -> int | None:
    """Returns the declared size of the request's data (§8.1.1), or None if there is none."""
    text = headers.get("content-length")
    if text is None:
        return None
    if not (text.isascii() and text.isdigit() and len(text) < 20):
        raise StreamFault(ErrorCode.PROTOCOL_ERROR)
    return int(text)


def _first_values(fields: list[Field]) -> dict[str, str]:
    """Reads repeated metadata as etcd does. A pseudo-header must not be repeated (§8.3)."""
    if sum(len(name) + len(value) + FIELD_BYTES for name, value in fields) > MAX_HEADER_LIST_BYTES:
        raise StreamFault(ErrorCode.ENHANCE_YOUR_CALM)
    headers: dict[str, str] = {}
    for name, value in fields:
        if name not in headers:
            headers[name] = value
        elif name in PSEUDO_HEADERS or name in ("content-length", "te") or not _VALUE.fullmatch(value):
            raise StreamFault(ErrorCode.PROTOCOL_ERROR)
    return headers


@functools.lru_cache(maxsize=64)
def _are_names(names: tuple[str, ...]) -> bool:
    """Whether a request may have these fields in this order. The same names come again and again."""
    count = sum(name in PSEUDO_HEADERS for name in names)
    return all(name in PSEUDO_HEADERS for name in names[:count]) and all(
        _NAME.fullmatch(name) and name not in OF_ONE_CONNECTION for name in names[count:]
    )


def _are_values(values: Collection[str]) -> bool:
    text = "|".join(values)
    if text.isprintable() and "| " not in text and " |" not in text and text[-1:] != " ":
        return True  # fast path, which saves checking each value
    return all(_VALUE.fullmatch(value) for value in values)
