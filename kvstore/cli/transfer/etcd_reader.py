"""Reads a running etcd: its keys as of one revision, and its leases.

Speaks to the JSON gateway that etcd has at its client port since version 3.4. Knows nothing of Assent.
"""

from __future__ import annotations

import base64
import http.client
import json
import ssl
import urllib.error
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from textwrap import shorten
from typing import Any, Final, NamedTuple

from kvstore.errors import AssentError

PAGE_BYTES: Final = 4 << 20  # the target size of a page
MOST_ROWS: Final = 4000  # of a page
FIRST_ROWS: Final = 50  # of the first page, when the size of values is not known yet
_MOST_ERROR_BYTES: Final = 65_536
_DENIED: Final = "etcdserver: permission denied"
_NEEDS_LOGIN: Final = "etcdserver: user name is empty"  # etcd's error without a login


class SourceFailed(AssentError):
    """The etcd did not answer, or refused. Nothing is wrong with this cluster."""


class Row(NamedTuple):
    key: bytes
    value: bytes
    lease: int


class Page(NamedTuple):
    """All keys of etcd from `start` on and below `end`; an `end` of one zero byte means no end."""

    start: bytes
    end: bytes
    rows: list[Row]


@dataclass(frozen=True, slots=True)
class Access:
    """How to reach an etcd that wants TLS or a password. `user` is NAME:PASSWORD, the rest are files."""

    ca: str | None = None
    certificate: str | None = None
    key: str | None = None
    user: str | None = None


class EtcdSource:
    """A client of one etcd. Owned by one import."""

    def __init__(self, endpoint: str, access: Access, timeout_seconds: float) -> None:
        self.url = endpoint.rstrip("/")
        if "://" not in self.url:
            self.url = f"{'https' if access.ca or access.certificate else 'http'}://{self.url}"
        if not self.url.startswith(("http://", "https://")):
            raise SourceFailed(f"{endpoint}: expected http://HOST:PORT or https://HOST:PORT")
        self.revision = 0  # from the last answer
        self.count = 0  # of keys, from the last page
        self._timeout_seconds = timeout_seconds
        self._headers = {"Content-Type": "application/json"}
        self._tls: ssl.SSLContext | None = None
        if self.url.startswith("https:"):
            try:
                self._tls = ssl.create_default_context(cafile=access.ca)
                # Trust what etcdctl trusts. From 3.13 on, Python refuses a CA of plain `openssl req -x509`.
                self._tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
                self._tls.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
                if access.certificate:
                    self._tls.load_cert_chain(access.certificate, access.key)
            except OSError as error:
                raise SourceFailed(f"the TLS files cannot be used: {error}") from None
        if access.user:
            name, _, password = access.user.partition(":")
            token = self._ask("/v3/auth/authenticate", name=name, password=password)["token"]
            self._headers["Authorization"] = token

    def pages(self) -> Iterator[Page]:
        """Yields all keys, as of the revision of the first page."""
        start, revision, limit = b"\x00", 0, FIRST_ROWS
        while start:
            answer = self._ask(
                "/v3/kv/range", key=_text(start), range_end=_text(b"\x00"), limit=limit, revision=revision
            )
            rows = [
                Row(_bytes(row["key"]), _bytes(row.get("value", "")), int(row.get("lease", 0)))
                for row in answer.get("kvs", ())
            ]
            revision, self.count = revision or self.revision, int(answer.get("count", 0))
            following = rows[-1].key + b"\x00" if answer.get("more") else b""
            yield Page(start, following or b"\x00", rows)
            size_bytes = sum(len(row.key) + len(row.value) for row in rows)
            limit = max(1, min(MOST_ROWS, limit * PAGE_BYTES // max(1, size_bytes)))
            start = following

    def latest_revision(self) -> int:
        self._ask("/v3/kv/range", key=_text(b"\x00"), limit=1, serializable=True)
        return self.revision

    def leases(self) -> list[int]:
        return [int(lease["ID"]) for lease in self._ask("/v3/lease/leases").get("leases", ())]

    def lease_ttl(self, lease: int) -> int:
        """The seconds for which the lease was granted; 0 if it has ended."""
        answer = self._ask("/v3/lease/timetolive", ID=lease)
        return int(answer.get("grantedTTL", 0)) if int(answer.get("TTL", 0)) > 0 else 0

    def _ask(self, path: str, **fields: object) -> dict[str, Any]:
        request = urllib.request.Request(self.url + path, json.dumps(fields).encode(), self._headers)
        try:
            with urllib.request.urlopen(
                request, timeout=self._timeout_seconds, context=self._tls
            ) as response:
                answer = json.load(response)
        except urllib.error.HTTPError as error:
            raise SourceFailed(f"{self.url} refused: {_reason(error)}") from None
        except (OSError, ValueError, http.client.HTTPException) as error:
            raise SourceFailed(f"{self.url} gave no answer: {getattr(error, 'reason', error)}") from None
        if not isinstance(answer, dict):
            raise SourceFailed(f"{self.url} is no etcd: it answered with {type(answer).__name__}")
        self.revision = int(answer.get("header", {}).get("revision", self.revision))
        return answer


def _reason(error: urllib.error.HTTPError) -> str:
    """Returns etcd's message from the body of an error, or else the HTTP status."""
    body = ""
    try:
        body = error.read(_MOST_ERROR_BYTES).decode(errors="replace")
        said = json.loads(body)
        text = said.get("message") or said.get("error")
    except (OSError, ValueError, AttributeError, http.client.HTTPException):
        text = None
    if error.code == 404 and not text:
        return "it has no /v3 gateway. Is it an etcd of version 3.4 or later?"
    if "CommonName" in body:
        return (
            "its JSON gateway takes no client certificate that has a common name (CN). Give one without, "
            "of the same authority, and log in with --etcd-user NAME:PASSWORD"
        )
    if not text and body.strip() and error.headers.get_content_type() == "text/plain":
        return f"{error.code} {error.reason}: {shorten(body, 200, placeholder='…')}"
    if text == _NEEDS_LOGIN:
        return "it has users. Give one that may read all keys: --etcd-user NAME:PASSWORD"
    if text == _DENIED:
        return f"{text}. Log in as a user that may read all keys and list all leases, such as root"
    return str(text or f"{error.code} {error.reason}")


def _text(data: bytes) -> str:
    return base64.b64encode(data).decode()


def _bytes(text: str) -> bytes:
    return base64.b64decode(text)
