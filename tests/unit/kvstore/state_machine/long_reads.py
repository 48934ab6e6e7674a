"""Reads that the state machine answers in several pieces."""

import msgpack

from kvstore.state_machine.state_machine import StoreMachine
from raft.state_machine import LongAnswer
from tests.unit.kvstore.state_machine.machine_log import Log

ALL = (b"\0", b"\0")


def filled(count: int) -> Log:
    log = Log()
    for number in range(count):
        log.put(b"k%05d" % number)
    return log


def long_answer(machine: StoreMachine, body: bytes) -> LongAnswer:
    [answer] = machine.begin_query([body])
    assert not isinstance(answer, bytes)
    return answer


def begun(machine: StoreMachine, body: bytes) -> LongAnswer:
    """Behind its first piece, after the step which found out that one is not enough."""
    answer = long_answer(machine, body)
    assert next(answer) is None and next(answer) is None
    return answer


def finish(answer: LongAnswer) -> list[object]:
    found: list[object] = msgpack.unpackb(next(result for result in answer if result is not None))
    return found


def keys(result: list[object]) -> list[bytes]:
    assert isinstance(result[4], list)
    return [record[0] for record in result[4]]
