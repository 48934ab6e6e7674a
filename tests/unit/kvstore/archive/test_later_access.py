"""A restored moment gives back no access that was taken away later, and keeps all other."""

import pytest

from kvstore.archive.errors import NoLoginLeft
from kvstore.archive.later_access import Later, take_back_access
from kvstore.archive.replay import Replay
from kvstore.archive.restore import moment_of
from kvstore.base.codes import (
    ADD_USER,
    ADMINISTERS,
    EXCLUDE,
    GRANT,
    INCLUDE,
    NO_KEYS,
    READS,
    REMOVE_USER,
    REVOKE,
    SET_LOGIN,
    SET_PASSWORD,
    TREE,
    WRITES,
)
from kvstore.protocol.users import Right, User, user_body
from kvstore.state_machine.users import Users
from tests.unit.kvstore.archive.world import World

ADMIN = Right(ADMINISTERS, NO_KEYS, b"", b"")


def write(path):
    return Right(READS | WRITES, TREE, path, b"")


def read(path):
    return Right(READS, TREE, path, b"")


def change(action, name, *arguments):
    return user_body(0, 0, 0, action, name, *arguments)


def restored(before, later, **options):
    world = World()
    world.write(change(ADD_USER, "web"), change(ADD_USER, "role"), change(GRANT, "role", *write(b"/r")))
    world.write(*before)
    world.work()
    world.save()
    revision = world.machine.revision
    world.work()
    world.write(*later)
    world.save()
    return moment_of(Replay(world.storage), revision, **options)


def restored_web(before, later, **options):
    return restored(before, later, **options).rebuilt.machine.users.named("web")[0]


@pytest.mark.parametrize(
    ("then", "later", "kept"),
    [
        ([write(b"/shop"), read(b"/public")], [read(b"/public")], [read(b"/public")]),
        ([write(b"/shop")], [read(b"/shop")], [read(b"/shop")]),
        ([write(b"/shop")], [write(b"/shop/web"), write(b"/new")], [write(b"/shop/web")]),
        ([ADMIN], [read(b"/shop")], [read(b"/shop")]),
        ([write(b"/shop/web")], [write(b"/shop")], [write(b"/shop/web")]),
        ([read(b"/shop")], [ADMIN], [read(b"/shop")]),
    ],
)
def test_a_user_keeps_what_it_may_do_both_then_and_later(then, later, kept):
    changes = [change(REVOKE, "web", *each) for each in then] + [
        change(GRANT, "web", *each) for each in later
    ]
    assert list(restored_web([change(GRANT, "web", *each) for each in then], changes).rights) == kept


@pytest.mark.parametrize(
    ("later", "kept"),
    [
        ([change(EXCLUDE, "web", b"role")], ((), ())),
        ([change(GRANT, "role", *write(b"/new"))], ((), ("role",))),
        ([change(REMOVE_USER, "role"), change(GRANT, "web", *write(b"/r"))], ((write(b"/r"),), ())),
    ],
)
def test_rights_of_a_role_count_like_own_ones(later, kept):
    web = restored_web([change(INCLUDE, "web", b"role")], later)
    assert (web.rights, web.includes) == kept


@pytest.mark.parametrize(
    ("then", "later", "keeps_users", "kept"),
    [
        (b"old", b"new", False, b""),
        (b"old", b"old", False, b"old"),
        (b"old", b"", False, b""),
        (b"", b"new", False, b""),
        (b"old", b"new", True, b"old"),
    ],
)
def test_neither_version_of_a_replaced_password_works(then, later, keeps_users, kept):
    before, changes = [change(SET_PASSWORD, "web", then)], [change(SET_PASSWORD, "web", later)]
    assert restored_web(before, changes, keeps_users=keeps_users).password == kept


def test_a_replaced_password_is_named_and_locks_out_no_last_login():
    before = [change(SET_PASSWORD, "web", b"old"), change(SET_LOGIN, "", 1)]
    later = [change(SET_PASSWORD, "web", b"new")]
    with pytest.raises(NoLoginLeft, match=r"web.*--keep-users.*a moment after"):
        restored(before, later)
    assert restored_web(before, later, keeps_users=True).password == b"old"
    said = " ".join(restored([*before, change(SET_PASSWORD, "role", b"other")], later).warnings)
    assert "replaced later: web." in said and "assent user password NAME" in said


def test_a_cluster_that_went_back_takes_away_only_what_it_had():
    def web(password, *rights):
        return [User("web", 1, rights, (), (), password)]

    users = Users()
    users.change(1, ADD_USER, "web", [])
    users.change(2, SET_PASSWORD, "web", [b"new"])
    for right in (write(b"/revoked"), write(b"/unknown")):
        users.change(3, GRANT, "web", list(right))
    take_back_access(users, 4, users.frozen(), [Later(web(b"old"), web(b"old", write(b"/revoked")))])
    assert users.frozen() == web(b"new", write(b"/unknown"))
