"""A process that holds a lock, and writes when it is told to: it may have been stopped meanwhile.

    python -m tests.system.cluster.lock_holder ENDPOINTS NAME TTL_SECONDS

It says its token once it holds the lock. After a line on standard input it writes /guarded, guarded by its
token, and /unguarded, and says in one line of JSON whether the first was done, and whether it heard in the
end that the lock is lost.
"""

import json
import sys

from kvstore.client import Client, Operation

PATIENCE_SECONDS = 30.0


def main(endpoints: str, name: str, ttl_seconds: str) -> None:
    with Client(endpoints, timeout_seconds=PATIENCE_SECONDS) as client:
        lock = client.lock(name, ttl_seconds=float(ttl_seconds)).acquire()
        print(lock.token, flush=True)
        sys.stdin.readline()
        guarded = client.txn().when(lock.is_held()).then(Operation.put("/guarded", "late")).commit()
        client.put("/unguarded", "late")
        print(json.dumps([guarded.succeeded, lock.lost.wait(PATIENCE_SECONDS)]), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
