"""A node tells the revision of the users before its events, so that a proxy need not ask for it."""

from types import SimpleNamespace

from kvstore import protocol
from kvstore.base.codes import ADD_USER, USERS_TOPIC
from kvstore.etcd.identity import Logins
from kvstore.protocol.users import user_body
from kvstore.protocol.watch import decode_users_note, stream_topic
from kvstore.state_machine.state_machine import StoreMachine
from raft.actor_messages import Committed
from raft.applier.applier_actor import WATCH_PORT
from tests.harness.fake_dependencies import lone_applier
from tests.unit.raft.lone_actor import Surroundings

PUT = protocol.put_body(0, 0, 0, b"/a", b"")
STREAM = stream_topic(b"/a", b"")


def test_the_note_comes_before_the_events_and_has_every_change_of_users_before_them(monkeypatch):
    world, published = Surroundings(lone_applier(StoreMachine.offline())), []
    world.start()
    monkeypatch.setattr(world.actor, "publish", lambda port, parts: published.append(parts))

    def after(first_index, *bodies):
        published.clear()
        world.tell(Committed(first_index, list(bodies), [], []))
        return [decode_users_note(parts[1]) if parts[0] == USERS_TOPIC else parts[0] for parts in published]

    world.actor.receive_frames(WATCH_PORT, [(b"", b"\1" + STREAM)])
    assert after(1, PUT) == [STREAM]
    world.actor.receive_frames(WATCH_PORT, [(b"", b"\1" + USERS_TOPIC)])
    assert after(2, PUT) == [(0, 3), STREAM]
    assert after(3, user_body(0, 0, 0, ADD_USER, "ann"), PUT) == [(3, 4), STREAM]
    world.actor.receive_frames(WATCH_PORT, [(b"", b"\0" + USERS_TOPIC)])
    assert after(5, PUT) == [STREAM]


def test_a_proxy_takes_a_note_only_if_it_knows_these_users():
    logins = Logins(SimpleNamespace(lowlevel=SimpleNamespace(keys=None)), needs_login=True)
    logins.revision = 5
    logins.hear(5, 20)
    logins.hear(6, 30)
    assert logins.store_revision == 20
