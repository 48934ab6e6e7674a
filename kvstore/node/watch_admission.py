"""Decides which subscriptions reach the watch hub, by the shares that `Watchers` keeps.

This is admission control for watches, which never pass the gateway's gate. Each refusal is decided before the
hub has spent memory on the topic.
"""

from collections.abc import Callable

from actors.transport import ONE_LEFT
from kvstore.base.codes import LIMIT_TEXT
from kvstore.gateway.clients.watchers import Watchers
from kvstore.protocol.watch import is_pulse_topic
from kvstore.state_machine.state_machine import StoreMachine
from kvstore.watch.limits import WATCH_LIMITS, limits_of
from raft.state_machine import Frame

SWEEP_SECONDS = 1.0  # between two looks for watchers that have gone


class WatchAdmission:
    """Owned by the WatchChannels, which know whether a watcher `is_open`, and its address."""

    def __init__(
        self,
        machine: StoreMachine,
        publish: Callable[[list[Frame]], None],
        is_open: Callable[[bytes], bool],
        address_of: Callable[[bytes], str],
        *,
        has_keys: bool,
    ) -> None:
        self._store, self._publish = machine, publish
        self._sweep_at = 0.0
        user_of = self._user_of if has_keys else None
        self.watchers = Watchers(WATCH_LIMITS, limits_of, user_of, self.watches_allowed, is_open, address_of)

    def _user_of(self, key_number: int) -> tuple[int, str]:
        rights = self._store.users.rights_of(key_number)
        return (key_number, "a removed user") if rights is None else (rights.number, rights.name)

    def watches_allowed(self, user: int) -> int:
        limits = self._store.users.limits.get(user)
        return 0 if limits is None else limits.watches

    def granted(self, frames: list[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
        """Returns the subscription frames for the watch hub. Refuses those beyond their holder's share."""
        watchers, granted, refused = self.watchers, [], []
        for connection, payload in frames:
            verb, topic = payload[:1], payload[1:]
            if verb == ONE_LEFT:
                watchers.leave(watchers.watcher(connection), topic)
                continue
            if verb != b"\x01":
                watchers.end(topic)
            elif watchers.takes_name(watcher := watchers.watcher(connection), topic):
                continue
            elif is_pulse_topic(topic):
                watcher.pulse_topic = topic
                continue
            elif (bound := watchers.join(watcher, topic)) is not None:
                refused.append((topic, watcher.name_topic, bound))
                continue
            granted.append((connection, payload))
        for topic, name_topic, bound in refused:
            if topic not in watchers:  # otherwise another subscriber has opened it meanwhile
                if name_topic:
                    self._publish([[name_topic, (LIMIT_TEXT + bound.text()).encode()]])
                self._store.watch_hub.refuse(topic)
        return granted

    def sweep_if_due(self, now: float) -> None:
        if now >= self._sweep_at:
            self._sweep_at = now + SWEEP_SECONDS
            self.watchers.sweep()
