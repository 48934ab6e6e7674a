"""Calls go to whichever node listens at an endpoint, and make it no peer."""

from actors import System, SystemClock
from tests.unit.actors.world import Note, Recorder, make_codec, pump


class Called(Recorder):
    def receive_calls(self, batch) -> None:
        self.calls = [(sender.node, message) for sender, message in batch]


def test_a_call_reaches_a_node_of_another_cluster_whose_name_is_unknown(world) -> None:
    systems, actors = [], [Called("recorder"), Called("recorder")]
    for number, actor in enumerate(actors, 1):
        systems.append(
            System(f"n{number}", world.transport(), SystemClock(), make_codec(), cluster_id=number)
        )
        systems[-1].add(actor)
        systems[-1].open_peer_port("tcp://127.0.0.1:0")
    endpoint = systems[1].endpoint("peer")
    pump(systems, lambda: actors[0].call(endpoint, Note(1)) or hasattr(actors[1], "calls"))
    actors[0].hang_up(endpoint)
    assert actors[1].calls[0] == ("n1", Note(1))
    assert not actors[1].messages() and not systems[0].sent_bytes
    assert not {"peer_unreachable", "peer_wrong_cluster"} & {*systems[0].counters, *systems[1].counters}
    for system in systems:
        system.close()
