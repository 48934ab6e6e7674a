"""A shop with FastAPI, in any number of replicas: uvicorn examples.fastapi_service:app --port 8001

It needs `pip install fastapi uvicorn 'assentd[settings]'`. docs/fastapi.md explains each part.
"""

import math
from collections.abc import AsyncIterator, Iterator
from typing import Annotated

from fastapi import Depends, FastAPI, HTTPException, Request
from fastapi.responses import JSONResponse

from assentd import AssentError, AsyncLock, HeldByAnother, Lock, Operation, RateExceeded, RateLimit
from examples.fastapi_shop import Shop, lifespan

app = FastAPI(lifespan=lifespan)


@app.exception_handler(AssentError)
async def explain(request: Request, error: AssentError) -> JSONResponse:
    return JSONResponse({"detail": str(error)}, 409 if isinstance(error, HeldByAnother) else 503)


@app.exception_handler(RateExceeded)
async def slow_down(request: Request, error: RateExceeded) -> JSONResponse:
    seconds = math.ceil(error.retry_after_seconds)
    return JSONResponse({"detail": "too many requests"}, 429, {"Retry-After": str(seconds)})


async def the_shop(request: Request) -> Shop:
    shop: Shop = request.app.state.shop
    return shop


TheShop = Annotated[Shop, Depends(the_shop)]


async def account_lock(account: int, shop: TheShop) -> AsyncIterator[AsyncLock]:
    async with shop.client.lock(f"/shop/locks/accounts/{account}", wait_seconds="10s") as lock:
        yield lock


@app.post("/accounts/{account}/deposits")
async def deposit(
    account: int,
    amount: int,
    shop: TheShop,
    lock: Annotated[AsyncLock, Depends(account_lock, scope="function")],
) -> int:
    if not 0 < amount <= shop.settings.current.largest_deposit:
        raise HTTPException(422, f"deposit from 1 to {shop.settings.current.largest_deposit}")
    key = f"/shop/accounts/{account}"
    found = await shop.client.get(key)
    balance = amount + (int(found.value) if found else 0)
    if not await shop.client.txn().when(lock.is_held()).then(Operation.put(key, str(balance))).commit():
        raise HTTPException(503, "the lock was lost, and nothing was written")
    await shop.mails.put(f"Account {account} has {balance} now.")
    return balance


@app.post("/accounts/{account}/statements")
async def order_statement(account: int, shop: TheShop) -> None:
    async with RateLimit(shop.client, f"/shop/limits/{account}", 3, "1m", wait_seconds=0):
        await shop.mails.put(f"The statement of account {account}.")


def numbering_lock(shop: TheShop) -> Iterator[Lock]:
    with shop.numbering as lock:
        yield lock


@app.post("/invoices")
def invoice(shop: TheShop, lock: Annotated[Lock, Depends(numbering_lock, scope="function")]) -> int:
    last = shop.blocking.get("/shop/invoices")
    number = 1 + (int(last.value) if last else 0)
    put = Operation.put("/shop/invoices", str(number))
    if not shop.blocking.txn().when(lock.is_held()).then(put).commit():
        raise HTTPException(503, "the lock was lost, and nothing was written")
    return number
