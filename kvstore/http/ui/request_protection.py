"""Keeps other web sites away from the web UI: a layer around the application.

Another site can make a browser on this machine send requests to this server. It can read the answers only if
its own name resolves here (DNS rebinding). So a request with an unknown host name is refused. An IP address
is always accepted, because no site can claim it. Programs other than browsers may omit the name.
"""

import ipaddress
import socket
from collections.abc import Iterable
from typing import Final

from starlette.datastructures import Headers
from starlette.responses import PlainTextResponse
lazy from starlette.types import ASGIApp, Message, Receive, Scope, Send

# Scripts and styles come from files of this server alone, and no text becomes HTML.
_POLICY: Final = (
    b"default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    b"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    b"require-trusted-types-for 'script'; trusted-types 'none'"
)
HEADERS: Final = (
    (b"content-security-policy", _POLICY),
    (b"cross-origin-opener-policy", b"same-origin"),
    (b"cross-origin-resource-policy", b"same-origin"),
    (b"referrer-policy", b"no-referrer"),
    (b"x-content-type-options", b"nosniff"),
)


class Protection:
    """`hosts` are further names of this server."""

    def __init__(self, app: ASGIApp, hosts: Iterable[str] = ()) -> None:
        self._app = app
        self._hosts = {"localhost", socket.gethostname().lower(), *(host.lower() for host in hosts)}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        host = _without_port(Headers(scope=scope).get("host", ""))
        caching = b"no-store" if scope["path"].startswith("/api/") else b"no-cache"

        async def send_protected(message: Message) -> None:
            if message["type"] == "http.response.start":
                message["headers"] = [*message["headers"], *HEADERS, (b"cache-control", caching)]
            await send(message)

        app = self._app
        if host and host not in self._hosts and not _is_number(host):
            text = f"{host!r} is no name of this server. `--hosts` of `assent http` adds names, and so does "
            text += "`--http-hosts` of a node.\n"
            app = PlainTextResponse(text, 421)
        await app(scope, receive, send_protected)


def is_from_other_site(headers: Headers) -> bool:
    """Tells whether a page of another origin has caused the request. Another port is another origin.

    Only older browsers are judged by Origin, because a proxy may have replaced the Host to compare it with.
    """
    if (site := headers.get("sec-fetch-site")) is not None:
        return site not in ("same-origin", "none")
    origin = headers.get("origin")
    return origin is not None and origin.partition("://")[2].lower() != headers.get("host", "?").lower()


def _without_port(host: str) -> str:
    if host.startswith("["):
        return host[1:].partition("]")[0]
    return host.partition(":")[0].lower().removesuffix(".")


def _is_number(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
