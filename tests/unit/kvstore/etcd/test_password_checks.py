"""Logins share hashes, and guesses do not. The tests count hashes, and decide when they end."""

import asyncio
import threading

import pytest

from kvstore.etcd import password_checks
from kvstore.etcd.errors import TOO_MANY_REQUESTS, Refusal
from kvstore.etcd.password_checks import MAX_OF_NAME, PasswordChecks
from kvstore.process.passwords import MAX_WAITING, PasswordThreads


class Desk:
    """Here the hash of a password is the password itself."""

    def __init__(self, monkeypatch):
        self.hashed = []
        self.wrong = []
        self.may_end = threading.Event()
        self.may_end.set()
        self.threads = PasswordThreads(lambda: Refusal(*TOO_MANY_REQUESTS))
        self.checks = PasswordChecks(self.threads)
        monkeypatch.setattr(password_checks, "is_right", self._is_right)

    def _is_right(self, password, stored):
        self.hashed.append(password)
        self.may_end.wait()
        return password.encode() == stored

    def log_in(self, name, password, stored=b"right"):
        return asyncio.ensure_future(
            self.checks.is_right(name, password, stored, lambda: self.wrong.append(name))
        )

    def run(self, scenario):
        async def main():
            try:
                async with asyncio.timeout(60):
                    await scenario()
            finally:
                self.may_end.set()
                await self.checks.close()
                self.threads.close()

        asyncio.run(main())


@pytest.fixture
def desk(monkeypatch):
    return Desk(monkeypatch)


async def let_others_run():
    for _ in range(20):
        await asyncio.sleep(0)


def test_a_crowd_with_one_password_costs_one_hash_and_later_logins_none(desk):
    async def scenario():
        assert all(await asyncio.gather(*(desk.log_in("ann", "right") for _ in range(2 * MAX_WAITING))))
        assert await desk.log_in("ann", "right")
        assert desk.hashed == ["right"]

    desk.run(scenario)


def test_the_hash_of_a_login_that_gave_up_serves_its_next_try(desk):
    async def scenario():
        desk.may_end.clear()
        first = desk.log_in("ann", "right")
        await let_others_run()
        first.cancel()
        await let_others_run()
        desk.may_end.set()
        assert await desk.log_in("ann", "right") and desk.hashed == ["right"]

    desk.run(scenario)


def test_a_wrong_password_is_told_even_if_its_login_gave_up(desk):
    async def scenario():
        desk.may_end.clear()
        guess = desk.log_in("ann", "wrong")
        await let_others_run()
        guess.cancel()
        desk.may_end.set()
        assert await desk.log_in("ann", "right") and desk.wrong == ["ann"]

    desk.run(scenario)


def test_what_is_remembered_holds_for_one_name_one_password_and_one_stored_hash(desk):
    async def scenario():
        assert await desk.log_in("ann", "right")
        assert not await desk.log_in("ann", "wrong") and not await desk.log_in("ann", "wrong")
        assert not await desk.log_in("ann", "right", stored=b"changed")
        assert not await desk.log_in("ann", "right", stored=b"")  # the user was removed
        assert not await desk.log_in("ann", "ight", stored=b"rightr")
        assert await desk.log_in("bob", "right")
        assert len(desk.hashed) == 7

    desk.run(scenario)


def test_a_right_guess_waits_for_the_wrong_ones_before_it_and_other_names_do_not(desk):
    async def scenario():
        assert await desk.log_in("ann", "right") and await desk.log_in("bob", "right")
        desk.may_end.clear()
        desk.log_in("ann", "wrong")
        await let_others_run()
        right = desk.log_in("ann", "right")
        assert await desk.log_in("bob", "right")
        await let_others_run()
        assert not right.done()
        desk.may_end.set()
        assert await right and desk.hashed == ["right", "right", "wrong"]

    desk.run(scenario)


@pytest.mark.parametrize("crowd", ["one name", "many names", "new passwords"])
def test_where_a_wrong_guess_is_refused_without_a_hash_the_right_one_is_too(desk, crowd):
    async def scenario():
        assert await desk.log_in("ann", "right")
        desk.may_end.clear()
        if crowd == "one name":
            others = [desk.log_in("ann", f"guess {number}") for number in range(MAX_OF_NAME)]
        elif crowd == "many names":
            others = [desk.log_in(f"user {number}", "guess") for number in range(MAX_WAITING)]
        else:
            others = [asyncio.ensure_future(desk.threads.run(desk.may_end.wait)) for _ in range(MAX_WAITING)]
        await let_others_run()
        for password in ("wrong", "right"):
            with pytest.raises(Refusal, match="too many requests"):
                await desk.log_in("ann", password)
        desk.may_end.set()
        await asyncio.gather(*others)
        assert await desk.log_in("ann", "right")

    desk.run(scenario)


def test_the_number_of_remembered_passwords_is_bounded(desk, monkeypatch):
    async def scenario():
        for name in ("ann", "bob", "eve", "eve", "bob", "ann"):
            assert await desk.log_in(name, "right")
        assert len(desk.hashed) == 4

    monkeypatch.setattr(password_checks, "MAX_REMEMBERED", 2)
    desk.run(scenario)
