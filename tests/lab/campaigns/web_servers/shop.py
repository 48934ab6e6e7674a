"""The application. It is loaded before the workers are forked, unless its server loads it in each."""

import os
import time
from pathlib import Path

from pydantic import BaseModel

from kvstore.client import Client
from kvstore.recipes import Schedule
from kvstore.recipes.settings import Settings


class Config(BaseModel):
    limit: int


client = Client()
settings = Settings(client, "/shop", Config).start()
till_client = Client()  # without a standing watch, so its waiters open and close sockets


def tick(run):
    with Path("runs").open("a") as file:
        file.write(f"{run.due.timestamp():.0f}\n")


def post_fork(server=None, worker=None):
    Schedule(client, "tick", "* * * * * *", missed="all").start(tick)


def take_turns():
    till = f"till-{os.getpid()}"
    for _ in range(5):
        with till_client.lock(f"/{till}"):
            Path(till).touch(exist_ok=False)  # fails if the lock has another holder
            time.sleep(0.03)
            Path(till).unlink()


def application(environ, start_response):
    if environ["PATH_INFO"] == "/till":
        take_turns()
    limit = settings.current.limit
    client.get("/shop/limit")
    start_response("200 OK", [])
    return [b"%d %d" % (os.getpid(), limit)]


if os.environ["SHOP_STARTS"] == "at import":
    post_fork()
elif os.environ["SHOP_STARTS"] == "after uWSGI's fork":
    from uwsgidecorators import postfork

    postfork(post_fork)
