"""What must hold for times, authors and kept paths, however the dates of nodes jump.

Each revision has the latest time that a leader has told before it, and its command's cause and message. A
kept path has every change after its floor. No change is dropped before its span has passed in true time.
That replicas agree in all of it follows from their digests, which the oracles compare.
"""

from itertools import pairwise
from typing import Any

import msgpack

from kvstore.base import codes
from kvstore.protocol.history import BY_ADDITION, BY_EXPIRY, BY_REVOKE, BY_WRITE, log_body
from tests.simulator.model import StoreModel, is_internal, untagged
from tests.simulator.tracing import Trace, Violation
lazy from tests.simulator.cluster import Cluster, SimulatedNode

KEPT_PATH = b"/k"  # it has keys only in runs with trees
KEPT_SECONDS = 1
TOLERANCE_SECONDS = 0.01  # rounding to milliseconds
CAUSES = {codes.LEASE_EXPIRE: BY_EXPIRY, codes.LEASE_REVOKE: BY_REVOKE}


class Stamping:
    """Owned by the oracles, who tell it what they see."""

    def __init__(self, model: StoreModel, trace: Trace) -> None:
        self._model = model
        self._trace = trace
        self._time_ms: int | None = None  # None: nothing is recorded yet
        self._stamps: dict[int, tuple[int, int, str] | None] = {1: None}  # by revision: time, cause, message
        self._made_at = {1: 0.0}  # by revision: the true time at which a node applied it first
        self._floor = 0  # the highest that a node's kept path has had

    def note(self, body: bytes, cluster: Cluster) -> None:
        """Takes a command that the model has just applied."""
        command = msgpack.unpackb(body[1:]) if is_internal(body) else msgpack.unpackb(untagged(body))[3:]
        operation, may_tell = command[0], self._time_ms is not None or self._model.has_new_rules
        begins = operation == codes.BEGIN_HISTORY or (
            operation == codes.RAISE_VERSION and self._time_ms is None
        )
        if begins or (operation == codes.TELL_TIME and may_tell):
            self._trace.counts["time of a leader is behind"] += command[-1] < (self._time_ms or 0)
            self._time_ms = max(self._time_ms or 0, command[-1])
        message = command[1] if operation == codes.WITH_MESSAGE else ""
        # An expiry makes a revision for each lease. The raise after a restore leaves numbers out.
        latest = self._model.revision
        first = next(reversed(self._stamps)) + 1 if operation == codes.LEASE_EXPIRE else latest
        if operation == codes.RAISE_RESTORED:  # it then creates the keys of locks anew
            first = min(command[1], latest)
        for revision in [each for each in range(first, latest + 1) if each not in self._stamps]:
            cause = CAUSES.get(operation, BY_WRITE)
            if operation == codes.ADD and self._model.version >= 7:
                cause = BY_ADDITION
            self._stamps[revision] = None if self._time_ms is None else (self._time_ms, cause, message)
            self._made_at[revision] = cluster.schedule.now
            self._trace.counts["stamps with a message"] += bool(message)

    def take_dates(self, old: Stamping) -> None:
        """Of the revisions that a restore has brought."""
        self._made_at = {revision: old._made_at[revision] for revision in self._made_at}

    def check_age(self, node: SimulatedNode, cluster: Cluster) -> None:
        """Where monotonic clocks jump, or a slow sync is cut short, nothing can be said."""
        kept = node.machine.inner.history.kept.paths.get(KEPT_PATH)
        if kept is None or kept.floor <= max(self._floor, self._model.kept_from[KEPT_PATH]):
            return
        self._floor, swarm = kept.floor, cluster.swarm
        self._trace.say(node.name, "kept changes expired", f"floor={kept.floor}")
        seconds = cluster.now() - self._made_at[kept.floor]
        least_seconds = KEPT_SECONDS / (1.0 + swarm.drift) - TOLERANCE_SECONDS
        if seconds < least_seconds and not (swarm.jumps or swarm.slow_sync):
            raise Violation(f"{node.name} drops kept revision {kept.floor} after {seconds:.3f} s")

    def check(self, node: SimulatedNode) -> None:
        """Reads the node's whole log, as a client would."""
        machine = node.machine.inner
        if machine.numbering.awaits_bump:
            return
        [result] = machine.query([log_body(b"\0", b"\0")])
        _, revision, _, following, rows, stamps = msgpack.unpackb(result)
        if any(newer[1] < older[1] for newer, older in pairwise(stamps)):
            raise Violation(f"the time of {node.name} runs backwards: {stamps}")
        given = {stamp[0]: (stamp[1], stamp[2], stamp[-1]) for stamp in stamps}
        for _, (_, _, _, made, _, _) in rows:
            if given.get(made) != self._stamps[made]:
                raise Violation(
                    f"{node.name} has stamp {given.get(made)} at {made}, not {self._stamps[made]}"
                )
        kept = machine.history.kept.paths.get(KEPT_PATH)
        found: dict[tuple[int, bytes], Any] = {(row[1][3], row[1][0]): row for row in rows}
        for made, key, record in self._model.changes if following is None else ():
            is_kept = kept is not None and made > kept.floor and (key + b"/").startswith(KEPT_PATH + b"/")
            if made <= revision and (is_kept or made > machine.store.compact_revision):
                expected = [self._model.at(key, made - 1), record or [key, b"", 0, made, 0, 0]]
                if found.get((made, key)) != expected:
                    raise Violation(f"{node.name} has row {found.get((made, key))}, expected {expected}")
