"""Access control of the web UI: who may see the store, and whether a request may change anything.

Every request for the store passes here. With a login, this process has root's key, and no read or action ever
gets root's client: each runs with a client that acts for the session's user. Without a login, every visitor
has the rights of the process's key.

A POST needs a CSRF token in a header, which only this server's page can read and set.
"""

import hmac
import secrets
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from kvstore.base.codes import ADMINISTERS, OPERATES, READS, TREE, WRITES
from kvstore.client import AssentError, AsyncClient, Right, User
from kvstore.client.aio.acting_for_user import ActingClient
from kvstore.client.ops.kv import key_prefix
from kvstore.client.ops.users import EVERYTHING
from kvstore.http.ui.answers import FAILURES, Found, Refusal, as_json, failure, read_body, text_of
from kvstore.http.ui.lease_listing import Digests
from kvstore.http.ui.outcomes import Outcomes
from kvstore.http.ui.own_rights import allows
from kvstore.http.ui.request_protection import is_from_other_site
from kvstore.http.ui.sessions import SESSION_SECONDS, Session, Sessions
from kvstore.http.ui.store_as_json import ObserverView, closed_store_routes
from kvstore.http.ui.visitors import Visitor

LOGIN_BYTES: Final = 8 << 10
BODY_BYTES: Final = 10 << 20  # JSON takes up to six bytes for each byte of the largest value
LOG_IN: Final = "Log in to see the store"
UNENCRYPTED: Final = "Passwords are taken only over HTTPS: use the proxy, which must set X-Forwarded-Proto"


class Policy(NamedTuple):
    """What the flags of `assent http` allow."""

    closed_because: str = ""  # if not empty, why the store is hidden from everybody
    has_login: bool = False
    may_edit: bool = False
    needs_https: bool = False  # if False, a server with a login listens only on loopback


class Standing(NamedTuple):
    """What a request may see of the cluster."""

    hint: str  # why the request may not see the store; empty if it may
    sees_names: bool  # alarms may show the names of users, clients and paths


class Access:
    """Checks each request's session and rights. One per process.

    `user` is the name in the client's key file, if the file has one.
    """

    def __init__(self, client: AsyncClient, observer: ObserverView, user: str, policy: Policy) -> None:
        self._client = client
        self._observer = observer
        self._user = user
        self._policy = policy
        self._digests = Digests(client)
        # The visitor for a server without a login. With a login, only the URL paths of its handlers are used.
        self._anybody = Visitor(client, observer, self._digests, user)
        self._rights: Sequence[Right] = () if user else [EVERYTHING]  # of that visitor, as last read
        self._csrf = secrets.token_urlsafe()  # the CSRF token of visitors that need no login
        self._sessions = Sessions(client, self._visitor_of)
        self._outcomes = Outcomes()
        # The name is random, because browsers share cookies between the ports of a host, where several nodes
        # may run.
        self._cookie = f"{'__Host-' * policy.needs_https}assent-{secrets.token_hex(4)}"

    def _visitor_of(self, user: User, rights: list[Right]) -> Visitor:
        return Visitor(
            ActingClient(self._client, user.number), self._observer, self._digests, user.name, rights
        )

    def routes(self) -> list[Route]:
        routes = [self._route("/api/session", "GET", self._session)]
        if self._policy.closed_because:
            return routes + closed_store_routes(self._policy.closed_because)
        if self._policy.has_login:
            routes.append(self._route("/api/login", "POST", self._log_in))
            routes.append(self._route("/api/logout", "POST", self._log_out))
        routes.append(self._route("/api/action", "GET", self._look_at_action))
        routes += [self._route(path, "GET", partial(self._read, path)) for path in self._anybody.reads]
        return routes + [
            self._route(path, "POST", partial(self._act, path)) for path in self._anybody.actions
        ]

    def _route(self, path: str, method: str, answer: Callable[[Request], Awaitable[Response]]) -> Route:
        is_guarded = self._policy.has_login or self._policy.may_edit

        async def respond(request: Request) -> Response:
            try:
                if is_guarded and is_from_other_site(request.headers):
                    raise Refusal(403, "cross_site", "this request comes from the page of another site")
                return await answer(request)
            except FAILURES as error:
                return failure(error)

        return Route(path, respond, methods=[method])

    # -- the store -------------------------------------------------------------------------------------

    async def _read(self, path: str, request: Request) -> Response:
        visitor, _ = await self._admit(request, only_reads=True)
        session = self._sessions.unconfirmed(self._token(request))
        is_in_doubt = session is not None and session.is_in_doubt
        response = await visitor.reads[path](request)
        # Check the session again: the data may have come from a more up-to-date node, which knows of a
        # password change.
        if is_in_doubt:
            await self._admit(request, only_reads=True)
        return response

    async def _act(self, path: str, request: Request) -> Response:
        _, csrf = await self._admit(request, only_reads=False)
        if not self._policy.may_edit:
            remedy = "`--edit` of `assent http` switches it on, and so does `--http-edit` of a node"
            raise Refusal(403, "read_only", f"editing is off: {remedy}")
        _check_csrf(request, csrf)
        given = await read_body(request, BODY_BYTES)
        # Check the session again, since it may have ended while a slow body arrived.
        visitor, _ = await self._admit(request, only_reads=False)
        if (action_id := request.headers.get("x-action-id")) is None:  # nobody could ask for the outcome
            return as_json(await visitor.actions[path](given))
        user, action = self._number(request), visitor.actions[path]
        return await self._outcomes.perform(user, action_id, action, given, is_plan=path == "/api/plan")

    async def _look_at_action(self, request: Request) -> Response:
        await self._admit(request, only_reads=True)
        return await self._outcomes.look(self._number(request), request.query_params.get("id", ""))

    def _number(self, request: Request) -> int:
        """Returns the number of an admitted request's user, or 0 if there is no login."""
        session = self._sessions.unconfirmed(self._token(request))
        return session.user.number if session else 0

    async def _admit(self, request: Request, *, only_reads: bool) -> tuple[Visitor, str]:
        """Returns the visitor and its CSRF token. Raises Refusal if a login is needed."""
        if not self._policy.has_login:
            return self._anybody, self._csrf
        session = await self._sessions.confirmed(self._token(request), only_reads=only_reads)
        if session is None:
            raise Refusal(401, "login", "you are not logged in, or your session has ended")
        return session.visitor, session.csrf

    # -- sessions --------------------------------------------------------------------------------------

    def _token(self, request: Request) -> str:
        return request.cookies.get(self._cookie, "")

    def _is_safe(self, request: Request) -> bool:
        return not self._policy.needs_https or request.scope.get("scheme") == "https"

    async def _log_in(self, request: Request) -> Response:
        if not self._is_safe(request):
            raise Refusal(403, "unencrypted", UNENCRYPTED)
        given = await read_body(request, LOGIN_BYTES)
        address = request.client.host.removeprefix("::ffff:") if request.client else ""
        session = await self._sessions.log_in(given.get("user", str), given.get("password", str), address)
        self._sessions.end(self._token(request))
        return self._with_cookie(request, session)

    async def _log_out(self, request: Request) -> Response:
        if session := self._sessions.unconfirmed(self._token(request)):
            _check_csrf(request, session.csrf)
            self._sessions.end(session.token)
        return self._with_cookie(request, None)

    def _with_cookie(self, request: Request, session: Session | None) -> Response:
        response = as_json(self._of_session(request, session))
        response.set_cookie(
            self._cookie,
            session.token if session else "",
            max_age=SESSION_SECONDS if session else 0,
            secure=self._policy.needs_https,  # some browsers drop secure cookies on plain HTTP
            httponly=True,
            samesite="strict",
        )
        return response

    async def _session(self, request: Request) -> Response:
        if self._policy.has_login:
            return as_json(self._of_session(request, (await self._present(request))[0]))
        if self._policy.closed_because:
            return as_json(self._described(self._policy.closed_because, ()))
        if self._user:
            with suppress(AssentError):  # an outage takes no right away
                self._rights = (await self._client.users.show(self._user, timeout_seconds=1.0)).rights
        return as_json(self._described("", self._rights) | {"csrf": self._csrf})

    async def _present(self, request: Request) -> tuple[Session | None, bool]:
        """Returns the session, and whether the cluster has confirmed it.

        A failed confirmation is no error, because the web UI must work while the cluster is down.
        """
        try:
            return await self._sessions.confirmed(self._token(request), only_reads=True), True
        except AssentError:
            return self._sessions.unconfirmed(self._token(request)), False

    async def standing(self, request: Request) -> Standing:
        if not self._policy.has_login:
            return Standing(self._policy.closed_because, sees_names=not self._policy.closed_because)
        session, is_sure = (
            (None, True) if is_from_other_site(request.headers) else await self._present(request)
        )
        if session is None:
            return Standing(self._hint(request), sees_names=False)
        return Standing("", is_sure and allows(session.visitor.rights, OPERATES))

    def _hint(self, request: Request) -> str:
        return LOG_IN if self._is_safe(request) else UNENCRYPTED

    def _of_session(self, request: Request, session: Session | None) -> Found:
        if session is None:
            return self._described(self._hint(request), ())
        own = {"user": session.user.name, "csrf": session.csrf, "ends_at": session.ends_at}
        return self._described("", session.visitor.rights) | own

    def _described(self, hint: str, rights: Sequence[Right]) -> Found:
        return {
            "has_login": self._policy.has_login,
            **dict.fromkeys(("user", "csrf", "ends_at")),
            "shows_store": not hint,
            "store_hint": hint,
            "may_edit": self._policy.may_edit and not hint,
            "may_operate": allows(rights, OPERATES),
            "is_admin": allows(rights, ADMINISTERS),
            "reads": _places(rights, READS),
            "writes": _places(rights, WRITES),
        }


def _places(rights: Sequence[Right], what: int) -> list[tuple[str | bool | None, ...]] | None:
    """Returns the key ranges in which `rights` allow `what`, or None if they allow it for all keys."""
    own = [right for right in dict.fromkeys(rights) if right.allows & what]
    if allows(rights, ADMINISTERS) or any((right.key, right.range_end) == key_prefix(b"") for right in own):
        return None
    return [*map(_place, own)]


def _place(right: Right) -> tuple[str | bool | None, ...]:
    """Returns (path, True), (key, None), (prefix, False), or (start, False, end) for another range."""
    _, scope, key, end = right
    if scope == TREE or not end:
        return text_of(key), True if scope == TREE else None
    return (text_of(key), False) if (key, end) == key_prefix(key) else (text_of(key), False, text_of(end))


def _check_csrf(request: Request, expected: str) -> None:
    if not hmac.compare_digest(request.headers.get("x-csrf-token", "").encode(), expected.encode()):
        raise Refusal(403, "csrf", "the request lacks the token of this session: load the page again")
