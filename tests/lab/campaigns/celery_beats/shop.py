"""The Celery app of the campaign. It notes in Redis which due time each beat claims and each task is for."""

import os
import signal

import redis
from celery import Celery
from celery.beat import BeatLazyFunc

from kvstore.recipes import Schedule

notes = redis.Redis.from_url(os.environ["SHOP_REDIS"])
app = Celery("shop", broker=os.environ["SHOP_BROKER"])
claimed = []
claim = Schedule.claim


def noting_claim(schedule):
    if (run := claim(schedule)) is not None:
        claimed[:] = [int(run.due.timestamp())]
    return run


def due_time():
    """Celery calls this between the claim and the send."""
    if notes.lpop("die"):
        notes.rpush("lost", claimed[0])
        os.kill(os.getpid(), signal.SIGKILL)
    return claimed[0]


@app.task(name="note")
def note(due):
    notes.rpush("done", due)


Schedule.claim = noting_claim
app.conf.beat_schedule = {"each second": {"task": "note", "schedule": 1, "args": [BeatLazyFunc(due_time)]}}
