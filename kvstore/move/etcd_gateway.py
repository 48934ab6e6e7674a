"""Calls a running etcd, with TLS and a login, and explains its refusals.

Speaks to the JSON gateway that etcd has at its client port since version 3.4. Knows nothing of Assent.
"""

import base64
import http.client
import json
import re
import ssl
import weakref
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from textwrap import shorten
from typing import Any, Final
from urllib.parse import unquote, urlsplit

from kvstore.errors import AssentError
from kvstore.move.etcd_access import Access, tunnel_for
from kvstore.system.this_system import READABLE, new_poll

MIN_SECONDS: Final = 30.0  # for an answer of etcd, which may be a page of large values
_MAX_SECONDS: Final = 86_400.0
_MAX_ERROR_BYTES: Final = 65_536
_MAX_METRICS_BYTES: Final = 16 << 20
_HEADERS: Final = {"Content-Type": "application/json"}
_HAS_USERS: Final = "it has users. Give one that has the role root: --etcd-user NAME:PASSWORD"
# A token expires, a signed one also ends with any change of users, and logins may be switched on during a
# run. etcd then carries out nothing.
_WANTS_LOGIN: Final = ("invalid auth token", "revision of auth store is old", _HAS_USERS)
_REMEDIES: Final = {
    "user name is empty": _HAS_USERS,
    "permission denied": "{}. Log in as a user that has the role root",
    "request is too large": "{}. Raise its --max-request-bytes",
    "larger than max": "{}. Raise its --max-request-bytes",
    "database space exceeded": "{}. Raise its --quota-backend-bytes, and run `etcdctl alarm disarm`",
}


class EtcdFailed(AssentError):
    """The etcd did not answer, or refused. Nothing is wrong with this cluster."""


class NoAnswer(EtcdFailed):
    """Nothing at this address has answered in HTTP."""


class AnswerTooLong(EtcdFailed):
    """The answer has more bytes than the caller takes."""


def connected(endpoints: str, access: Access, timeout_seconds: float) -> Gateway:
    """Returns a client of the first that answers, of endpoints with commas between them."""
    if "@" in endpoints:  # messages and a web proxy would show it
        raise EtcdFailed("etcd's address cannot have a user or password: give --etcd-user NAME:PASSWORD")
    if "," not in endpoints:  # then a refusal by Assent comes first, which has an exit code of its own
        return Gateway(endpoints.strip(), access, timeout_seconds)
    failures = []
    for endpoint in endpoints.split(","):
        try:
            gateway = Gateway(endpoint.strip(), access, timeout_seconds)
            gateway.ask("kv/range", key=b"\x00", count_only=True)
            return gateway
        except NoAnswer as error:
            failures.append(str(error))
    raise NoAnswer("; ".join(failures))


class Gateway:
    """A client of one etcd. Owned by one command, whose threads may ask at the same time."""

    def __init__(self, endpoint: str, access: Access, timeout_seconds: float) -> None:
        self.url = endpoint.rstrip("/")
        if "://" not in self.url:
            self.url = (
                f"{'https' if access.ca or access.certificate or access.wants_tls else 'http'}://{self.url}"
            )
        if not (parts := re.match(r"(https?)://(\[[^]]*\]|[^:/]+)", self.url)):
            raise EtcdFailed(f"{endpoint}: expected http://HOST:PORT or https://HOST:PORT")
        self.revision = 0  # from the last answer
        self.cluster_id = 0  # likewise
        self.user, self._password = access.login()
        self._ask_password = access.ask_password
        self._timeout_seconds = min(max(timeout_seconds, access.timeout_seconds, MIN_SECONDS), _MAX_SECONDS)
        self._headers = _HEADERS  # replaced, never changed
        self._way = self.url  # for messages
        self._tls = _tls_context(access) if parts[1] == "https" else None
        # A web proxy must see no password or value. It can read nothing in a tunnel whose end is verified.
        self._proxy = tunnel_for(parts[2].strip("[]")) if self._tls and access.verifies else None
        if self._proxy:
            self._way += f", through the web proxy {self._proxy.rpartition('@')[2]} of https_proxy,"
        self._idle: list[http.client.HTTPConnection] = []  # at most one for each thread that has asked
        weakref.finalize(self, _close_all, self._idle)
        if self.user:
            self._log_in()

    @property
    def is_logged_in(self) -> bool:
        return "Authorization" in self._headers

    def ask(self, method: str, most_bytes: int = 0, /, **fields: object) -> dict[str, Any]:
        """Calls a method such as "kv/range". Bytes may be anywhere in `fields`. Raises EtcdFailed.

        `most_bytes` bounds the answer, unless it is 0.
        """
        try:
            return self._ask(method, fields, most_bytes)
        except EtcdFailed as error:
            if not self.user or not any(text in str(error) for text in _WANTS_LOGIN):
                raise
        self._log_in()
        return self._ask(method, fields, most_bytes)

    def metric(self, name: str) -> float:
        """Returns 0 if etcd does not show it at this address."""
        with suppress(OSError, ValueError, http.client.HTTPException):
            with self._response("/metrics") as response:
                text = response.read(_MAX_METRICS_BYTES).decode()
            if found := re.search(rf"^{name} ([0-9.e+]+)$", text, re.MULTILINE):
                return float(found[1])
        return 0

    def _log_in(self) -> None:
        """Goes on without a token while etcd's logins are off, as etcdctl does."""
        try:
            answer = self._ask("auth/authenticate", {"name": self.user, "password": self._password or ""})
        except EtcdFailed as error:
            if "authentication is not enabled" in str(error):
                self._headers = _HEADERS
                return
            if self._password is not None or "authentication failed" not in str(error):
                raise
            self._password = self._ask_password(self.user)
            if self._password is None:
                raise EtcdFailed(
                    f"{self.url} wants the password of {self.user}, and there is no terminal to ask at: "
                    "set ETCDCTL_PASSWORD, or give --etcd-user NAME:PASSWORD"
                ) from None
            self._log_in()
        else:
            self._headers = {**_HEADERS, "Authorization": answer["token"]}

    def _ask(self, method: str, fields: dict[str, object], most_bytes: int = 0) -> dict[str, Any]:
        body = json.dumps(fields, default=lambda data: base64.b64encode(data).decode()).encode()
        try:
            headers = _HEADERS if method == "auth/authenticate" else self._headers
            with self._response(f"/v3/{method}", body, headers) as response:
                if response.status != http.HTTPStatus.OK:
                    raise EtcdFailed(f"{self.url} refused: {_reason(response)}")
                text = response.read(most_bytes or None).decode()
                if most_bytes and response.read(1):
                    raise AnswerTooLong(f"{self.url} answered with more than {most_bytes} bytes")
                answer = json.loads(text)
        except (OSError, ValueError, http.client.HTTPException) as error:
            raise NoAnswer(f"{self._way} gave no answer: {self._explained(error)}") from None
        if isinstance(answer, dict) and method == "lease/keepalive":  # a stream, of one answer here
            if "error" in answer:
                raise EtcdFailed(f"{self.url} refused: {answer['error']}")
            answer = answer.get("result")
        if not isinstance(answer, dict) or not isinstance(answer.get("header"), dict):
            raise EtcdFailed(f"{self.url} is no etcd: its answer has no header")
        self.revision = int(answer["header"].get("revision", self.revision))
        self.cluster_id = int(answer["header"].get("cluster_id", self.cluster_id))
        return answer

    @contextmanager
    def _response(
        self, path: str, body: bytes | None = None, headers: dict[str, str] | None = None
    ) -> Iterator[http.client.HTTPResponse]:
        """Keeps the connection for the next request, if the response was read to its end."""
        connection = self._connection()
        try:
            connection.request("POST" if body else "GET", urlsplit(self.url).path + path, body, headers or {})
            with connection.getresponse() as response:
                yield response
                is_read = response.isclosed()
        except BaseException:
            connection.close()
            raise
        if is_read and connection.sock:
            self._idle.append(connection)
        else:
            connection.close()

    def _connection(self) -> http.client.HTTPConnection:
        with suppress(IndexError):
            while _has_ended(connection := self._idle.pop()):
                connection.close()
            return connection
        address, seconds = urlsplit(self.url).netloc, self._timeout_seconds
        if not self._tls:
            return http.client.HTTPConnection(address, timeout=seconds)
        if not self._proxy:
            return http.client.HTTPSConnection(address, timeout=seconds, context=self._tls)
        login, _, proxy = urlsplit("//" + self._proxy.split("://", 1)[-1]).netloc.rpartition("@")
        connection = http.client.HTTPSConnection(proxy, timeout=seconds, context=self._tls)
        secret = base64.b64encode(unquote(login).encode()).decode()
        connection.set_tunnel(address, headers={"Proxy-Authorization": f"Basic {secret}"} if login else {})
        return connection

    def _explained(self, cause: object) -> str:
        if isinstance(cause, ssl.SSLCertVerificationError):
            return f"{cause.verify_message}. Check --etcd-cacert, and the host in the address"
        is_cut = isinstance(
            cause, ConnectionResetError | BrokenPipeError | http.client.BadStatusLine | ssl.SSLEOFError
        )
        if not is_cut or self.cluster_id:  # an etcd that has answered before is at the right address
            return str(cause)
        scheme = "If it has TLS, write https://. " if self.url.startswith("http:") else ""
        return (
            f"it ended the connection. {scheme}If etcd runs with --listen-client-http-urls, give that "
            "address: the other one takes only gRPC"
        )


def _has_ended(idle: http.client.HTTPConnection) -> bool:
    """etcd or a load balancer may hang up between two requests. Nothing else arrives then."""
    poll = new_poll()
    poll.register(idle.sock.fileno(), READABLE)
    return bool(poll.poll(0))


def _close_all(connections: list[http.client.HTTPConnection]) -> None:
    for connection in connections:
        connection.close()


def _tls_context(access: Access) -> ssl.SSLContext:
    try:
        context = ssl.create_default_context(cafile=access.ca)
        # Trust what etcdctl trusts. By default, Python refuses a CA of plain `openssl req -x509`.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        if access.certificate:
            context.load_cert_chain(access.certificate, access.key)
    except OSError as error:
        raise EtcdFailed(f"the TLS files cannot be used: {error}") from None
    if not access.verifies:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


def _reason(response: http.client.HTTPResponse) -> str:
    """Returns etcd's message from the body of an error, or else the HTTP status."""
    body = ""
    try:
        body = response.read(_MAX_ERROR_BYTES).decode(errors="replace")
        said = json.loads(body)
        text = said.get("message") or said.get("error")
    except OSError, ValueError, AttributeError, http.client.HTTPException:
        text = None
    if response.status == 404 and not text:
        return (
            "it has no JSON gateway at /v3. Start etcd, of version 3.4 or later, with --enable-grpc-gateway: "
            "a configuration file needs `enable-grpc-gateway: true`. If it runs with "
            "--listen-client-http-urls, give that address"
        )
    if "CommonName" in body:
        return (
            "its JSON gateway takes no client certificate that has a common name (CN). Give one without, "
            "of the same authority, and log in with --etcd-user NAME:PASSWORD"
        )
    if not text and body.strip() and response.headers.get_content_type() == "text/plain":
        return f"{response.status} {response.reason}: {shorten(body, 200, placeholder='…')}"
    text = str(text or f"{response.status} {response.reason}")
    return next((remedy.format(text) for cause, remedy in _REMEDIES.items() if cause in text), text)


def bytes_of(message: dict[str, Any], field: str) -> bytes:
    """Returns a field of an answer. The gateway leaves out those that are empty."""
    return base64.b64decode(message.get(field, ""))
