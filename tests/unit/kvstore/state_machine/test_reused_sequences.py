"""From cluster version 5 on, a remembered result is only for its own command."""

from random import Random

import msgpack
import pytest

from kvstore import protocol
from kvstore.base import codes
from kvstore.gateway.alarms.space_alarm import _read_instead_of
from kvstore.protocol.command_checksum import command_checksum
from kvstore.protocol.leases import grant_body
from kvstore.protocol.transaction_encoding import encode_list, transaction_body
from kvstore.state_machine.sessions import REUSED
from tests.harness.old_commands import version_bodies
from tests.unit.kvstore.state_machine.machine_log import Log
from tests.unit.kvstore.state_machine.random_states import restored

ERROR = msgpack.unpackb(REUSED)


def claim_body(session, sequence, below, key):
    absent = encode_list([(codes.COMPARE_CREATE, codes.EQUAL, key, b"", 0)])
    return transaction_body(session, sequence, below, absent, encode_list([(codes.PUT, key, b"", 0, 0)]), b"")


WRITES = {
    "key": lambda *head, text: protocol.put_body(*head, text, b""),
    "value": lambda *head, text: protocol.put_body(*head, b"k", text),
    "delete": lambda *head, text: protocol.delete_body(*head, text),
    "claim": lambda *head, text: claim_body(*head, text),
    "grant": lambda *head, text: grant_body(*head, len(text)),
}


def at_version(version):
    log = Log()
    log.apply(*version_bodies(version, 1000))
    return log, log.open_session()


@pytest.mark.parametrize("count", [1, 200], ids=["alone", "in a run"])
@pytest.mark.parametrize("kind", WRITES)
def test_another_command_gets_an_error_and_a_retry_its_result(kind, count):
    log, session = at_version(5)
    write, sequences = WRITES[kind], range(1, count + 1)
    results = log.apply(*(write(session, each, 1, text=b"mine") for each in sequences))
    retries = [write(session, each, each, text=b"mine") for each in sequences]
    others = [write(session, each, 1, text=b"theirs") for each in sequences]
    revision = log.machine.revision
    for machine in (log.machine, restored(log.machine.snapshot())):
        log.machine = machine
        assert log.apply(*others) == [ERROR] * count
        assert log.apply(*retries) == results
        assert log.machine.revision == revision
        # So answers a node that has no room.
        assert log.ask(_read_instead_of(others[0], b"")) == ERROR
        assert log.ask(_read_instead_of(retries[0], b"")) == results[0]


def test_results_from_before_the_raise_follow_the_old_rule():
    log, session = at_version(4)
    first, other = (protocol.put_body(session, 1, 1, key, b"") for key in (b"a", b"b"))
    [result] = log.apply(first)
    assert log.apply(other) == [result]
    log.apply(*version_bodies(5, 2000))
    assert log.apply(first, other) == [result, result]


@pytest.mark.parametrize("step", [1, 2, 50])
def test_a_snapshot_has_the_checksums_of_its_moment_and_they_go_with_their_results(step):
    log, session = at_version(5)
    log.apply(claim_body(session, 1, 1, b"a"))
    slices, digest = log.machine.snapshot(), log.machine.digest()
    log.apply(*(claim_body(session, each, max(1, each - each % step), b"b") for each in range(2, 101)))
    assert restored(slices).digest() == digest
    assert [*log.machine.sessions._sessions[session].checksums] == [100]


def test_the_checksum_ignores_the_three_numbers_however_they_are_encoded():
    chance = Random(1)
    usual = protocol.put_body(1, 1, 1, b"k", b"v")
    ones = [b"\x01", *(bytes([0xCC + at]) + (1).to_bytes(1 << at % 4, "big") for at in range(8))]
    for _ in range(200):
        head = chance.choice([b"\x98", b"\xdc\0\x08", b"\xdd\0\0\0\x08"])
        body = head + b"".join(chance.choices(ones, k=3)) + usual[4:]
        assert msgpack.unpackb(body) == msgpack.unpackb(usual)
        assert command_checksum(body) == command_checksum(usual)
