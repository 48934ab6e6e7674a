"""A worker of the campaign `schedules`.

python -m tests.lab.campaigns.schedules.worker ENDPOINTS CLOCK_ERROR_SECONDS
"""

import os
import sys
import time

from kvstore.client import Client
from kvstore.recipes import Schedule
from tests.lab.notes import note

JOBS = {
    "at-least-once": {"missed": "all", "died": "retry"},
    "at-most-once": {"missed": "all", "died": "skip"},
    "latest": {},
}


def main(endpoints, error):
    true_time = time.time
    time.time = lambda: true_time() + float(error)

    def job(run):
        fields = {"job": run.name, "due": round(run.due.timestamp()), "attempt": run.attempt}
        fields |= {"token": run.token, "error": float(error), "process": os.getpid()}
        note("begin", time=true_time(), **fields)
        time.sleep(0.3)  # so that faults hit runs
        note("end", **fields)

    client = Client(endpoints.split(","))
    schedules = [Schedule(client, name, 1, ttl_seconds=3, **rules) for name, rules in JOBS.items()]
    for schedule in schedules:
        schedule(job)
    schedules[0].wait()


if __name__ == "__main__":
    main(*sys.argv[1:])
