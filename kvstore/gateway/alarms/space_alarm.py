"""Refuses writes that grow the store while a disk or a memory is nearly full, or the quota is exceeded.

Knows operations, and takes the time as an argument; knows no files, connections or Raft. The alarm is on:
- while the store fills the disk or the memory of one member, or no majority of the voters has room left. What
  other programs take from a minority stops nothing: the cluster would outlive even the death of those nodes.
  A fenced member does not count.
- while this node's store exceeds this node's quota.

Locks and the workers of queues go on within an allowance: see `claims.py`.

Only new writes are refused. A retry of a write that was applied before the alarm still gets its result.
Writes are decoded here only while the alarm is on.
"""

import logging
from collections.abc import Callable, Collection, Container, Iterator
from dataclasses import dataclass
from itertools import groupby
from typing import Final

from kvstore import protocol
from kvstore.gateway.alarms.claims import Allowance, adds_nothing
from kvstore.gateway.alarms.memory_alarm import MemoryNotice
from kvstore.gateway.pending_requests import PendingFrame
from kvstore.protocol.command_checksum import command_checksum
from kvstore.protocol.command_decoding import decode_write, error_result, unwrapped
from kvstore.protocol.operations import WRITES
from kvstore.protocol.remedies import AlarmCause
from kvstore.protocol.users import user_tag_and_body
from raft import Configuration
from raft.actor_messages import LAST_ROOM_BYTES, StateSize

log = logging.getLogger("assent.space")

# Another node's report of low space expires after this time, so that a dead node cannot block writes forever.
REPORT_EXPIRY_SECONDS: Final = 5.0
# How long the gateway may decode bodies in one turn; the rest is refused. One transaction may take 20 ms.
MAX_DECODE_SECONDS: Final = 0.025


@dataclass(slots=True)
class SpaceNotice:
    """gateway to the other nodes' gateways: each second while space is low, and once when it no longer is.

    It is not part of Announce, because a node of another version could then read neither.
    """

    is_low: bool
    free_bytes: int


@dataclass(slots=True)
class CrowdedNotice(SpaceNotice):
    """Takes the place of a SpaceNotice if other programs have filled the low disk."""


class SpaceAlarm:
    """Combines the members' reports of disk and memory into `is_on`. Owned by the gateway."""

    def __init__(self, own_name: str, quota_bytes: int = 0) -> None:
        self._own_name = own_name
        self._quota_bytes = quota_bytes  # 0: none
        self._is_quota_exceeded = False
        self._low: dict[str, float] = {}  # the nodes that are short of space, and when each said so last
        self._memory: dict[str, tuple[MemoryNotice, float]] = {}  # likewise for memory
        self._configuration = Configuration()
        self._notice: SpaceNotice | None = None  # for the other nodes
        self._is_silent = False  # the other nodes get no more news of this node's disk
        self._exhausted: set[str] = set()  # those of `_low` that have room only for deletes
        self._crowded: set[str] = set()  # those of `_low` whose disks other programs have filled
        self._absent: Collection[str] = ()  # silent or lagging members, whose room helps nobody
        self._allowance = Allowance()
        self.is_on = False

    def note(self, node: str, notice: SpaceNotice, now: float) -> None:
        """A member, or this node itself, reports its disk space."""
        if node == self._own_name and not self._is_silent:
            self._notice = notice
        self._exhausted.discard(node)
        self._crowded.discard(node)
        if notice.is_low:
            self._low[node] = now
            if type(notice) is CrowdedNotice:
                self._crowded.add(node)
            if notice.free_bytes < LAST_ROOM_BYTES:
                self._exhausted.add(node)
        else:
            self._low.pop(node, None)
        self._update()

    def note_memory(self, node: str, notice: MemoryNotice, now: float) -> None:
        """A member, or this node itself, reports its memory."""
        if notice.is_low or notice.is_full:
            self._memory[node] = notice, now
        else:
            self._memory.pop(node, None)
        self._update()

    def follow(self, configuration: Configuration) -> None:
        self._configuration = configuration
        self._update()

    def note_silent(self, members: Collection[str]) -> None:
        self._absent = members
        self._update()

    def _out_of_memory(self) -> list[str]:
        """The nodes for whose memory puts are refused."""
        full = {node: notice for node, (notice, _) in self._memory.items() if notice.is_full}
        voters = self._configuration.electorate
        is_needed = bool(full) and not self._configuration.has_quorum(voters.difference(full))
        return sorted(
            node for node, notice in full.items() if notice.is_low or (is_needed and node in voters)
        )

    def filled_nodes(self) -> list[str]:
        """The nodes whose memory is full of their own data."""
        return sorted(node for node, (notice, _) in self._memory.items() if notice.is_full and notice.is_low)

    def note_size(self, size: StateSize) -> None:
        """The applier reports the size of the store."""
        self._is_quota_exceeded = 0 < self._quota_bytes < size.size_bytes
        self._allowance.note_size(size)
        self._update()

    def fall_silent(self) -> None:
        """This node is fenced, and the others go on without it. Its report of low space is taken back: its
        disk may fill up, and must not stop them."""
        self._is_silent = True
        if self._notice is not None:
            self._notice = SpaceNotice(False, self._notice.free_bytes)

    def sweep(self, members: Container[str], now: float) -> None:
        """Forgets the reports that expired, and those of nodes that are no members."""

        def holds(node: str, reported_at: float) -> bool:
            return node == self._own_name or (now - reported_at <= REPORT_EXPIRY_SECONDS and node in members)

        self._low = {node: at for node, at in self._low.items() if holds(node, at)}
        self._memory = {node: report for node, report in self._memory.items() if holds(node, report[1])}
        self._exhausted.intersection_update(self._low)
        self._crowded.intersection_update(self._low)
        self._allowance.sweep()
        self._update()

    def take_notice(self) -> SpaceNotice | None:
        """Returns what to tell the other nodes: always while space is low, and once when it no longer is."""
        notice = self._notice
        if notice is not None and not notice.is_low:
            self._notice = None
        return notice

    def low_nodes(self) -> list[str]:
        """The nodes for whose disks puts are refused."""
        if not self._crowded:
            return sorted(self._low)
        voters = self._configuration.electorate
        is_needed = not self._configuration.has_quorum(voters.difference(self._low, self._absent))
        return sorted(
            node for node in self._low if node not in self._crowded or (is_needed and node in voters)
        )

    def may_fall_behind(self) -> bool:
        """Whether other programs have filled this node's disk, and the majority does without the node."""
        return self._own_name in self._crowded and self._own_name not in self.low_nodes()

    def causes(self) -> Iterator[AlarmCause]:
        for node in sorted(self._low):
            why = ", mostly of other programs' files" if node in self._crowded else ""
            yield AlarmCause("space_low", node, f"the disk of {node} is nearly full{why}")
        for node in self._memory:
            how = "full, so puts are refused" if node in self._out_of_memory() else "nearly full"
            yield AlarmCause("memory_low", node, f"the memory of {node} is {how}")
        if self._is_quota_exceeded and self._quota_bytes:
            text = f"keys and values need more than the quota of {self._quota_bytes >> 20} MiB"
            yield AlarmCause("quota_exceeded", "", text)

    def status(self) -> dict[str, object]:
        return {
            "space_low": self.low_nodes(),
            "memory_full": self.filled_nodes(),
            "quota_bytes": self._quota_bytes,
            "quota_exceeded": self._is_quota_exceeded,
        }

    def _update(self) -> None:
        was_on = self.is_on
        self.is_on = bool(self.low_nodes() or self._is_quota_exceeded or self._out_of_memory())
        if self.is_on is not was_on:
            self._allowance.reset()
            growth = "refused" if self.is_on else "allowed"
            low, full = ",".join(self.low_nodes()), ",".join(self._out_of_memory())
            line = "growth=%s low=%s quota_exceeded=%s out_of_memory=%s"
            log.warning(line, growth, low, self._is_quota_exceeded, full)

    @property
    def allowance(self) -> Allowance | None:
        """What claims may take. None while a disk has room only for deletes."""
        return self._allowance if self._exhausted.isdisjoint(self.low_nodes()) else None

    def refusal(self) -> bytes:
        """The result of a write that would grow the store."""
        names = ", ".join(self.low_nodes())
        if not names and (full := ", ".join(self._out_of_memory())):
            text = (
                f"space exceeded: too little memory on {full}: delete and compact, or add some; reads go on"
            )
            return error_result(protocol.SPACE_EXCEEDED, text)
        if not names:
            quota_mib = self._quota_bytes >> 20
            text = f"space exceeded: the store is above its quota of {quota_mib} MiB: delete; reads go on"
            return error_result(protocol.SPACE_EXCEEDED, text)
        text = (
            f"space exceeded: too little disk space on {names}: delete or compact, or make room; reads go on"
        )
        return error_result(protocol.SPACE_EXCEEDED, text)

    def reads_instead_of(self, bodies: list[bytes]) -> list[bytes]:
        """One read for each of these writes. Its answer is the remembered result if the write was applied
        before, and otherwise the refusal. For a malformed body, it says what is wrong."""
        refusal = self.refusal()
        return [_read_instead_of(body, refusal) for body in bodies]


def _read_instead_of(body: bytes, refusal: bytes) -> bytes:
    """The read has the tag of the write, because only its user may read the results of a session."""
    tag, body = user_tag_and_body(body)
    command = decode_write(body)
    if isinstance(command, bytes):
        return tag + protocol.remembered_body(0, 0, command)
    checksum = command_checksum(body) if command[0] else 0
    return tag + protocol.remembered_body(command[0], command[1], refusal, checksum)


def split_frame(
    frame: PendingFrame, bodies: list[bytes], is_time_up: Callable[[], bool], allowance: Allowance | None
) -> Iterator[tuple[PendingFrame, list[bytes], bool | None]]:
    """Splits a frame of writes into frames with consecutive bodies that are treated alike.

    Yields (frame, bodies, is_allowed). `is_allowed` is None for bodies that there was no time to decode.
    """
    for start, stop, is_allowed in runs(bodies, is_time_up, allowance):
        yield frame.part(start, bodies[start:stop]), bodies[start:stop], is_allowed


def runs(
    bodies: list[bytes], is_time_up: Callable[[], bool] = lambda: False, allowance: Allowance | None = None
) -> Iterator[tuple[int, int, bool | None]]:
    """Yields (start, stop, is_allowed) for each run of consecutive bodies that are treated alike."""
    start = 0
    for is_allowed, run in groupby(
        bodies, lambda body: None if is_time_up() else _is_allowed(body, allowance)
    ):
        stop = start + sum(1 for _ in run)
        yield start, stop, is_allowed
        start = stop


def _is_allowed(body: bytes, allowance: Allowance | None) -> bool:
    command = decode_write(user_tag_and_body(body)[1])
    if not isinstance(command, list):
        return False
    command = unwrapped(command)
    if WRITES[command[3]].allowed_when_full or adds_nothing(command):
        return True
    return allowance is not None and allowance.admits(command, len(body))
