"""a signal handler, `__del__`, a weakref's callback, a log handler"""

import logging
import signal
import threading
import weakref

from kvstore.client import Client
from tests.harness.systems import signal_this_process


class Registered:
    def __init__(self, name: str) -> None:
        self.name = name
        client.put(f"/services/{name}", "up")

    def __del__(self) -> None:
        client.delete(f"/services/{self.name}")


class KeptLog(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        client.put("/log", record.getMessage())


def stop(*_: object) -> None:
    global service
    client.delete("/services/main")
    del service
    logging.warning("stopped")
    jobs.cancel()


client = Client()
client.put("/services/main", "up")
service = Registered("other")
weakref.finalize(service, client.put, "/last", "words")
logging.getLogger().addHandler(KeptLog())
signal.signal(signal.SIGTERM, stop)
with client.watch("/jobs/", prefix=True) as jobs:
    threading.Timer(0.2, signal_this_process, [signal.SIGTERM]).start()
    assert list(jobs) == []
assert client.prefix("/services/").count == 0
assert client.get("/last") and client.get("/log")
client.close()
