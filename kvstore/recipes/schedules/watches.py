"""The watches that wake the schedules of one client.

May know: watches, background steps and the keys of a job. A node sends heartbeats for each watch, so a
thousand watches are never idle. But the watch of a whole folder brings the changes of all its keys, and needs
the right to read them. So the first jobs of a folder have watches of their own, and further ones share one.
"""

import os
import threading
from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any, Final
from weakref import WeakKeyDictionary

from kvstore.client.steps import FOREVER, Steps
from kvstore.errors import AssentError, PermissionDenied
from kvstore.recipes.background_steps import Background, Next
from kvstore.recipes.recipe_base import Do
from kvstore.recipes.schedules.keys import STATE

MAX_OWN_WATCHES: Final = 4  # in one folder


class Listener:
    """What one schedule knows of the changes of its job. `wake` is called whenever a field changes."""

    def __init__(self, client: Any, path: bytes, wake: Callable[[], None]) -> None:
        self.key = path + STATE
        self.folder = path.rpartition(b"/")[0] + b"/"
        self.wake = wake
        self.has_news = False  # the watch has begun, or the job has changed. The schedule resets it
        self.has_ended = False  # no further news will come: make another listener
        self.error: AssentError | None = None  # why it has ended
        # A forked child has neither the watches nor the threads of its parent.
        self._watches = _watches.setdefault(client, {}).setdefault(os.getpid(), _Watches())
        self._feed = self._watches.join(client, self)

    def close(self) -> None:
        self._watches.leave(self._feed, self)


class _Feed:
    """One watch of a prefix, and its listeners by the keys of their jobs."""

    def __init__(self, prefix: bytes) -> None:
        self.prefix = prefix
        self.listeners: dict[bytes, set[Listener]] = {}
        self.watch: Any = None  # until it has begun


class _Watches:
    """Owned by one client in one process."""

    def __init__(self) -> None:
        self._lock = threading.RLock()  # guards all fields, and those of the feeds
        self._feeds: dict[bytes, _Feed] = {}  # by prefix; each has a listener, and has not ended
        self._counts: Counter[bytes] = Counter()  # listeners by folder
        self._refused: set[bytes] = set()  # folders that the user may not read

    def join(self, client: Any, listener: Listener) -> _Feed:
        with self._lock:
            folder = listener.folder
            is_shared = self._counts[folder] >= MAX_OWN_WATCHES and folder not in self._refused
            prefix = folder if is_shared else listener.key
            if (feed := self._feeds.get(prefix)) is None:
                feed = _Feed(prefix)
                Background(client, partial(self._follow, client, feed), "assent-schedule-watch").ensure()
            self._feeds[prefix] = feed
            self._counts[folder] += 1
            feed.listeners.setdefault(listener.key, set()).add(listener)
            listener.has_news = feed.watch is not None
        return feed

    def leave(self, feed: _Feed, listener: Listener) -> None:
        with self._lock:
            self._counts[listener.folder] -= 1
            if not self._counts[listener.folder]:
                del self._counts[listener.folder]
            feed.listeners[listener.key].remove(listener)
            if not feed.listeners[listener.key]:
                del feed.listeners[listener.key]
            if feed.listeners:
                return
            self._forget(feed)
            watch = feed.watch
        if watch is not None:
            watch.cancel()

    def _forget(self, feed: _Feed) -> None:
        if self._feeds.get(feed.prefix) is feed:
            del self._feeds[feed.prefix]

    def _follow(self, client: Any, feed: _Feed) -> Steps[None]:
        reason = None
        try:
            watch = yield Do(partial(client.watch, feed.prefix, prefix=True))
            with self._lock:
                feed.watch, keys = watch, set(feed.listeners)
            while feed.listeners:
                self._tell(feed, keys)
                if (batch := (yield Next(watch, FOREVER))) is False:
                    return
                keys = {event.key for event in batch.events} if batch else set()
                keys |= {key.rpartition(b"/")[0] for key in keys}  # the key of a run lies below the state
        except AssentError as error:
            if isinstance(error, PermissionDenied) and feed.prefix.endswith(b"/"):
                self._refused.add(feed.prefix)
            else:
                reason = error
        finally:
            with self._lock:
                self._forget(feed)
                listeners = [each for some in feed.listeners.values() for each in some]
            if feed.watch is not None:
                feed.watch.cancel()
            for listener in listeners:
                listener.error, listener.has_ended = reason, True
                listener.wake()

    def _tell(self, feed: _Feed, keys: set[bytes]) -> None:
        with self._lock:
            listeners = [each for key in keys for each in feed.listeners.get(key, ())]
        for listener in listeners:
            listener.has_news = True
            listener.wake()


_watches: WeakKeyDictionary[Any, dict[int, _Watches]] = WeakKeyDictionary()
