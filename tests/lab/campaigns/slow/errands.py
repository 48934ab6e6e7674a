"""`python -m tests.lab.campaigns.slow.errands ERRAND ENDPOINT …`: writes that a trial needs from a lab's
host.

Prints the revision of its last write.
"""

import os
import sys

from kvstore.client import Client, Operation
from kvstore.etcd.passwords import hashed
from tests.lab.campaigns.slow.plan import BASE, PASSWORD

# The log gets 117 MiB, which is more than a leader with 600 MiB of memory keeps at hand.
ENTRIES, PUTS_IN_ENTRY, VALUE_BYTES = 600, 20, 10 << 10


def main(errand: str, *endpoints: str) -> None:
    with Client(endpoints, timeout_seconds=60) as client:
        if errand == "logins":
            client.users.add("app", admin=True)
            client.users.set_password("app", hashed(PASSWORD))
            client.users.require_login()
        elif errand == "fill":
            puts = [Operation.put(f"/ballast/{n}", os.urandom(VALUE_BYTES)) for n in range(PUTS_IN_ENTRY)]
            for _ in range(ENTRIES):
                client.txn().then(*puts).commit()
        # The first write precedes the judged revisions. The last one is an event that ends the Go watch.
        print(client.put(f"{BASE}/k/end" if errand == "end" else "/begin", errand).revision)


if __name__ == "__main__":
    main(*sys.argv[1:])
