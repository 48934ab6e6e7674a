"""Jobs for any number of workers, which do 2 at a time and begin 5 a second, all together.

python examples/work_queue.py put TEXT...
python examples/work_queue.py work
"""

import os
import signal
import sys
import time
from contextlib import suppress

from assentd import Client, Job, Queue, RateLimit, Semaphore


def handle(job: Job[Client]) -> None:
    with slots, rate:
        print(f"{os.getpid()} does {job.value.decode()}", flush=True)
        time.sleep(0.2)


with Client() as client:
    jobs = Queue(client, "/queue/jobs", ttl_seconds=5)
    slots = Semaphore(client, "/queue/slots", 2, ttl_seconds=5, reentrant=False)
    rate = RateLimit(client, "/queue/rate", 5)
    match sys.argv[1:]:
        case ["put", *texts]:
            for text in texts:
                jobs.put(text)
        case ["work"]:
            signal.signal(signal.SIGTERM, signal.default_int_handler)
            with suppress(KeyboardInterrupt), jobs.work(handle) as worker:
                worker.wait()
        case _:
            sys.exit(__doc__)
