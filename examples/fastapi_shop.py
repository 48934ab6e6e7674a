"""What a replica of fastapi_service.py starts and ends: clients, settings, and the work in the background."""

import asyncio
import logging
import os
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass

from fastapi import FastAPI
from pydantic import BaseModel

from assentd import AsyncClient, Client, Job, Lock, Operation, Queue, Run, Schedule, Settings

log = logging.getLogger("shop")


class Config(BaseModel, frozen=True):
    largest_deposit: int = 1000
    report_every: str = "1m"  # read when a replica starts


@dataclass
class Shop:
    client: AsyncClient
    blocking: Client  # for routes with a plain `def`
    settings: Settings[AsyncClient, Config]
    mails: Queue[AsyncClient]
    numbering: Lock  # all requests of this replica share it


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with AsyncExitStack() as stack:  # at shutdown, it ends all this in reverse order
        client = await stack.enter_async_context(AsyncClient(name="shop"))
        blocking = stack.enter_context(Client(name="shop"))
        settings = await stack.enter_async_context(Settings(client, "/shop/config", Config))
        numbering = blocking.lock("/shop/locks/invoices", wait_seconds="10s", reentrant=False)
        shop = app.state.shop = Shop(client, blocking, settings, Queue(client, "/shop/mails"), numbering)

        async def report(run: Run[AsyncClient]) -> None:
            accounts = await client.prefix("/shop/accounts/", count_only=True)
            await client.put(f"/shop/reports/{run.due:%FT%T}", str(accounts.count), ttl_seconds="1d")

        schedule = Schedule(client, "/shop/jobs/report", settings.current.report_every)
        await schedule.start(report)
        stack.push_async_callback(schedule.stop, wait_seconds="10s")
        stack.push_async_callback(cancel, asyncio.create_task(keep_leading(shop)))
        await stack.enter_async_context(shop.mails.work(send_mail, concurrency=8))
        yield


async def keep_leading(shop: Shop) -> None:
    """A task that ended with an exception would never make this replica the leader again."""
    while True:
        try:
            await lead(shop)
        except Exception:
            log.exception("the leader's work has failed, and begins again")
            await asyncio.sleep(1)


async def cancel(task: asyncio.Task[None]) -> None:
    task.cancel()
    with suppress(asyncio.CancelledError):
        await task


async def lead(shop: Shop) -> None:
    """One replica at a time is inside the block, which is cancelled if the leadership is lost."""
    async with shop.client.election("/shop/leader").campaign(f"process {os.getpid()}") as leadership:
        while True:
            rates = Operation.put("/shop/rates", f"fetched by the leader with token {leadership.token}")
            await shop.client.txn().when(leadership.is_held()).then(rates).commit()
            await asyncio.sleep(1)


async def send_mail(job: Job[AsyncClient]) -> None:
    """After an exception, the job is tried again."""
    await job.done(Operation.put(f"/shop/sent/{job.id}", job.value, ttl_seconds="1d"))
