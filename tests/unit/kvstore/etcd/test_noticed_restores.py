"""A proxy notices a restore that keeps the cluster's id, and takes nothing else for one."""

import asyncio
from types import SimpleNamespace

import pytest

from kvstore.etcd import contact
from kvstore.etcd.standby import Standby

# Each beat has the seconds since the one before, the revision, and the revision and origin of the node.
START = (1, 5, 5, 70)
LEAP = 10**9


def noticed_in(beats, monkeypatch) -> int:
    left, now = list(beats), SimpleNamespace(seconds=0, status=None)

    async def ask(*_):
        if not left:
            raise EOFError
        seconds, revision, of_node, origin = left.pop(0)
        now.seconds += seconds
        now.status = SimpleNamespace(revision=of_node, origin=origin)
        return SimpleNamespace(revision=revision)

    async def status(**_):
        return now.status

    monkeypatch.setattr(contact, "monotonic", lambda: now.seconds)
    monkeypatch.setattr(contact, "BEAT_SECONDS", 0)
    lowlevel = SimpleNamespace(ask=ask, timeout_seconds=5.0)
    touch = contact.Contact(SimpleNamespace(status=status, lowlevel=lowlevel), Standby())
    with pytest.raises(EOFError):
        asyncio.run(touch._ask_majority())
    return touch.bumped_to


@pytest.mark.parametrize(
    "beats",
    [
        pytest.param([START, (1, LEAP, LEAP, 80)], id="by the clock"),
        pytest.param([START, (3600, 10**6, 10**6, 80)], id="by a fixed raise after an hour"),
        pytest.param([START, (1, LEAP, 5, 70), (1, LEAP, LEAP, 80)], id="at a node that lags"),
        pytest.param([(1, 5, 5, 0), (1, LEAP, LEAP, 80)], id="of a cluster without an origin"),
    ],
)
def test_a_restore_is_noticed(beats, monkeypatch):
    assert noticed_in(beats, monkeypatch) == beats[-1][1]


@pytest.mark.parametrize(
    "beats",
    [
        pytest.param([START, (1, LEAP, LEAP, 70)], id="a burst"),
        pytest.param([START, (3600, 6, 6, 70)], id="an outage"),
        pytest.param([START, (1, LEAP, 1, 0), (1, LEAP, LEAP, 70)], id="a burst beside an empty node"),
        pytest.param([(1, 5, 5, 0), START, (1, LEAP, LEAP, 70)], id="a burst after the founding"),
    ],
)
def test_nothing_else_is_taken_for_one(beats, monkeypatch):
    assert not noticed_in(beats, monkeypatch)
