"""gevent"""

import gevent
from gevent import monkey

from kvstore.client import Client

monkey.patch_all()


def put(number: int) -> int:
    return client.put(f"/greenlets/{number}", "1").revision


client = Client()
watch = client.watch("/greenlets/", prefix=True)
waiting = gevent.spawn(watch.next)
jobs = [gevent.spawn(put, number) for number in range(10)]
gevent.joinall([*jobs, waiting], timeout=20.0, raise_error=True)
assert len({job.value for job in jobs}) == 10 and waiting.value.events
with client.lock("/greenlets-lock"):
    assert client.prefix("/greenlets/", count_only=True).count == 10
client.close()
