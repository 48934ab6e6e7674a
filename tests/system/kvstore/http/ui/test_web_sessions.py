"""What ages a web session, and what counts as a wrong password. No server and no cluster."""

import asyncio
import time
from types import SimpleNamespace

import pytest

from kvstore.client import Unreachable
from kvstore.http.ui import sessions
from kvstore.http.ui.answers import Refusal
from kvstore.http.ui.sessions import FOR_ALL_NAMES, FOR_ONE_NAME


class Root:
    """A client whose cluster has one user."""

    def __init__(self):
        self.lowlevel, self.is_down = self, False

    async def ask(self, call, timeout_seconds):
        if self.is_down:
            raise Unreachable(())
        ann = SimpleNamespace(name="ann", password=b"right", rights=[], includes=[])
        return SimpleNamespace(users=[ann], users_revision=1)


@pytest.fixture(autouse=True)
def plain_passwords(monkeypatch):
    monkeypatch.setattr(sessions, "is_right", lambda password, stored: password.encode() == stored)


def log_in(known, password):
    return asyncio.run(known.log_in("ann", password, "192.0.2.1"))


@pytest.mark.parametrize(
    ("clock", "is_over"), [("clock_gettime", True), ("time", False)], ids=["sleep", "date"]
)
def test_a_session_ages_in_a_sleep_but_not_by_a_new_date(monkeypatch, clock, is_over):
    known, read = sessions.Sessions(Root(), lambda *_: None), getattr(time, clock)
    token = log_in(known, "right").token
    with monkeypatch.context() as patch:
        patch.setattr(time, clock, lambda *which: read(*which) + sessions.IDLE_SECONDS + 1)
        assert (known.unconfirmed(token) is None) == is_over


def test_logins_in_an_outage_neither_count_as_wrong_nor_pay_for_wrong_ones():
    root = Root()
    known = sessions.Sessions(root, lambda *_: None, lambda: 0.0)
    for _ in range(FOR_ONE_NAME.at_once - 1):
        with pytest.raises(Refusal, match="is wrong"):
            log_in(known, "guess")
    root.is_down = True
    for _ in range(FOR_ALL_NAMES.at_once):
        with pytest.raises(Unreachable):
            log_in(known, "right")
    root.is_down = False
    assert log_in(known, "right")
    for answer in "is wrong", "too many wrong passwords":
        with pytest.raises(Refusal, match=answer):
            log_in(known, "guess")
