"""What all commands of recipes share, and the results of ADD, PUT_TTL and RATE."""

import pytest

from kvstore import protocol
from kvstore.archive import stops
from kvstore.base import codes
from kvstore.base.codes import KEY_RANGE, OK, PERMISSION_DENIED, READS, TREE, WRITES
from kvstore.protocol.history import change_body, version_body, with_message
from kvstore.protocol.locks import place_body
from kvstore.protocol.operations import OPERATIONS
from kvstore.protocol.recipes import FOREIGN_TEXT, refused_rate_body
from kvstore.protocol.users import user_tag_of
from tests.harness.bodies import set_quota_body
from tests.unit.kvstore.state_machine.recipes.plain_recipes import DEAD, LATER
from tests.unit.kvstore.state_machine.recipes.recipe_log import (
    START_MS,
    RecipeLog,
    add,
    body_of,
    done_with,
    enqueue,
    finish,
    put_ttl,
    rate,
    take,
    work,
)
from tests.unit.kvstore.state_machine.transaction_log import compare

BUSY, IDLE = 7, 8  # leases with a claim, and without
CLAIMED = b"100-1-", 5  # the id and token of the job of BUSY
BOTH = READS | WRITES
COMMANDS = {
    "add": add(),
    "put_ttl": put_ttl(),
    "rate": rate(),
    "enqueue": enqueue(b"a", b"b", once=b"m", once_ms=1),
    "take": take(IDLE),
    "finish": finish(BUSY, how=LATER, amount=5),
    "work": work(BUSY, 2, (*CLAIMED, LATER, 5, "")),
    "done_with": done_with(BUSY, *CLAIMED, (codes.PUT_TTL, b"/t", b"v", 10, 0)),
}
each_command = pytest.mark.parametrize("command", COMMANDS.values(), ids=COMMANDS)


def prepare(log, user=0):
    """Without a command of version 6. Each of COMMANDS then changes several keys if it can."""
    for lease in BUSY, IDLE:
        log.do((codes.LEASE_GRANT, 10, lease), user=user)
    for key in b"jobs/100-1-", b"jobs/100-2-", b"jobs-later/000000000000001-999-3-":
        log.put(b"/q/" + key)
    log.put(b"/q/jobs/100-1-/claim", b"", lease=BUSY)
    return log


def test_the_table_has_all_commands():
    assert sorted(command[0] for command in COMMANDS.values()) == sorted(codes.RECIPES)


@each_command
def test_a_command_makes_one_revision_at_which_a_restore_can_stop(command):
    log = prepare(RecipeLog())
    before = log.machine.revision
    log.do(command)
    assert log.machine.revision == before + 1
    assert command[0] in stops._MAY_WRITE


@each_command
def test_a_retry_gets_the_first_result_also_after_a_snapshot(command):
    log = prepare(RecipeLog())
    header = log.open_session(), 1, 1
    first = log.send(command, header)
    log.pass_time(5000)
    for each in log, log.restored():
        assert each.one(body_of(command, header)) == first
        assert (first[0], each.machine.revision) == (OK, first[1])
    assert log.send(add(b"/other"), header)[0] != OK and log.get(b"/other") is None


@each_command
def test_a_message_is_stamped_and_changes_no_result(command):
    plain, told = prepare(RecipeLog()), prepare(RecipeLog())
    result = told.one(with_message(body_of(command), "the reason"))
    assert result == plain.send(command)
    assert told.contents() == plain.contents()
    assert "the reason" in repr(told.ask(change_body(result[1])))


@each_command
@pytest.mark.parametrize("message", ["", "why"])
def test_below_its_version_a_command_changes_as_little_as_on_a_node_that_does_not_know_it(command, message):
    version = OPERATIONS[command[0]].since
    new, old = prepare(RecipeLog(version - 1)), prepare(RecipeLog(version - 1))
    header = new.open_session(), 1, 1
    old.open_session()
    body = with_message(body_of(command, header), message) if message else body_of(command, header)
    assert new.one(body)[0] == codes.UPGRADE_NEEDED
    assert old.one(body_of((99,), header))[0] == codes.BAD_REQUEST
    assert (new.machine.fingerprint(), new.machine.digest()) == (
        old.machine.fingerprint(),
        old.machine.digest(),
    )
    assert new.apply(version_body(version, START_MS), body)[1][0] == OK


# ---------------------------------------------------------------- rights


def folder(rights, name):
    return rights, KEY_RANGE, b"/q/%b/" % name, b"/q/%b0" % name


WORKER = [folder(BOTH, name) for name in (b"jobs", b"jobs-later", b"jobs-tried", b"takers")]
NEEDS = {
    "add": (add(), [(BOTH, TREE, b"/n", b"")]),
    "rate": (rate(), [(BOTH, TREE, b"/r", b"")]),
    "put": (put_ttl(), [(WRITES, TREE, b"/t", b"")]),
    "put with the previous": (put_ttl(flags=codes.PREV_KV), [(BOTH, TREE, b"/t", b"")]),
    "put with a condition": (
        put_ttl(when=[compare("version", b"/c", "=", 0)]),
        [(WRITES, TREE, b"/t", b""), (READS, TREE, b"/c", b"")],
    ),
    "enqueue": (enqueue(b"a"), [folder(WRITES, b"jobs")]),
    "enqueue later": (enqueue(b"a", delay_ms=1), [folder(WRITES, b"jobs-later")]),
    "enqueue once": (COMMANDS["enqueue"], [folder(WRITES, b"jobs"), (BOTH, TREE, b"/q/once/m", b"")]),
    "take": (take(IDLE), WORKER),
    "finish": (finish(BUSY), WORKER),
    "work": (COMMANDS["work"], WORKER),
    "bury in a batch": (
        work(BUSY, 0, (*CLAIMED, DEAD, 1, "")),
        [*WORKER, folder(WRITES, b"dead/jobs"), folder(WRITES, b"dead/jobs-why")],
    ),
    "done with writes": (
        done_with(BUSY, *CLAIMED, (codes.PUT_TTL, b"/t", b"", 9, 0), (codes.DELETE, b"/d", b"", 0)),
        [*WORKER, (WRITES, TREE, b"/t", b""), (WRITES, TREE, b"/d", b"")],
    ),
    "bury": (
        finish(BUSY, how=DEAD),
        [*WORKER, folder(WRITES, b"dead/jobs"), folder(WRITES, b"dead/jobs-why")],
    ),
}


def lesser(rights):
    """Yields the rights without one permission to read or to write."""
    for place, (kinds, *keys) in enumerate(rights):
        for lacking in (each for each in (READS, WRITES) if kinds & each):
            yield rights[:place] + [(kinds & ~lacking, *keys)] * (kinds != lacking) + rights[place + 1 :]


@pytest.mark.parametrize(("command", "rights"), NEEDS.values(), ids=NEEDS)
def test_a_command_needs_each_right_of_its_transaction_and_no_other(command, rights):
    for given in (*lesser(rights), rights):
        log = RecipeLog()
        user = log.add("web", *given)
        prepare(log, user)
        if given is rights:
            assert log.send(command, user=user)[0] == OK
        else:
            assert log.refused(command, user)[0] == PERMISSION_DENIED, given
            assert log.one(user_tag_of(user) + with_message(body_of(command), "why"))[0] == PERMISSION_DENIED


@pytest.mark.parametrize(
    "command",
    [take(IDLE), finish(BUSY), finish(BUSY, ends_lease=1), COMMANDS["work"], done_with(BUSY, *CLAIMED)],
)
def test_a_worker_cannot_use_the_lease_of_another(command):
    log = RecipeLog()
    owner, other = log.add("owner", *WORKER), log.add("other", *WORKER)
    assert prepare(log, owner).refused(command, other)[0] == PERMISSION_DENIED


@pytest.mark.parametrize(
    ("size", "rights"),
    [
        (2, [(READS, TREE, b"/q", b"")]),
        (0, [folder(READS, name) for name in (b"jobs", b"jobs-later", b"takers")]),
    ],
)
def test_a_place_is_told_only_to_a_reader_of_all_that_decides_it(size, rights):
    for given in (*lesser(rights), rights):
        log = RecipeLog()
        code = log.ask(user_tag_of(log.add("web", *given)) + place_body(b"/q", size, 1, 1, 0))[0]
        assert code == (OK if given is rights else PERMISSION_DENIED)


@pytest.mark.parametrize("command", [add(b"/q/n"), put_ttl(b"/q/t"), rate(b"/q/r"), enqueue(b"a")])
def test_a_full_quota_refuses_a_new_key(command):
    log = prepare(RecipeLog())
    log.apply(set_quota_body(0, 0, 0, b"/q", 0, 4))
    before = log.contents()
    assert log.send(command)[0] == codes.SPACE_EXCEEDED
    assert log.contents() == before
    assert not any(log.time_to_live(lease)[1] > 2 for lease in log.ids() if lease > IDLE)


# ---------------------------------------------------------------- counters


@pytest.mark.parametrize(
    ("value", "by", "total"), [(None, 1, 1), (b"", -2, -2), (b" +07\n", 0, 7), (b"%d" % 2**64, 2**64, 2**65)]
)
def test_a_counter_adds_to_the_number_in_its_key(value, by, total):
    log = RecipeLog()
    if value is not None:
        log.put(b"/n", value)
    assert log.do(add(by=by)) == [log.get(b"/n")] == [b"%d" % total]


@pytest.mark.parametrize("value", [b"x", b"1.0", b"1_0", b"1 2", b"--1", b"\xff", b"1" * 601, b" " * 5000])
def test_a_counter_leaves_another_value_alone(value):
    log = RecipeLog()
    log.put(b"/n", value)
    code, text = log.refused(add())
    assert code == codes.BAD_REQUEST and text.startswith("/n" + FOREIGN_TEXT) and len(text) < 300


@pytest.mark.parametrize("sign", [1, -1])
def test_a_counter_has_at_most_600_digits(sign):
    log, most = RecipeLog(), sign * (10**600 - 1)
    assert log.do(add(by=most)) == [b"%d" % most]
    assert log.refused(add(by=sign))[0] == codes.TOO_LARGE
    assert log.refused(add(b"/new", most + sign))[0] == codes.BAD_REQUEST


def test_a_counter_keeps_its_lease():
    log = RecipeLog()
    log.do(put_ttl(b"/n", b"5"))
    [lease] = log.ids()
    assert log.do(add()) == [b"6"]
    assert [log.lease_of(b"/n")] == log.ids() == [lease]


# ---------------------------------------------------------------- puts with a TTL


def test_a_put_with_a_ttl_answers_as_a_transaction():
    log, is_new = RecipeLog(), [compare("version", b"/t", "=", 0)]
    assert log.do(put_ttl(ttl=0, when=is_new)) == [True, [[OK, 2, None]]]
    [lease] = log.ids()
    assert log.time_to_live(lease) == [2, 2, 1, [b"/t"]]
    assert log.do(put_ttl(value=b"new", when=is_new)) == [False, []]
    assert log.ids() == [lease]
    assert log.do(put_ttl(flags=codes.PREV_KV)) == [True, [[OK, 3, [b"/t", b"v", 2, 2, 1, lease]]]]


@pytest.mark.parametrize(
    ("command", "code"),
    [
        (put_ttl(b""), codes.EMPTY_KEY),
        (put_ttl(ttl=9_000_000_001), codes.LEASE_TTL_TOO_LARGE),
        (put_ttl(flags=codes.IGNORE_LEASE), codes.LEASE_PROVIDED),
        (put_ttl(flags=codes.IGNORE_VALUE), codes.VALUE_PROVIDED),
        (put_ttl(value=b"", flags=codes.IGNORE_VALUE), codes.KEY_NOT_FOUND),
        (put_ttl(value=bytes(codes.MAX_PUT_BYTES)), codes.TOO_LARGE),
        (put_ttl(when=[(9, 9, b"/t", b"", 0)]), codes.BAD_REQUEST),
    ],
    ids=range(7),
)
def test_a_refused_put_leaves_no_lease(command, code):
    assert RecipeLog().refused(command)[0] == code


# ---------------------------------------------------------------- rate limits


def test_a_rate_limit_books_or_says_when_to_come_again():
    log = RecipeLog()
    assert [log.do(rate(limit=2)) for _ in range(2)] == [[START_MS, 0]] * 2
    log.pass_time(300)
    revision = log.machine.revision
    assert log.do(rate(limit=2, wait_ms=699)) == log.do(rate(limit=2, wait_ms=700, takes=0)) == [0, 700]
    assert log.machine.revision == revision
    assert log.do(rate(limit=2, wait_ms=700)) == [START_MS + 1000, 700]
    assert log.get(b"/r") == b"-2 %d %d %d" % (START_MS, START_MS, START_MS + 1000)


@pytest.mark.parametrize("value", [b"text", b"1.5", b"-1 x", b"1*", b"1" * 16, b"1 " * 40_000], ids=range(6))
def test_a_rate_limit_leaves_another_value_alone(value):
    log = RecipeLog()
    log.put(b"/r", value)
    code, text = log.refused(rate())
    assert code == codes.BAD_REQUEST and FOREIGN_TEXT in text
    assert log.ask(refused_rate_body(body_of(rate())))[2:] == []


def test_after_a_step_back_of_the_date_a_limit_stands_for_one_period():
    log = RecipeLog()
    log.do(rate())
    log.pass_time(-3_600_000)
    assert log.ask(refused_rate_body(body_of(rate())))[2:] == []  # only the write can move the times
    assert log.do(rate()) == [0, 1000]
    log.pass_time(1000)
    assert log.do(rate()) == [log.now_ms, 0]


def test_a_read_refuses_only_what_the_write_would_refuse_without_a_change():
    log = RecipeLog()
    session, stranger = log.open_session(), log.add("stranger")
    log.do(rate(), (session, 1, 1))
    log.pass_time(1)
    assert log.ask(refused_rate_body(body_of(rate(), (session, 2, 1)))) == log.send(rate()) == [OK, 2, 0, 999]
    left_to_the_log = {
        "a turn within the wait": body_of(rate(wait_ms=999)),
        "a higher limit": body_of(rate(limit=2)),
        "another key": body_of(rate(b"/other")),
        "a turn that is given back": body_of(rate(unused_ms=START_MS)),
        "a retry": body_of(rate(), (session, 1, 1)),
        "an unknown session": body_of(rate(), (session + 99, 1, 1)),
        "another command": protocol.delete_body(0, 0, 0, b"/r"),
        "no command": b"\xc1",
    }
    assert [
        name for name, body in left_to_the_log.items() if log.ask(refused_rate_body(body)) != [OK, 2]
    ] == []
    assert log.ask(user_tag_of(stranger) + refused_rate_body(body_of(rate()))) == [OK, 2]
