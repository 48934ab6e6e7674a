"""A worker of the campaign `schedules`.

python -m tests.lab.campaigns.schedules.worker ENDPOINTS FILE CLOCK_ERROR_SECONDS
"""

import os
import sys
import time

from kvstore.client import Client
from kvstore.recipes import Schedule

JOBS = {
    "at-least-once": {"missed": "all", "died": "retry"},
    "at-most-once": {"missed": "all", "died": "skip"},
    "latest": {},
}


def main(endpoints, file, error):
    true_time = time.time
    time.time = lambda: true_time() + float(error)
    lines = os.open(file, os.O_WRONLY | os.O_APPEND)

    def job(run):
        line = f"{run.name} {run.due.timestamp():.0f} {run.attempt} {run.token} {error} {os.getpid()}"
        os.write(lines, f"begin {line} {true_time()}\n".encode())
        time.sleep(0.3)  # so that faults hit runs
        os.write(lines, f"end {line} {true_time()}\n".encode())

    client = Client(endpoints.split(","))
    schedules = [Schedule(client, name, 1, ttl_seconds=3, **rules) for name, rules in JOBS.items()]
    for schedule in schedules:
        schedule(job)
    schedules[0].wait()


if __name__ == "__main__":
    main(*sys.argv[1:])
