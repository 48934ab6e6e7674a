"""The memory policy, without an applier."""

from types import SimpleNamespace

import pytest

from kvstore import protocol
from kvstore.gateway.alarms.space_alarm import SpaceAlarm
from kvstore.node.memory_policy import HASTE, LARGE_DEBT, MIN_DROPPED_BYTES, PAY_SECONDS, MemoryPolicy
from kvstore.process.memory_limit import Memory
from kvstore.state_machine.state_machine import StoreMachine

MIB = 1 << 20
AMPLE, LAST = Memory(100 * MIB, 924 * MIB), Memory(1023 * MIB, MIB)


def policy_with(memory, machine, now=float):
    return MemoryPolicy(machine, now, SimpleNamespace(read=lambda: memory), SpaceAlarm("a"))


@pytest.mark.parametrize(("memory", "debt"), [(AMPLE, 0), (LAST, HASTE * LARGE_DEBT)])
def test_only_a_large_debt_in_little_memory_is_multiplied(memory, debt):
    policy = policy_with(memory, machine := StoreMachine.offline())
    policy.note_applied(LARGE_DEBT - 1)
    policy.note_applied(LARGE_DEBT)
    assert machine.sweeper.debt == debt


@pytest.mark.parametrize(("memory", "goes_on"), [(AMPLE, True), (LAST, False)])
def test_entries_wait_long_for_a_sweep_only_with_the_last_memory(memory, goes_on):
    machine, times = SimpleNamespace(sweeper=SimpleNamespace(debt=1, pay=lambda _: False)), [1.0]
    policy, snapshots = policy_with(memory, machine, lambda: times[-1]), SimpleNamespace(is_holding=False)
    assert not policy.pay_debt(snapshots, lambda: True)
    times.append(1.0 + PAY_SECONDS)
    assert policy.pay_debt(snapshots, lambda: True) is goes_on


def test_a_dropped_store_counts_until_the_restore():
    policy = policy_with(LAST, machine := StoreMachine.offline())
    assert policy.may_keep_store()
    machine.apply(1, [protocol.put_body(0, 0, 0, b"k", bytes(MIN_DROPPED_BYTES))])
    assert not policy.may_keep_store()
    policy.drop_store()
    assert policy.stored_bytes() >= MIN_DROPPED_BYTES > machine.stored_bytes
    policy.note_restored()
    assert policy.stored_bytes() == machine.stored_bytes
