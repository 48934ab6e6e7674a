"""Tasks whose runs the tests can see and end."""

import asyncio
from queue import SimpleQueue

from django.tasks import task

from tests.harness.waiting import WAIT_SECONDS

runs = SimpleQueue()  # of `held`: each with the queue that takes its order


@task
def echo(value=None):
    return value


@task(takes_context=True)
def held(context, *_):
    runs.put((context, orders := SimpleQueue()))
    if isinstance(order := orders.get(timeout=2 * WAIT_SECONDS), BaseException):
        raise order
    return order


@task(takes_context=True)
async def sleep(context, seconds):
    try:
        await asyncio.sleep(seconds)
    except asyncio.CancelledError:
        runs.put("cancelled")
        raise
    return context.attempt


def plain():
    raise AssertionError("no task")
