"""A watch that requires a leader, at one proxy, and a record of when it was open and silent.

Knows one proxy, and the keys that all writers put again and again. Twice a second the sentinel glances at its
watch: it makes a call that the proxy answers by itself, on the same connection. So a silence is counted in
answers of the proxy, and neither a lost connection nor a slow or paused process adds to it.
"""

import asyncio
import time
from typing import Final

from kvstore.errors import AssentError
from kvstore.etcd.proto import messages as etcd
from kvstore.protocol import prefix_range
from tests.lab.etcd_channel import Channel
from tests.lab.etcd_streams import WATCH
from tests.lab.records import NO
from tests.lab.workers import Room

GLANCE_SECONDS: Final = 0.5


class Sentinel:
    """Owned by a client process, for one round."""

    def __init__(self, host: str, proxy: str, room: Room) -> None:
        self.name = f"the watch at the proxy of {host}"
        self._proxy = proxy
        self._room = room
        self._silence = 0  # its number in the notebook; 0: the watch has heard something since, or has ended

    async def run(self) -> None:
        channel = Channel([self._proxy], requires_leader=True)
        try:
            while self._room.is_writing:
                await self._guard(channel)
        finally:
            await channel.close()

    async def _guard(self, channel: Channel) -> None:
        """Glances at one stream, until that ends."""
        notebook, self._silence = self._room.notebook, 0
        listening = asyncio.create_task(self._listen(channel))
        try:
            while self._room.is_writing and not listening.done():
                await asyncio.sleep(GLANCE_SECONDS)
                if await channel.is_served() and not listening.done():
                    self._silence = self._silence or notebook.begin("silence", name=self.name)
                    notebook.add(self._silence, "glance", at=time.monotonic())
            if listening.done():
                listening.result()
        finally:
            listening.cancel()

    async def _listen(self, channel: Channel) -> None:
        key, end = prefix_range(self._room.base + b"/k/tally/")
        try:
            with channel.stream(WATCH, etcd.WatchResponse) as stream:
                stream.send(etcd.WatchRequest(create_request=etcd.WatchCreateRequest(key=key, range_end=end)))
                while True:
                    if (await stream.receive()).events:
                        self._silence = 0
        except AssentError as error:
            notebook = self._room.notebook
            number = notebook.begin("call", kind="follow", key=key, called=0.0, is_etcd=True)
            message = f"{self.name}: {error}"
            notebook.add(number, "failure", error=type(error).__name__, applied=NO, message=message)
