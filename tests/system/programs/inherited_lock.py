"""a watch, lease or lock of the parent, used in the child"""

import os

from kvstore.client import Client, ClientClosed, NotHeld


def refuses(use: object, error: type[Exception]) -> bool:
    try:
        use()  # type: ignore[operator]
    except error as refusal:
        return "process" in str(refusal)
    return False


with Client() as client, client.watch("/a") as watch, client.lease(10) as lease:
    with client.lock("/inherited") as lock:
        child = os.fork()
        if child == 0:
            refusals = [refuses(watch.next, ClientClosed), refuses(lease.revoke, ClientClosed)]
            refusals.append(refuses(lock.release, NotHeld))
    if child == 0:  # it left the block, too
        os._exit(0 if refusals == [True] * 3 else 1)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0
