"""What operators do in the page: end leases, free locks, control jobs, see users and set their limits."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from starlette.routing import Route

from kvstore.client import AsyncClient, PermissionDenied, Right, User, UserList
from kvstore.client.locks.contenders import find_first
from kvstore.client.ops.users import Limits, decode_limits, users_call
from kvstore.http.answers import Action, Found, Given, Refusal
from kvstore.http.lease_listing import Reading
from kvstore.http.store_as_json import Question, route
from kvstore.protocol.rights_in_words import right_text
from kvstore.protocol_codes import ADMINISTERS
from kvstore.recipes import Jobs


def operating_actions(client: AsyncClient) -> dict[str, Action]:
    jobs = Jobs(client)
    return {
        "leases/end": partial(_end_lease, client),
        "locks/free": partial(_free_lock, client),
        "jobs/pause": partial(_control_job, jobs.pause),
        "jobs/resume": partial(_control_job, jobs.resume),
        "jobs/run": partial(_control_job, jobs.run_now),
        "users/limits": partial(_set_limits, client),
    }


async def _end_lease(client: AsyncClient, given: Given) -> Found:
    lease = given.data("id")  # as text: it has too many digits for a JavaScript number
    if not (lease.isdigit() and len(lease) < 20):
        raise ValueError("id: expected the number of a lease")
    if given.has("count"):  # of the keys that the user has seen
        count = (await client.lease_info(int(lease))).key_count
        if count > given.get("count", int):
            raise Refusal(
                409, "conflict", "the lease has more keys now, so it was not ended: look at it again"
            )
    await client.revoke_lease(int(lease))
    return {}


async def _free_lock(client: AsyncClient, given: Given) -> Found:
    """Ends the lease of the holder that was shown. So the holder learns that it has lost the lock."""
    name, token = given.data("name").rstrip(b"/"), given.get("token", int)
    holders = (await client.lowlevel.run(find_first(name))).items
    if not holders:
        raise Refusal(404, "gone", "nobody holds this lock any more")
    if holders[0].create_revision != token:
        raise Refusal(409, "conflict", "somebody else holds this lock now, so it was not freed")
    await client.revoke_lease(holders[0].lease)
    return {}


async def _control_job(method: Callable[[bytes], Awaitable[None]], given: Given) -> Found:
    await method(given.data("name"))
    return {}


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
        return {"users": users, "is_all": not name}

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
