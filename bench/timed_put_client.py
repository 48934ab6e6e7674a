"""Puts one key again and again, and prints for each put when it began and ended, by the monotonic clock.

    python -m bench.timed_put_client ENDPOINT…

All processes of a machine have the same monotonic clock, whatever network they are in.
"""

import sys
import time
from collections.abc import Sequence
from itertools import count

from kvstore.client import Client

PUT_SECONDS = 30.0
PAUSE_SECONDS = 0.005


def main(endpoints: Sequence[str]) -> None:
    with Client(endpoints, timeout_seconds=PUT_SECONDS) as client:
        for number in count():
            began = time.monotonic()
            client.put(b"/bench/steady", b"%d" % number)
            print(f"{began:.6f} {time.monotonic():.6f}", flush=True)
            time.sleep(PAUSE_SECONDS)


if __name__ == "__main__":
    main(sys.argv[1:])
