"""What operators do in the web UI: end leases, free locks, control jobs, see users and set their limits."""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final

from starlette.routing import Route

from kvstore.base.byte_sizes import parse_size
from kvstore.base.codes import ADMINISTERS
from kvstore.client import AsyncClient, PermissionDenied, Right, User, UserList
from kvstore.client.locks.contenders import find_all
from kvstore.client.ops.users import Limits, decode_limits, users_call
from kvstore.http.ui import gaps
from kvstore.http.ui.answers import Action, Found, Given, Refusal, refused_as
from kvstore.http.ui.lease_listing import MAX_KEYS, Digests, Reading, read_leases
from kvstore.http.ui.locks import holders_of
from kvstore.http.ui.read_routes import Question, route
from kvstore.protocol.rights_in_words import right_text
from kvstore.recipes import Jobs

_MAX_LIMIT: Final = 2**53 - 1  # JavaScript would round a larger number
_READING: Final[Reading] = {"consistency": "linearizable", "timeout_seconds": 4.0}


def operating_actions(client: AsyncClient, digests: Digests) -> dict[str, Action]:
    jobs = Jobs(client)
    return {
        "leases/end": partial(_end_lease, client, digests),
        "locks/free": partial(_free_lock, client, digests),
        "jobs/pause": partial(_control_job, jobs.pause),
        "jobs/resume": partial(_control_job, jobs.resume),
        "jobs/run": partial(_control_job, jobs.run_now),
        "users/check": _check_limits,
        "users/limits": partial(_set_limits, client),
    }


async def _end_lease(client: AsyncClient, digests: Digests, given: Given) -> Found:
    lease = given.data("id")  # as text: it has too many digits for a JavaScript number
    if not (lease.isdigit() and len(lease) < 20):
        raise ValueError("id: expected the number of a lease")
    return await _revoke(client, digests, int(lease), given.get("digest", str))


async def _free_lock(client: AsyncClient, digests: Digests, given: Given) -> Found:
    """Ends the lease of the holder that was shown. So the holder learns that it has lost the lock."""
    name, token = given.data("name").rstrip(b"/"), given.get("token", int)
    holders = holders_of(name, (await client.lowlevel.run(find_all(name))).items)
    if not holders:
        raise Refusal(404, "gone", "nobody holds this lock any more")
    leases = [each.lease for each in holders if each.create_revision == token]
    if not leases:
        raise Refusal(409, "conflict", "somebody else holds this lock now, so it was not freed")
    return await _revoke(client, digests, leases[0], given.get("digest", str))


async def _revoke(client: AsyncClient, digests: Digests, lease: int, digest: str) -> Found:
    """`digest` stands for the keys that the user has seen. A revoke has no condition, so a key that is put
    between this check and the revoke ends unseen."""
    seen = await read_leases(client, [lease], MAX_KEYS, _READING)
    if seen and await digests.of(seen[0], _READING) != digest:
        has = "may have" if seen[0].is_hidden else "has"
        way_out = f"If its keys keep changing, end it with `assent lease revoke {lease}`"
        raise Refusal(409, "keys_changed", f"the lease {has} other keys now, so it was not ended. {way_out}")
    await client.revoke_lease(lease)
    return {}


async def _control_job(method: Callable[[bytes], Awaitable[None]], given: Given) -> Found:
    with refused_as("the job", name := given.data("name")):
        await method(name)
    return {}


async def _check_limits(given: Given) -> Found:
    """Returns the numbers that typed limits stand for, as `assent user limit` reads them. Empty is 0."""
    limits = {}
    for name in filter(given.has, Limits._fields):
        typed = given.get(name, str).strip() or "0"
        if name == "bytes_per_second":
            limits[name] = parse_size(typed)
        elif typed.isascii() and typed.isdecimal():
            limits[name] = int(typed)
        else:
            raise ValueError(f"{typed!r} is not a whole number")
        if limits[name] > _MAX_LIMIT:
            raise ValueError(f"{typed!r} is too large: expected at most {_MAX_LIMIT}")
    return limits


async def _set_limits(client: AsyncClient, given: Given) -> Found:
    limits = {name: given.get(name, int) for name in Limits._fields if given.has(name)}
    if not limits:
        raise ValueError(f"no limit is named: expected {', '.join(Limits._fields)}")
    await client.users.limit(given.get("user", str), **limits)
    return {}


def users_routes(client: AsyncClient, user: str, rights: Sequence[Right]) -> list[Route]:
    async def read(name: str, reading: Reading) -> Found:
        call = users_call(name, reading["consistency"])
        decode = call.decode
        call.decode = lambda result: (decode(result), decode_limits(result))
        found: UserList
        found, limits = await client.lowlevel.ask(call, reading["timeout_seconds"])
        users = [_user(each, limits.get(each.name, Limits())) for each in found.users]
        hidden = name and gaps.rights("only the right “admin” shows other users", "users")
        return {"users": users, "gaps": [hidden]}

    async def answer(_: Question, reading: Reading) -> Found:
        if rights and not any(right.allows & ADMINISTERS for right in rights):
            return await read(user, reading)  # a refusal would be a line in the audit log
        try:
            return await read("", reading)
        except PermissionDenied:
            return await read(user, reading)

    return [route("users", answer)]


def _user(user: User, limits: Limits) -> Found:
    return {
        "name": user.name,
        "rights": [*map(right_text, user.rights)],
        "includes": user.includes,
        "keys": [key.label for key in user.keys],
        "has_password": bool(user.password),
        "limits": limits._asdict(),
    }
