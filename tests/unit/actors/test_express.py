"""Messages that must not wait for what is large: they have a connection of their own."""

from dataclasses import dataclass

from actors import Actor, Address, System, SystemClock
from tests.unit.actors.proxy import Proxy
from tests.unit.actors.world import CLUSTER_ID, Note, Recorder, SocketWorld, World, make_codec, pump

MEBIBYTE = 1 << 20


@dataclass(slots=True)
class Sign:
    """A message that is express."""

    number: int


def make_system(world: World, name: str) -> tuple[System, Recorder]:
    codec = make_codec()
    codec.register(3, Sign, remote=True, is_express=True)
    system = System(name, world.transport(), SystemClock(), codec, cluster_id=CLUSTER_ID)
    recorder = Recorder("recorder")
    system.add(recorder)
    system.open_peer_port("tcp://127.0.0.1:0")
    return system, recorder


def send(actor: Actor, *messages: object) -> None:
    for message in messages:
        actor.send(Address("n2", "recorder"), message)
    actor.flush()


def test_what_is_express_overtakes_what_is_large(sockets: SocketWorld) -> None:
    (first, sender), (second, receiver) = (make_system(sockets, name) for name in ("n1", "n2"))
    with Proxy(second.endpoint("peer"), bytes_per_second=4 * MEBIBYTE) as slow:
        first.connect_peer("n2", slow.endpoint)
        second.connect_peer("n1", first.endpoint("peer"))
        first.start()
        pump(
            [first, second],
            lambda: Sign(0) in receiver.messages() and 0 in receiver.numbers(),
            each=lambda: send(sender, Note(0), Sign(0)),
        )
        bulk = [Note(number, bytes(MEBIBYTE)) for number in range(1, 5)]
        send(sender, *bulk, Sign(1), Note(5), Sign(2))
        pump([first, second], lambda: Sign(2) in receiver.messages())
        assert 4 not in receiver.numbers()
        pump([first, second], lambda: 5 in receiver.numbers())
    messages = [message for message in receiver.messages() if message not in (Sign(0), Note(0))]
    assert [each for each in messages if isinstance(each, Sign)] == [Sign(1), Sign(2)]
    assert [each for each in messages if isinstance(each, Note)] == [*bulk, Note(5)]
    first.close()
    second.close()
