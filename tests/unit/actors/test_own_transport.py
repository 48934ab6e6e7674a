"""A transport of the program's own, written for an earlier version, still carries messages."""

from actors import Address, ManualClock, MemoryNetwork, System, Transport
from tests.unit.actors.world import Note, Recorder, make_codec

MEMBERS_IN_0_1 = """
    attach close connect_peer connections disconnect_peer endpoint give_way limits mail open_client_port
    open_mailbox open_peer_port open_publisher peer_changes publish reaches ready_ports receive_local
    receive_port send_frame send_local send_peer settle stay_awake wait wake
"""


class OwnTransport:
    """Has what release 0.1 asked of a transport, and nothing else."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport

    def __getattr__(self, name: str) -> object:
        if name not in MEMBERS_IN_0_1.split():
            raise AttributeError(name)
        return getattr(self._transport, name)


def test_a_transport_written_for_version_0_1_carries_messages() -> None:
    network, systems, actors = MemoryNetwork(), {}, {}
    for name in ("n1", "n2"):
        transport = OwnTransport(network.transport())
        systems[name] = System(name, transport, ManualClock(), make_codec())  # type: ignore[arg-type]
        actors[name] = Recorder("desk")
        systems[name].add(actors[name])
        systems[name].open_peer_port(f"tcp://{name}:1")
    systems["n1"].connect_peer("n2", "tcp://n2:1")
    systems["n2"].connect_peer("n1", "tcp://nowhere:1")  # so n2 hears n1, and does not reach it
    for system in systems.values():
        system.start()
    for number in range(3):
        actors["n1"].send(Address("n2", "desk"), Note(number))
        actors["n1"].flush()
        for system in systems.values():
            system.turn()
    assert actors["n2"].numbers() == [0, 1, 2]
    for system in systems.values():
        system.close()
