"""Notices that the key file of a running node has changed, and gives the new keys to its guard.

Knows the file and the guard. A thread looks at the file, so that a slow disk holds up no heartbeat. A file
that cannot be used is logged and read again, and meanwhile the node keeps the keys that it has.
"""

import logging
import os
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Final

from actors import Actor, Address, System, Transport
from kvstore.node.config.settings import NodeSettings
from kvstore.node.connection_permissions import NodeGuard
from kvstore.state_machine.state_machine import StoreMachine
from kvstore.system.key_files import ClusterKeys, KeyFileUnusable, key_text, read_cluster_keys

log = logging.getLogger("assent.node")

LOOK_SECONDS: Final = 1.0

_Look = tuple[int, ...]  # the result of stat(), which changes when the file is written


class KeyFileWatch(Actor):
    """One per node with keys."""

    name = "key-file"

    def __init__(self, path: Path, guard: NodeGuard, post: Callable[[str, object], None]) -> None:
        """`post` gives an actor of the system a message from another thread."""
        super().__init__()
        self._path = path
        self._guard = guard
        self._keys = guard.keys  # as the thread read them last
        self._post = post
        self._refusal: tuple[_Look, str] | None = None  # the last one that was logged
        self._is_ending = threading.Event()

    def on_start(self) -> None:
        threading.Thread(target=self._watch, name=self.name, daemon=True).start()

    def on_stop(self) -> None:
        self._is_ending.set()

    def receive(self, batch: list[tuple[Address, object]]) -> None:
        for _, keys in batch:
            assert isinstance(keys, ClusterKeys)
            self._guard.change_keys(keys)
            log.info(
                "event=keys_changed listens_with=%s known=%d", key_text(keys.pair.public), len(keys.known)
            )

    def _watch(self) -> None:
        read_at: _Look | None = None
        before = _look_at(self._path)
        while not self._is_ending.wait(LOOK_SECONDS):
            found = _look_at(self._path)
            if found == before and found != read_at:  # nobody is writing it any more
                read_at = found if self._read(found) else None
            before = found

    def _read(self, found: _Look) -> bool:
        """Returns False if the file cannot be used. The cause may pass, as a lack of descriptors does."""
        try:
            keys = read_cluster_keys(self._path)
        except KeyFileUnusable as error:
            if self._refusal != (found, str(error)):
                self._refusal = found, str(error)
                remedy = "the node goes on with the keys it has"
                log.error("event=key_file_unusable reason=%r remedy=%r", str(error), remedy)
            return False
        if keys != self._keys:
            self._keys = keys
            for follow in self._guard.followers:
                follow(keys)
            self._post(self.name, keys)
        return True


def join_guard(
    guard: NodeGuard | None,
    system: System,
    transport: Transport,
    settings: NodeSettings,
    machine: StoreMachine | None = None,
) -> None:
    """Connects the guard of a transport, if there is one, with transport, gateway, users and key file."""
    if guard is not None:
        guard.attach(system, transport, machine)
        if settings.keys is not None:
            system.add(KeyFileWatch(settings.keys, guard, system.post))


def _look_at(path: Path) -> _Look:
    try:
        found = os.stat(path)
    except OSError as error:
        return (error.errno or 0,)
    return found.st_dev, found.st_ino, found.st_size, found.st_mtime_ns, found.st_ctime_ns
