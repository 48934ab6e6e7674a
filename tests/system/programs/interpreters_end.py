"""the interpreter's end"""

import atexit
import sys
import threading
import types

from kvstore.client import Client, ClientClosed


class Registered:
    """Collected after all functions for the exit."""

    def __del__(self) -> None:
        try:
            client.delete("/late")
        except ClientClosed as refusal:
            print(refusal)


def work() -> None:
    while True:
        client.put("/work", "1")
        is_working.set()


def leave() -> None:
    assert client.delete("/service").deleted == 1
    print("left")


client, is_working = Client(), threading.Event()
client.put("/service", "up")
atexit.register(leave)
late = types.ModuleType("late")
late.registered = Registered()  # type: ignore[attr-defined]
sys.modules["late"] = late
threading.Thread(target=work, daemon=True).start()
is_working.wait()
del late
