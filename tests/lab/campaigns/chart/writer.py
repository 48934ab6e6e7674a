"""The program of a pod that writes without a pause, as a user's would. It prints a line for each put."""

import os
import time

from kvstore.client import AssentError, Client, ClusterMismatch

while True:
    with Client(keys=os.environ["ASSENT_KEYS"], timeout_seconds=60) as client:
        while True:
            key = f"/shop/{time.time_ns()}"
            try:
                client.put(key, key)
            except ClusterMismatch:
                break  # a restore has made a new cluster
            except AssentError as error:
                print("failed", key, repr(error), flush=True)
            else:
                print("written", key, time.time(), flush=True)
            time.sleep(0.05)
