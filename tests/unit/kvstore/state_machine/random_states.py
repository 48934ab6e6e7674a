"""State machines that random commands fill, and their copies from snapshots."""

from random import Random

from kvstore import protocol
from kvstore.state_machine.state_machine import StoreMachine
from raft.state_machine import restore_all


def random_body(chance: Random, sessions: int) -> bytes | None:
    key = b"/%d" % chance.randrange(60)
    session_id = chance.randrange(1, sessions + 2)
    sequence = chance.randrange(1, 40)
    acknowledged = chance.randrange(sequence)
    kind = chance.randrange(10)
    if kind == 0:
        return None
    if kind == 1:
        return protocol.open_session_body(b"%016d" % chance.randrange(sessions))
    if kind == 2:
        return protocol.close_session_body(session_id, 1, 0) if chance.random() < 0.1 else b"junk"
    if kind == 3:
        return protocol.delete_body(session_id, sequence, acknowledged, key, b"/9", flags=protocol.PREV_KV)
    if kind < 6:
        return protocol.put_body(0, 0, 0, key, chance.randbytes(chance.randrange(3000)))
    return protocol.put_body(session_id, sequence, acknowledged, key, b"v" * chance.randrange(20))


def fresh() -> StoreMachine:
    return StoreMachine.offline()


def restored(content: list[bytes]) -> StoreMachine:
    machine = fresh()
    restore_all(machine, content)
    return machine
