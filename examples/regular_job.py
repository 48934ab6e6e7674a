"""A regular job that one of several workers does: python examples/regular_job.py, on any machines."""

import os
import socket
import time

from assentd import AssentError, Client, Operation

PAUSE_SECONDS = float(os.environ.get("EVERY", "1"))
me = f"{socket.gethostname()}-{os.getpid()}"

with Client() as client:
    while True:
        try:
            with client.election("/cron/leader").campaign(me) as leadership:
                print(f"{me} leads, token {leadership.token}", flush=True)
                while not leadership.lost.wait(PAUSE_SECONDS):
                    result = Operation.put("/cron/last", f"{me} at {time.time():.0f}")
                    client.txn().when(leadership.is_held()).then(result).commit()  # only while it leads
        except AssentError as error:
            print(f"{me} does not lead: {error}", flush=True)
            time.sleep(1)
