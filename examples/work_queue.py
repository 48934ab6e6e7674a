"""Jobs for any number of workers, who do 2 at a time and begin 5 a second, all together.

python examples/work_queue.py put TEXT...
python examples/work_queue.py work
"""

import os
import sys
import time

from assentd import AssentError, Client, Queue, RateLimit, Semaphore

with Client() as client:
    jobs = Queue(client, "/queue/jobs", ttl_seconds=5)
    slots = Semaphore(client, "/queue/slots", 2, ttl_seconds=5, reentrant=False)
    rate = RateLimit(client, "/queue/rate", 5)
    match sys.argv[1:]:
        case ["put", *texts]:
            for text in texts:
                jobs.put(text)
        case ["work"]:
            while True:
                try:
                    with slots, jobs.take() as job, rate:
                        print(f"{os.getpid()} does {job.value.decode()}", flush=True)
                        time.sleep(0.2)
                except AssentError as error:  # another worker does the job again
                    print(f"{os.getpid()} begins anew: {error}", flush=True)
                    time.sleep(1)
        case _:
            sys.exit(__doc__)
