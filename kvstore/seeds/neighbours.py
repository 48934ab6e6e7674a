"""Calls the seeds, answers whoever calls, and keeps what each node has said last.

Calls go to endpoints and not to names, so they need no common cluster, no leader and no right configuration.
One direction is enough for two nodes to meet: a node that is called calls back.
"""

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from actors import Actor, EndpointUnusable
from kvstore.protocol import MalformedFrame
from kvstore.protocol.admin import check_address, endpoints_of
from kvstore.seeds.hello import Hello, Introduction, is_sound

FRESH_SECONDS: Final = 3.5  # a node that has said nothing for longer is not counted on
FORGET_SECONDS: Final = 10.0
MAX_NEIGHBOURS: Final = 128
MAX_WAYS: Final = 8  # endpoints at which one node reaches this one

LookUp = Callable[[bool], Mapping[str, tuple[str, ...]]]
"""Returns at once the numeric endpoints of each seed, as last found. The argument asks for frequent
look-ups."""


@dataclass(slots=True)
class _Neighbour:
    hello: Hello
    heard_at: float
    ways: dict[str, float] = field(default_factory=dict)  # the endpoints that it has called, and when


class Neighbours:
    """Owned by the gateway, or by the actor that stands in for it while the node waits."""

    def __init__(self, host: Actor, endpoint: str, look_up: LookUp | None) -> None:
        """A node without seeds has no `look_up`. It only answers."""
        self._host = host
        self._endpoint = endpoint
        self._look_up = look_up
        self._seeds: Mapping[str, tuple[str, ...]] = {}
        self._known: dict[str, _Neighbour] = {}  # by the endpoint that each one has told; with this node
        self._introduced: dict[str, float] = {}  # endpoints that others have told of, and when
        self._called: set[str] = set()
        self._has_many = False  # a seed has had several addresses

    @property
    def is_list(self) -> bool:
        """Whether each seed counts as one host. A lone name never does: its answer may be only a part."""
        are_numeric = all(found == (seed,) for seed, found in self._seeds.items())
        return bool(self._seeds) and not self._has_many and (len(self._seeds) > 1 or are_numeric)

    def hear(self, hello: Hello, now: float) -> bool:
        """Returns whether the message was taken."""
        known = self._known.get(hello.endpoint)
        if not is_sound(hello) or (known is None and len(self._known) >= MAX_NEIGHBOURS):
            return False
        known = self._known.setdefault(hello.endpoint, _Neighbour(hello, now))
        # Only the call to this node's own endpoint has answers, and a seed may be another way to it.
        is_for_me = hello.called == self._endpoint or hello.name != known.hello.name
        known.hello = hello if is_for_me else hello._replace(answers=known.hello.answers)
        known.heard_at = now
        if len(known.ways) < MAX_WAYS or hello.called in known.ways:
            known.ways[hello.called] = now
        return True

    def meet(self, introduction: Introduction, now: float) -> bool:
        """Returns whether the message was taken."""
        try:
            for endpoint in introduction.endpoints[:MAX_NEIGHBOURS]:
                check_address(endpoint)
                if len(self._introduced) < MAX_NEIGHBOURS:
                    self._introduced[endpoint] = now
        except MalformedFrame:
            return False
        return True

    def call(self, own: Hello, now: float, *, is_searching: bool, members: Iterable[str] = ()) -> None:
        """Says `own` to everybody. `members` are further endpoints, in case that the seeds leave some out."""
        for endpoint, known in list(self._known.items()):
            known.ways = {way: at for way, at in known.ways.items() if now - at <= FRESH_SECONDS}
            if now - known.heard_at > FORGET_SECONDS:
                del self._known[endpoint]
        self._introduced = {at: told for at, told in self._introduced.items() if now - told <= FRESH_SECONDS}
        # Two nodes without seeds have no reason to go on talking.
        wanted = {at for at, known in self._known.items() if own.has_seeds or known.hello.has_seeds}
        if self._look_up is not None:
            self._seeds = self._look_up(is_searching)
            self._has_many |= any(len(found) > 1 for found in self._seeds.values())
            wanted.update(members, self._possible_leaders(own, now), self._introduced, *self._seeds.values())
        if not is_searching:
            wanted.discard(self._endpoint)
        for endpoint in sorted(self._called - wanted):
            self._host.hang_up(endpoint)
        self._called = wanted
        for endpoint in sorted(wanted):
            ways = tuple(sorted(self._known[endpoint].ways)) if endpoint in self._known else ()
            with suppress(EndpointUnusable):  # no descriptor is left for now
                self._host.call(endpoint, own._replace(called=endpoint, answers=ways))
        if is_searching:
            self._introduce(own, now)

    def _introduce(self, own: Hello, now: float) -> None:
        """Tells members of each other that have moved while no leader could note it."""
        ours = [each for each in self.others(now) if own.cluster_id and each.cluster_id == own.cluster_id]
        noted = endpoints_of(own.configuration.addresses)
        moved = tuple(each.endpoint for each in ours if noted.get(each.name, each.endpoint) != each.endpoint)
        if len(moved) > 1 and not any(each.leads for each in (own, *ours)):
            for endpoint in filter(self._called.__contains__, moved):
                with suppress(EndpointUnusable):
                    self._host.call(endpoint, Introduction(moved))

    def _possible_leaders(self, own: Hello, now: float) -> list[str]:
        """The voters that the others name, while none of them leads. The leader may be no seed."""
        ours = [hello for hello in (own, *self.others(now)) if own.cluster_id in (0, hello.cluster_id)]
        if any(hello.leads for hello in ours):
            return []
        found = {
            at
            for named in (hello.configuration for hello in ours[1:])
            for name, at in endpoints_of(named.addresses).items()
            if name in named.voters and name != own.name
        }
        return sorted(found)[:MAX_NEIGHBOURS]

    def others(self, now: float) -> list[Hello]:
        """What the other nodes have said lately."""
        return [hello for hello in self._fresh(now) if hello.endpoint != self._endpoint]

    def at_seeds(self, now: float) -> dict[str, list[str]]:
        """For each seed, the name of the node at each of its addresses, or "" where nobody has answered."""
        names = {way: hello.name for hello in self._fresh(now) for way in hello.answers}
        return {seed: [names.get(each, "") for each in found] for seed, found in self._seeds.items()}

    def _fresh(self, now: float) -> list[Hello]:
        known = (self._known[endpoint] for endpoint in sorted(self._known))
        return [each.hello for each in known if now - each.heard_at <= FRESH_SECONDS]
