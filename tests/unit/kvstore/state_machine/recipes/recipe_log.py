"""A log of the newest cluster version, and the bodies of the recipes' commands."""

from typing import Any

import msgpack

from kvstore import protocol
from kvstore.base import codes
from kvstore.protocol.history import time_body, version_body
from kvstore.protocol.locks import place_body
from kvstore.protocol.recipes import encode_ends
from kvstore.protocol.transaction_encoding import encode_list
from kvstore.protocol.users import user_tag_of
from tests.unit.kvstore.state_machine.lease_log import LeaseLog
from tests.unit.kvstore.state_machine.recipes.plain_recipes import DONE
from tests.unit.kvstore.state_machine.user_log import UserLog

START_MS = 1_800_000_000_000
QUEUE = b"/q"
Command = tuple[Any, ...]  # an operation and its arguments


def add(key=b"/n", by=1) -> Command:
    return codes.ADD, key, b"%d" % by


def put_ttl(key=b"/t", value=b"v", ttl=10, flags=0, when=()) -> Command:
    return codes.PUT_TTL, key, value, ttl, flags, encode_list(when)


def rate(key=b"/r", limit=1, period_ms=1000, wait_ms=0, unused_ms=0, takes=1) -> Command:
    return codes.RATE, key, limit, period_ms, wait_ms, unused_ms, takes


def enqueue(*values, name=QUEUE, priority=100, delay_ms=0, once=b"", once_ms=0) -> Command:
    return codes.ENQUEUE, name, priority, delay_ms, once, once_ms, *values


def take(lease, name=QUEUE, joins=0) -> Command:
    return codes.TAKE, name, lease, joins


def finish(lease, token=0, how=DONE, amount=0, error="", ends_lease=0, name=QUEUE) -> Command:
    return codes.FINISH, name, lease, token, how, amount, error, ends_lease


def work(lease, count, *ends, joins=0, name=QUEUE) -> Command:
    return codes.WORK, name, lease, count, joins, encode_ends(ends)


def done_with(lease, job_id, token, *writes, ends_lease=0, name=QUEUE) -> Command:
    return codes.DONE_WITH, name, lease, job_id, token, ends_lease, encode_list(writes)


def body_of(command: Command, header=(0, 0, 0)) -> bytes:
    return msgpack.packb((*header, *command))


class RecipeLog(LeaseLog, UserLog):
    """Its reads have the time that was told last."""

    def __init__(self, version: int = codes.CLUSTER_VERSION) -> None:
        super().__init__(now_ms=lambda: self.now_ms)
        self.now_ms = START_MS
        self.apply(version_body(version, START_MS))

    def pass_time(self, milliseconds: int) -> None:
        self.now_ms += milliseconds
        self.apply(time_body(self.now_ms))

    def send(self, command: Command, header=(0, 0, 0), user=0) -> list[Any]:
        return self.one((user_tag_of(user) if user else b"") + body_of(command, header))

    def do(self, command: Command, header=(0, 0, 0), user=0) -> list[Any]:
        """Returns the fields after the revision, of a command that must succeed in at most one revision."""
        before = self.machine.revision
        code, revision, *fields = result = self.send(command, header, user)
        assert code == codes.OK and before <= self.machine.revision <= before + 1, result
        assert header[0] or revision == self.machine.revision
        return fields

    def refused(self, command: Command, user=0) -> list[Any]:
        """Returns the code and text of a command that must leave keys and leases as they are."""
        before = self.machine.store.digest(), self.machine.leases.digest()
        result = self.send(command, user=user)
        assert result[0] != codes.OK, result
        assert (self.machine.store.digest(), self.machine.leases.digest()) == before
        return result

    def lease(self, ttl_seconds=10, user=0) -> int:
        return self.do((codes.LEASE_GRANT, ttl_seconds, 0), user=user)[0]

    def lease_of(self, key: bytes) -> int:
        return self.machine.store.get(key)[5]

    def contents(self, prefix=b"/") -> dict[bytes, bytes]:
        """Returns the values below a prefix, by the rest of their keys."""
        records = self.ask(protocol.range_body(prefix, prefix[:-1] + b"0"))[4]
        return {key[len(prefix) :]: value for key, value, *_ in records}

    def place(self, name: bytes, size: int, lease: int, token: int) -> list[int]:
        code, _, *answer = self.ask(place_body(name, size, lease, token, 0))
        assert code == codes.OK
        return answer
