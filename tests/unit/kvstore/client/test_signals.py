"""A signal's exit ends the program, a callback's own does not, and neither stops a renewal."""

import asyncio
import signal
import sys
from contextlib import nullcontext, suppress
from functools import partial
from itertools import count

import pytest

from kvstore.client import AsyncClient, Client
from kvstore.client.aio.watch import _call
from kvstore.client.engine.leasing.keepalive import HeldLease
from kvstore.recipes.background_steps import CallBack
from kvstore.recipes.schedules.function import Call
from kvstore.system.lease_clock import lease_now
from tests.harness.systems import OWN_SIGNAL
from tests.harness.waiting import wait_for
from tests.unit.kvstore.client.fake_server import FakeCluster


def once(number, frame):
    signal.signal(number, signal.SIG_IGN)
    sys.exit()


def tidy(number, frame):
    del number, frame
    sys.exit()


CALLERS = {
    "job": lambda function: Call(function, nullcontext()).wait(),
    "callback": lambda function: CallBack("test", function, None).wait(),
    "watch": lambda function: _call("test", function, None),
}


@pytest.mark.parametrize("caller", CALLERS)
@pytest.mark.parametrize("handler", [lambda *_: sys.exit(), once, partial(once), tidy])
def test_only_the_exit_of_a_handler_passes(caller, handler):
    former = signal.signal(OWN_SIGNAL, handler)
    try:
        asyncio.run(CALLERS[caller](lambda _: sys.exit()))
        with pytest.raises(SystemExit):
            asyncio.run(CALLERS[caller](lambda _: signal.raise_signal(OWN_SIGNAL)))
    finally:
        signal.signal(OWN_SIGNAL, former)


@pytest.mark.parametrize("caller", CALLERS)
def test_an_exit_in_a_subtask_lets_the_program_clean_up(caller):
    cleaned = []

    async def part():
        signal.raise_signal(OWN_SIGNAL)

    async def work(_):
        async with asyncio.TaskGroup() as group:
            group.create_task(part())

    async def main():
        task = asyncio.create_task(CALLERS[caller](work))
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.wait([task])
            cleaned.append(task.cancelled())

    former = signal.signal(OWN_SIGNAL, once)
    try:
        with pytest.raises(SystemExit):
            asyncio.run(main())
    finally:
        signal.signal(OWN_SIGNAL, former)
    assert cleaned == [True]


def test_no_interrupt_leaves_the_keeper_locked():
    def interrupt(calls, frame, event, _):
        if event == "call" and next(calls) == 0:
            raise KeyboardInterrupt

    with FakeCluster(1) as cluster, Client(cluster.endpoints) as client, client.lease(600):
        keeper, held = client._keeper(), HeldLease(7, 600, lease_now(), print)
        for place in range(20):
            with suppress(KeyboardInterrupt):
                sys.setprofile(partial(interrupt, count(-place)))
                keeper.hold(held)
                keeper.release(held)
                sys.setprofile(None)
            assert not keeper._changed._is_owned()


def test_an_exit_in_on_lost_stops_no_other_renewal():
    with FakeCluster(1) as cluster, Client(cluster.endpoints) as client:
        kept, lost = client.lease(600), client.lease(600, on_lost=sys.exit)
        lost._held.expires_at = 0.0
        wait_for(lost.lost.is_set)
        kept._held.due_at = 0.0
        wait_for(lambda: kept._held.due_at)


def test_an_interrupt_in_the_timer_stops_no_renewal():
    async def main():
        async with AsyncClient(cluster.endpoints) as client, client.lease(600) as lease:
            renewal = client._keeper()._renewal

            def interrupted(now):
                del renewal.answer_seconds
                raise TimeoutError

            renewal.answer_seconds, lease._held.due_at = interrupted, 0.0
            await asyncio.to_thread(wait_for, lambda: lease._held.due_at > 0)

    with FakeCluster(1) as cluster:
        asyncio.run(main())
