"""A job that runs once, not once in each web worker: gunicorn -w 4 examples.scheduled_job:app"""

import os

from flask import Flask

from assentd import Client, Run, Schedule

app = Flask(__name__)


# A worker that is reloaded finishes its run first. A run that hangs is given up after a minute.
@Schedule(Client(), "report", os.environ.get("WHEN", "*/5 * * * *"), max_seconds=60)
def report(run: Run[Client]) -> None:
    print(f"process {os.getpid()} makes the report of {run.due}", flush=True)
