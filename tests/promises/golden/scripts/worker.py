"""A worker drains a queue, and counts its jobs under a lock."""

import os

from assentd import Client, Counter, Queue

with Client(timeout_seconds=60) as client:
    mails, sent = Queue(client, "/mails"), Counter(client, "/sent")
    mails.put("a", "b", "c")
    for expected in (b"a", b"b", b"c"):
        with mails.take() as job, client.lock("/locks/server", ttl_seconds=60):
            assert job.value == expected
            sent.add()
    assert (mails.length(), sent.value()) == (0, 3 * int(os.environ["RUN"]))
    assert not client.prefix("/locks/").items
