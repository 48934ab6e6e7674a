"""threads"""

from concurrent.futures import ThreadPoolExecutor

from kvstore.client import Client

with Client() as client, ThreadPoolExecutor(4) as threads:
    revisions = list(threads.map(lambda number: client.put(f"/threads/{number}", "1").revision, range(50)))
    assert len(set(revisions)) == 50 == client.prefix("/threads/", count_only=True).count
