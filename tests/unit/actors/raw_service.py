"""A system with a client port and a publisher, for tests of what reaches them over real sockets."""

from actors import Subscription, System, SystemClock, TransportLimits, read_subscription
from tests.unit.actors.world import Recorder, World, make_codec, pump

ANY = "tcp://127.0.0.1:0"


class Service:
    """A system whose one actor has a client port and a publisher."""

    def __init__(self, world: World, limits: TransportLimits | None = None) -> None:
        self.actor = Recorder("service")
        self.transport = world.transport(limits)
        self.system = System("n1", self.transport, SystemClock(), make_codec())
        self.system.add(self.actor)
        self.system.open_client_port(self.actor, "client", ANY)
        self.system.open_publisher(self.actor, "watch", ANY)
        self.system.start()

    @property
    def client_endpoint(self) -> str:
        return self.system.endpoint("client")

    @property
    def watch_endpoint(self) -> str:
        return self.system.endpoint("watch")

    def await_frames(self, count: int) -> None:
        pump([self.system], lambda: len(self.actor.frames()) >= count)

    def subscriptions(self) -> list[Subscription]:
        return [
            read_subscription(event[3])
            for event in self.actor.events
            if event[0] == "frame" and event[1] == "watch" and isinstance(event[3], bytes)
        ]
