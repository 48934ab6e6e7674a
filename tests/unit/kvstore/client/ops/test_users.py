"""`client.users`: which commands each method sends."""

import pytest

from kvstore.base import codes
from kvstore.client import BadRequest, Right, User, UserChange, UserNotFound
from kvstore.client.ops.users import Users, rights_of
from tests.unit.kvstore.client.pretended_members import Cluster


def users_of(cluster: Cluster) -> Users:
    return Users(cluster.carry_out)


def test_a_user_is_added_with_its_rights() -> None:
    cluster = Cluster()
    added = users_of(cluster).add(
        "web", read="/app/", write=["/app/web", b"logs"], read_prefix="x", operate=True
    )
    assert added == UserChange(9, 21, True)
    reads, writes = codes.READS, codes.READS | codes.WRITES
    assert cluster.commands == [
        [codes.ADD_USER, b"web"],
        [codes.GRANT, b"web", reads, codes.TREE, b"/app", b""],
        [codes.GRANT, b"web", reads, codes.KEY_RANGE, b"x", b"y"],
        [codes.GRANT, b"web", writes, codes.TREE, b"/app/web", b""],
        [codes.GRANT, b"web", writes, codes.TREE, b"/logs", b""],
        [codes.GRANT, b"web", codes.OPERATES, codes.NO_KEYS, b"", b""],
    ]


def test_every_other_change_is_one_command() -> None:
    cluster = Cluster()
    users = users_of(cluster)
    users.revoke("web", admin=True)
    users.include("web", "readers")
    users.exclude("web", "readers")
    users.add_key("web", "host-a", bytes(32))
    users.remove_key("web", "host-a")
    users.set_password("web", "scrypt:2:8:1:c2FsdA==:aGFzaA==")
    with pytest.raises(BadRequest, match="no hash") as refused:
        users.set_password("web", "in-clear")
    assert "in-clear" not in str(refused.value)
    users.require_login(required=False)
    users.remove("web")
    assert cluster.commands == [
        [codes.REVOKE, b"web", codes.ADMINISTERS, codes.NO_KEYS, b"", b""],
        [codes.INCLUDE, b"web", b"readers"],
        [codes.EXCLUDE, b"web", b"readers"],
        [codes.ADD_KEY, b"web", b"host-a", bytes(32)],
        [codes.REMOVE_KEY, b"web", b"host-a"],
        [codes.SET_PASSWORD, b"web", b"scrypt:2:8:1:c2FsdA==:aGFzaA=="],
        [codes.SET_LOGIN, b"", 0],
        [codes.REMOVE_USER, b"web"],
    ]


def test_users_are_listed_and_shown() -> None:
    cluster = Cluster()
    right = [codes.READS, codes.TREE, b"/app", b""]
    cluster.listed = [[b"web", 12, [right], [b"readers"], [[13, b"host-a", bytes(32)]], b""]]
    listed = users_of(cluster).list()
    assert (listed.users_revision, listed.must_log_in) == (4, False)
    [user] = listed.users
    assert user == users_of(cluster).show("web")
    assert (user.rights, user.includes, user.keys[0].label) == ((Right(*right),), ("readers",), "host-a")
    with pytest.raises(UserNotFound, match="'other'"):
        users_of(cluster).show("other")


def test_a_user_is_printed_without_the_hash_of_its_password() -> None:
    shown = repr(User("web", 4, (), (), (), b"salted"))
    assert shown == "User(name='web', number=4, rights=(), includes=(), keys=(), password=b'...')"


def test_wrong_arguments_are_refused_before_anything_is_sent() -> None:
    cluster = Cluster()
    users = users_of(cluster)
    with pytest.raises(TypeError, match="'reads' is no right"):
        users.add("web", reads="/app")  # type: ignore[call-arg]
    with pytest.raises(TypeError, match="no right is named"):
        users.grant("web")
    with pytest.raises(TypeError, match="public_key"):
        users.add_key("web", "host-a", bytes(31))
    with pytest.raises(BadRequest, match="1 to 255 bytes"):
        users.remove("")
    assert cluster.commands == cluster.asked_nodes == []
    assert rights_of({"write": ("/a", "a/"), "admin": False}) == [Right(3, codes.TREE, b"/a", b"")]
