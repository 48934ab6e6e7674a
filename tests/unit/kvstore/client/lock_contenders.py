"""Contenders for locks and what is like them, step by step on a store: no client, no socket, no time."""

from typing import Any

from kvstore import protocol
from kvstore.base.codes import CLUSTER_VERSION, TURN, WAIT
from kvstore.client.locks.line import Contender, ContenderMaker
from kvstore.client.ops.txn import Tree, TxnResult, transaction_call
from kvstore.client.results import decode_history
from kvstore.client.steps import Ask, Change, Send
from kvstore.errors import Overloaded, RequestFailed, error_of_result
from kvstore.protocol import leases
from kvstore.protocol.locks import UNCLAIMED, WAITING
from tests.harness.old_commands import version_bodies
from tests.unit.kvstore.state_machine.machine_log import Log

NAME = b"/locks/report"
TTL_SECONDS = 10.0


class Store(Log):
    """What clients would ask it for."""

    waits_for_turns = False  # as a full node, so that the tests of watches can count wakes

    def __init__(self) -> None:
        super().__init__()
        self.apply(*version_bodies(CLUSTER_VERSION, 1))

    def commit(self, tree: Tree) -> TxnResult:
        found: TxnResult = self.answer(Ask(transaction_call(tree), None))
        return found

    def answer(self, step: Ask) -> Any:
        call = step.call
        if call.kind == WAIT and call.body[1] == TURN and not self.waits_for_turns:
            raise Overloaded("this node has no room to wait")
        write = call.encode
        result = self.ask(call.body) if write is None else self.apply(write(0, 0, 0, flags=0))[0]
        if result[0] != protocol.OK:
            raise error_of_result(result)
        return call.decode(result)

    def has_changed(self, change: Change) -> bool:
        """What a watch would tell."""
        span = protocol.prefix_range(change.key) if change.is_prefix else (change.key, b"")
        start = change.start_revision
        body = protocol.watch_history_body(*span, start_revision=start, limit_bytes=1 << 20)
        batches = decode_history(self.ask(body)).batches
        seen = [batch for batch in batches if change.puts or any(event.is_delete for event in batch.events)]
        return any(map(change.is_in, seen))

    def revoke(self, lease: int) -> None:
        assert self.apply(leases.revoke_body(0, 0, 0, lease))[0][0] == protocol.OK

    def keys(self) -> list[bytes]:
        """Of the line, in order of their creation."""
        found = self.ask(protocol.range_body(*protocol.prefix_range(NAME + b"/")))[4]
        return [item[0] for item in sorted(found, key=lambda item: item[2])]


class Stepper:
    """One client's part; what it is told comes from the store. Owned by its test."""

    def __init__(
        self,
        store: Store,
        seconds_left: float = 60.0,
        name: bytes = NAME,
        make_contender: ContenderMaker = Contender,
    ) -> None:
        [[_, _, self.id, _]] = store.apply(leases.grant_body(0, 0, 0, 10, 0))
        self.store = store
        self.seconds = TTL_SECONDS  # that are left of its lease, as it knows
        self.contender = make_contender(name, b"", self, 5.0)
        self.holds = False
        self.steps = self.contender.wait_for_turn(lambda: seconds_left)
        self.step: Ask | Change | None = next(self.steps)

    def remaining(self) -> float:
        return self.seconds

    def go_on(self) -> bool:
        """Its next step; False if it has to wait."""
        if isinstance(self.step, Ask):
            try:
                answer = self.store.answer(self.step)
            except (RequestFailed, Overloaded) as error:
                self.step = self.steps.throw(error)
            else:
                if self.step.call.kind == WAIT and answer[1] in (WAITING, UNCLAIMED):
                    return False  # the node keeps the request
                self._send(answer)
            return True
        if isinstance(self.step, Send):
            self._send([self.store.answer(Ask(call, None)) for call in self.step.calls])
            return True
        if self.step is None or not self.store.has_changed(self.step):
            return False
        self._send(True)
        return True

    def go_as_far_as_it_can(self) -> None:
        while self.go_on():
            pass

    def _send(self, answer: Any) -> None:
        try:
            self.step = self.steps.send(answer)
        except StopIteration:
            self.step, self.holds = None, True
