"""a child of `multiprocessing`"""

import multiprocessing
from concurrent.futures import ProcessPoolExecutor

from kvstore.client import Client


def put(client: Client, key: str) -> int:
    with client:
        return client.put(key, "1").revision


if __name__ == "__main__":
    with Client() as client:
        for kind in sorted(set(multiprocessing.get_all_start_methods()) - {"fork"}):
            with ProcessPoolExecutor(1, multiprocessing.get_context(kind)) as processes:
                revision = processes.submit(put, client, "/spawned").result()
                found = client.get("/spawned")
                assert found is not None and found.mod_revision == revision
                refusal = processes.submit(put, client.lock("/spawned"), "/").exception()
                assert isinstance(refusal, TypeError) and "send the client" in str(refusal)
