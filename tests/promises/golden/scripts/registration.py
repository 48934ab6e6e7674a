"""A service announces itself under a lease, and a watcher sees it come and go."""

from assentd import Client

with Client(timeout_seconds=60) as client:
    first = client.prefix("/services/").revision + 1
    with client.lease(60) as lease:
        client.put("/services/web", "up", lease=lease)
    keys = []
    with client.watch("/services/", prefix=True, start_revision=first) as watch:
        for batch in watch:
            keys += [event.key for event in batch.events]
            if len(keys) >= 2:
                break
    assert keys == [b"/services/web"] * 2
    assert client.get("/services/web") is None
