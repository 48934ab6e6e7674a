"""A lookup of users whose answer is too old when it comes, as after an election."""

import asyncio
from types import SimpleNamespace

import pytest

from kvstore.client import UserList
from kvstore.etcd import identity
from kvstore.etcd.errors import Refusal
from kvstore.etcd.identity import FRESH_SECONDS, Logins


@pytest.mark.parametrize("turns", range(6))
def test_a_caller_asks_anew_in_whichever_turn_it_comes(turns, monkeypatch):
    now, asked = [0.0], []
    monkeypatch.setattr(identity, "monotonic", lambda: now[0])

    async def ask(call, timeout_seconds):
        asked.append(call)
        await asyncio.sleep(0)
        now[0] = 2 * FRESH_SECONDS
        return UserList(1, 0, False, []), {}

    logins = Logins(SimpleNamespace(lowlevel=SimpleNamespace(keys=None, ask=ask)), needs_login=None)

    async def identify(after_turns):
        for _ in range(after_turns):
            await asyncio.sleep(0)
        caller = SimpleNamespace(token="", certified_name="", other_name="", takes_old=False)
        for _ in range(10):
            if logins.identify(caller):
                return True
            await logins.ask(caller)
        return False

    async def both():
        return await asyncio.gather(identify(0), identify(turns))

    assert asyncio.run(both()) == [True, True]
    assert len(asked) == 2


def test_a_caller_is_identified_although_each_lookup_is_slow(monkeypatch):
    now, asked = [0.0], []
    monkeypatch.setattr(identity, "monotonic", lambda: now[0])

    async def ask(call, timeout_seconds):
        asked.append(call)
        assert len(asked) < 10, "it asks without end"
        now[0] += 2 * FRESH_SECONDS
        return UserList(1, 0, False, []), {}

    logins = Logins(SimpleNamespace(lowlevel=SimpleNamespace(keys=None, ask=ask)), needs_login=None)

    async def main():
        caller = SimpleNamespace(token="", certified_name="", other_name="", takes_old=False)
        await logins.wait_to_identify(caller)
        assert now[0] == 2 * FRESH_SECONDS
        assert not logins.identify(caller), "the answer is too old for a call that comes after it"
        await logins.wait_to_identify(caller, any_age=True)
        assert now[0] == 2 * FRESH_SECONDS, "but a renewal does not wait"
        await logins.close()

    asyncio.run(main())


def test_a_renewal_takes_no_older_answer_while_lookups_are_quick(monkeypatch):
    now, asked = [0.0], []
    monkeypatch.setattr(identity, "monotonic", lambda: now[0])

    async def ask(call, timeout_seconds):
        asked.append(call)
        return UserList(1, 0, len(asked) > 1, []), {}

    logins = Logins(SimpleNamespace(lowlevel=SimpleNamespace(keys=None, ask=ask)), needs_login=None)

    async def main():
        caller = SimpleNamespace(token="", certified_name="", other_name="", takes_old=False)
        await logins.wait_to_identify(caller, any_age=True)
        now[0] += 2 * FRESH_SECONDS
        with pytest.raises(Refusal):
            await logins.wait_to_identify(caller, any_age=True)
        await logins.close()

    asyncio.run(main())


def test_one_slow_lookup_confirms_all_renewals_that_wait_in_a_stream(monkeypatch):
    now, asked = [0.0], []
    monkeypatch.setattr(identity, "monotonic", lambda: now[0])

    async def ask(call, timeout_seconds):
        asked.append(call)
        now[0] += 3 * FRESH_SECONDS
        return UserList(1, 0, False, []), {}

    logins = Logins(SimpleNamespace(lowlevel=SimpleNamespace(keys=None, ask=ask)), needs_login=None)

    async def main():
        caller = SimpleNamespace(user=0, takes_old=False, password_hash=b"")
        for _ in range(10):
            await logins.confirm(caller, is_renewal=True)
        await logins.close()

    asyncio.run(main())
    assert len(asked) == 1
