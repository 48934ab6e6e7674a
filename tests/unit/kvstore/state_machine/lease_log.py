"""A log with leases, and the leader's ticks in it."""

from typing import Any

from kvstore import protocol
from kvstore.protocol import leases as bodies
from raft.state_machine import restore_all
from tests.unit.kvstore.state_machine.machine_log import Log


class LeaseLog(Log):
    """A log with leases, and the leader's ticks in it."""

    def grant(self, ttl_seconds: int, lease: int = 0) -> list[Any]:
        return self.one(bodies.grant_body(0, 0, 0, ttl_seconds, lease))

    def revoke(self, lease: int) -> list[Any]:
        return self.one(bodies.revoke_body(0, 0, 0, lease))

    def keep_alive(self, *leases: int) -> list[int]:
        code, _, ttls = self.one(bodies.keepalive_body(leases))
        assert code == protocol.OK
        return list(ttls)

    def tick(self, time_ms: int, seen_index: int | None = None) -> None:
        seen = self.machine.applied_index if seen_index is None else seen_index
        assert self.one(bodies.tick_body(time_ms, seen))[0] == protocol.OK

    def expire(self, time_ms: int, *leases: int) -> None:
        assert self.one(bodies.expire_body(time_ms, leases))[0] == protocol.OK

    def time_to_live(self, lease: int) -> list[Any]:
        """Remaining seconds, those granted, the number of keys, the keys."""
        code, _, *answer = self.ask(bodies.time_to_live_body(lease, protocol.LEASE_KEYS))
        assert code == protocol.OK
        return answer

    def ids(self) -> list[int]:
        return list(self.ask(bodies.list_body())[2])

    def one(self, body: bytes) -> list[Any]:
        [result] = self.apply(body)
        return list(result)

    def restored(self) -> LeaseLog:
        other = LeaseLog()
        restore_all(other.machine, self.machine.snapshot())
        assert other.machine.digest() == self.machine.digest()
        assert other.machine.fingerprint() == self.machine.fingerprint()
        return other
