"""Who may do what: every operation against every right, and the ways around a right that others left open."""

from typing import Any

import pytest

from kvstore import protocol
from kvstore.base import codes
from kvstore.base.codes import (
    LEASE_KEYS,
    OK,
    PERMISSION_DENIED,
    PREV_KV,
    READS,
    WRITES,
)
from kvstore.protocol import leases
from kvstore.protocol.command_decoding import _READ_CHECKS, _WRITE_CHECKS
from kvstore.protocol.operations import OPERATIONS, Needs
from kvstore.protocol.users import user_body, user_tag_of, users_body
from kvstore.state_machine.authorization import Judge
from raft.state_machine import restore_all
from tests.harness.old_commands import version_bodies
from tests.unit.kvstore.state_machine.rights_table import APP, FOREIGN_LEASE, RIGHTS, TABLE, Asker
from tests.unit.kvstore.state_machine.user_log import UserLog

OWN_READS = {codes.MAY, codes.REMEMBERED, codes.REFUSED_RATE}


class World:
    """A store with keys, sessions and leases of root and of each user. Owned by a test."""

    def __init__(self) -> None:
        self.log = UserLog()
        self.log.apply(*version_bodies(codes.CLUSTER_VERSION, 1000))
        mark = user_tag_of(self.log.add("stranger"))
        self.log.apply(mark + leases.grant_body(0, 0, 0, 60, FOREIGN_LEASE))
        self.log.put(b"/app/a")
        self.log.put(b"/b", lease=FOREIGN_LEASE)
        self.users = {name: self.log.add(name, *rights) for name, rights in RIGHTS.items()}
        self.sessions: dict[str, int] = {}
        for name, number in self.users.items():
            assert self.write(name, leases.grant_body(0, 0, 0, 60, 1000 + number))[0] == OK
            self.sessions[name] = self.write(name, protocol.open_session_body(b"%016d" % number))[2]

    def write(self, name: str, body: bytes) -> list[Any]:
        [result] = self.log.apply(user_tag_of(self.users[name]) + body)
        found: list[Any] = result
        return found

    def read(self, name: str, body: bytes) -> list[Any]:
        return self.log.ask(user_tag_of(self.users[name]) + body)


def test_each_row_has_a_judge_unless_only_a_leader_proposes_it() -> None:
    of_users = {code for code, row in OPERATIONS.items() if row.needs is not Needs.LEADER}
    assert Judge(None).judges.keys() == of_users | OWN_READS


def test_the_table_has_every_operation() -> None:
    known = _WRITE_CHECKS.keys() | _READ_CHECKS.keys() | OWN_READS
    assert {row.operation for row in TABLE.values()} == known


@pytest.mark.parametrize("what", TABLE)
def test_each_operation_needs_its_right(what: str) -> None:
    operation, body, allowed = TABLE[what]
    is_read = operation not in _WRITE_CHECKS
    found = set()
    for name in RIGHTS:
        world = World()
        asker = Asker(name, 1000 + world.users[name], world.sessions[name])
        before = world.log.machine.digest()
        result = (world.read if is_read else world.write)(name, body(asker))
        assert result[0] in (OK, PERMISSION_DENIED), result
        if result[0] == OK:
            found.add(name)
        else:
            assert result[1].startswith(f"{name} may not ")
            assert world.log.machine.digest() == before, "a refused command changes nothing"
    assert found == allowed


def test_root_may_do_everything() -> None:
    for _, body, _ in TABLE.values():
        world = World()
        raw = body(Asker("admin", 1000 + world.users["admin"], world.sessions["admin"]))
        results = [world.log.ask(raw), world.log.apply(raw)[0]]
        assert OK in [result[0] for result in results]


# ---------------------------------------------------------------- sessions and leases of others


def test_the_session_of_another_user_is_as_if_there_were_none() -> None:
    world = World()
    session = world.sessions["owner"]
    put = protocol.put_body(session, 1, 1, b"/app/a", b"mine", flags=PREV_KV)
    assert world.write("owner", put)[0] == OK
    before = world.log.machine.digest()
    for name in ("autopilot", "reader"):
        for body in (
            put,  # to read its result
            protocol.put_body(session, 2, 1, b"/app/a", b"theirs"),  # to use up a sequence
            protocol.close_session_body(session, 3, 1),
        ):
            assert world.write(name, body)[0] == protocol.SESSION_EXPIRED
        remembered = protocol.remembered_body(session, 1, b"\x91\x00")
        assert world.read(name, remembered)[0] == protocol.SESSION_EXPIRED
        nonce = protocol.open_session_body(b"%016d" % world.users["owner"])
        assert world.write(name, nonce)[0] == PERMISSION_DENIED
    assert world.log.machine.digest() == before
    assert world.write("owner", put)[2][1] == b"v", "the first result"


def test_root_acts_for_a_user_in_its_own_session_and_no_key_can() -> None:
    """Gateways mark bodies with the number of a key, so that of a user comes from root."""
    world = World()
    session = world.log.open_session()
    world.users["key"] = world.log.change(codes.ADD_KEY, "owner", b"1", b"k" * 32)[2]
    for first, name, code in ((1, "owner", OK), (101, "key", protocol.SESSION_EXPIRED)):
        put = protocol.put_body(session, first, 1, b"/app/a", b"")
        assert world.write(name, put)[0] == code
        assert world.read(name, protocol.remembered_body(session, 999, b"\x91\x00"))[0] == code
        mark = user_tag_of(world.users[name])
        puts = [mark + protocol.put_body(session, first + more, 1, b"/app/a", b"") for more in range(1, 30)]
        assert {result[0] for result in world.log.apply(*puts)} == {code}


def test_a_client_of_etcd_goes_on_with_the_lease_of_before_its_login() -> None:
    """Root granted it. An owner of a key may not use it, and nobody may end it."""
    world = World()
    world.log.apply(leases.grant_body(0, 0, 0, 60, 5))
    world.users["key"] = world.log.change(codes.ADD_KEY, "owner", b"1", b"k" * 32)[2]
    for name, code in (("owner", OK), ("key", PERMISSION_DENIED)):
        assert world.write(name, protocol.put_body(0, 0, 0, b"/app/a", b"", lease=5))[0] == code
        assert world.write(name, leases.keepalive_body([5]))[0] == code
        assert world.read(name, leases.time_to_live_body(5))[0] == code
        assert world.write(name, leases.revoke_body(0, 0, 0, 5))[0] == PERMISSION_DENIED


def test_a_lease_shows_its_owner_only_the_keys_that_it_may_read() -> None:
    world = World()
    lease = 1000 + world.users["owner"]
    for key in (b"/app/mine", b"/billing/secret"):
        world.log.put(key, lease=lease)
    body = leases.time_to_live_body(lease, LEASE_KEYS)
    assert world.read("owner", body)[4:] == [2, [b"/app/mine"]]
    assert world.read("admin", body)[4:] == [2, [b"/app/mine", b"/billing/secret"]]


def test_the_refusal_of_the_keys_of_a_lease_names_none_of_them() -> None:
    world = World()
    world.log.apply(leases.grant_body(0, 0, 0, 10, 5))
    world.log.put(b"/billing/secret", lease=5)
    code, text = world.read("owner", leases.time_to_live_body(5, LEASE_KEYS))
    assert code == PERMISSION_DENIED and "lease 5" in text and "secret" not in text


def test_many_puts_in_the_session_of_another_user_are_refused_too() -> None:
    world = World()
    mark = user_tag_of(world.users["autopilot"])
    for session, code in (
        (world.sessions["owner"], protocol.SESSION_EXPIRED),
        (world.sessions["autopilot"], OK),
    ):
        puts = [mark + protocol.put_body(session, number, 1, b"/app/a", b"") for number in range(1, 40)]
        assert {result[0] for result in world.log.apply(*puts)} == {code}


def test_a_user_that_is_added_again_has_no_sessions_and_leases_of_before() -> None:
    world = World()
    lease = 1000 + world.users["owner"]
    assert world.log.change(codes.REMOVE_USER, "owner")[0] == OK
    world.users["owner"] = world.log.add("owner", (READS | WRITES, *APP))
    assert world.write("owner", leases.revoke_body(0, 0, 0, lease))[0] == PERMISSION_DENIED
    put = protocol.put_body(world.sessions["owner"], 1, 1, b"/app/a", b"")
    assert world.write("owner", put)[0] == protocol.SESSION_EXPIRED


# ---------------------------------------------------------------- rights that change


def test_a_removal_holds_for_every_write_behind_it() -> None:
    """Also for those that are applied together with it."""
    world = World()
    mark, session = user_tag_of(world.users["owner"]), world.sessions["owner"]
    puts = [mark + protocol.put_body(session, number, 1, b"/app/a", b"") for number in range(1, 121)]
    revoke = user_body(0, 0, 0, codes.REVOKE, "owner", WRITES, *APP)
    remove = user_body(0, 0, 0, codes.REMOVE_USER, "owner")
    results = world.log.apply(*puts[:40], revoke, *puts[40:80], remove, *puts[80:])
    codes_of = [result[0] for result in results]
    assert codes_of == [OK] * 41 + [PERMISSION_DENIED] * 40 + [OK] + [PERMISSION_DENIED] * 40
    assert world.read("owner", protocol.range_body(b"/app/a"))[0] == PERMISSION_DENIED


def test_a_retry_gets_its_first_result_though_the_right_is_gone() -> None:
    """Otherwise a client would take a write for refused that was applied."""
    world = World()
    session = world.sessions["owner"]
    first = protocol.put_body(session, 1, 1, b"/app/a", b"1")
    second = protocol.put_body(session, 2, 1, b"/app/a", b"2")
    assert world.write("owner", first)[0] == OK
    world.log.change(codes.REVOKE, "owner", WRITES, *APP)
    assert world.write("owner", first)[0] == OK
    assert world.write("owner", second)[0] == PERMISSION_DENIED
    world.log.change(codes.GRANT, "owner", WRITES, *APP)
    assert world.write("owner", second)[0] == PERMISSION_DENIED, "nor is a refused one applied later"


def test_a_key_acts_for_its_user_until_it_is_removed() -> None:
    world = World()
    world.users["key"] = world.log.change(codes.ADD_KEY, "owner", b"1", b"k" * 32)[2]
    put = protocol.put_body(world.sessions["owner"], 1, 1, b"/app/a", b"")
    assert world.write("key", put)[0] == OK
    world.log.change(codes.REMOVE_KEY, "owner", b"1")
    assert world.write("key", put)[0] == PERMISSION_DENIED
    assert world.read("key", protocol.range_body(b"/app/a"))[0] == PERMISSION_DENIED
    assert world.write("owner", put)[0] == OK


def test_replay_and_a_snapshot_leave_the_same_owners() -> None:
    world, other = World(), World()
    restored = UserLog()
    restore_all(restored.machine, world.log.machine.snapshot())
    assert restored.machine.digest() == other.log.machine.digest()
    assert restored.machine.fingerprint() == other.log.machine.fingerprint()
    other.log = restored
    lease = 1000 + world.users["owner"]
    assert other.write("operator", leases.revoke_body(0, 0, 0, lease))[0] == OK
    assert (
        other.write("owner", leases.revoke_body(0, 0, 0, 1000 + world.users["reader"]))[0]
        == PERMISSION_DENIED
    )
    put = protocol.put_body(world.sessions["owner"], 1, 1, b"/app/a", b"")
    assert [other.write(name, put)[0] for name in ("autopilot", "owner")] == [protocol.SESSION_EXPIRED, OK]


# ---------------------------------------------------------------- marks


def test_passwords_are_shown_only_to_those_who_may_change_them() -> None:
    world = World()
    world.log.change(codes.SET_PASSWORD, "owner", b"salted")
    assert world.read("owner", users_body("owner"))[4][0][5] == b""
    assert world.read("admin", users_body("owner"))[4][0][5] == b"salted"


def test_a_broken_mark_is_refused() -> None:
    world = World()
    put = protocol.put_body(0, 0, 0, b"/b", b"")
    owner, admin = user_tag_of(world.users["owner"]), user_tag_of(world.users["admin"])
    tick = leases.tick_body(9000, 1)
    before = world.log.machine.digest()
    for body in (
        *(owner[:length] for length in range(2, 11)),
        owner + admin + put,
        owner + user_tag_of(0) + put,
        owner + tick,
        admin + tick,
        user_tag_of(0) + put,
        user_tag_of(1 << 63) + put,
        admin + admin,
    ):
        assert world.log.apply(body)[0][0] in (protocol.BAD_REQUEST, PERMISSION_DENIED)
        assert world.log.ask(body)[0] in (protocol.BAD_REQUEST, PERMISSION_DENIED)
    assert world.log.machine.digest() == before


def test_without_users_a_mark_is_malformed_as_it_was_for_older_nodes() -> None:
    log = UserLog()
    body = user_tag_of(5) + protocol.put_body(0, 0, 0, b"a", b"")
    assert log.apply(body)[0][0] == log.ask(body)[0] == protocol.BAD_REQUEST
