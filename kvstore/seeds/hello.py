"""What a node says of itself to its seeds, and to every node that calls it, about once a second."""

import re
from collections.abc import Iterable
from enum import StrEnum
from typing import Final, NamedTuple

from kvstore.protocol import MalformedFrame
from kvstore.protocol.admin import MAX_MEMBERS, MAX_WANTED_VOTERS, check_address, check_name, split_address
from raft import Configuration
from raft.core.membership import CorruptConfiguration

MAX_CONFIGURATION_BYTES: Final = 1 << 17


class State(StrEnum):
    WELL = "well"  # it runs on its data, as far as it knows
    EMPTY = "empty"
    DAMAGED = "damaged"  # it could not read its data
    FENCED = "fenced"
    REPLACED = "replaced"  # the cluster knows its name with another data directory by now


class Hold(StrEnum):
    """Why a leader does not give a node the place that it asks for."""

    REMOVED = "removed"
    NAME_IN_USE = "name_in_use"
    TOO_OFTEN = "too_often"
    FULL = "full"
    OFF = "off"
    OLD_MEMBERS = "old_members"
    NO_MAJORITY = "no_majority"
    UNREACHED = "unreached"
    STUCK = "stuck"  # a replacement waits for a silent node, and no other change may come between
    BUSY = "busy"  # this one passes by itself


_HOLDS: Final = {
    Hold.REMOVED: "{name} was removed from this cluster for good: stop it, or start it empty with a new "
    "--name",
    Hold.NAME_IN_USE: "two nodes are named {name}, and the member runs: stop the other one, or rename it",
    Hold.TOO_OFTEN: "{name} needs a second rebuild within a day: look at its disk, and then run `assent "
    "member replace {name}`",
    Hold.FULL: f"{{name}} is not admitted, because the cluster has {MAX_MEMBERS} members: remove some",
    Hold.OFF: "{name} waits, because it or the leader has --no-repair, or the leader has no --seeds: run "
    "`assent member add {name} ENDPOINT` if it is new, and otherwise `assent member replace {name}`",
    Hold.OLD_MEMBERS: "{name} waits until all members run a version with --seeds, or for `assent member add` "
    "or `assent member replace`",
    Hold.NO_MAJORITY: "{name} is not rebuilt while the other voters lack a healthy majority",
    Hold.UNREACHED: "the leader does not reach {name} at the peer endpoint that it tells: open that port, or "
    "give {name} --advertise-peer",
    Hold.STUCK: "{name} waits, because {incoming} is to replace {retiring}, and is silent: start it, or call "
    "the change off with `assent member remove`",
    Hold.BUSY: "{name} waits for its turn, because another change of the members is in progress",
}


def hold_text(name: str, hold: Hold, now: Configuration) -> str:
    incoming, retiring = (" and ".join(in_order(names)) or "a node" for names in (now.incoming, now.retiring))
    return _HOLDS[hold].format(name=name, incoming=incoming, retiring=retiring)


class Plan(NamedTuple):
    """A cluster that is to be founded. Plans are ordered, and a founder never goes back to an earlier one."""

    round: int
    cluster_id: int
    names: tuple[str, ...]  # of the founders. The first one proposes the plan, and restores
    storage_ids: tuple[int, ...]


class Hello(NamedTuple):
    name: str
    endpoint: str  # where it is called back
    state: State
    cluster_id: int = 0  # whose data it has; 0: it is empty
    storage_id: int = 0  # of that data; 0: it has none, or cannot read the id
    offered_id: int = 0  # the storage id with which it would begin again; 0: it needs no place
    asks: int = 0  # the cluster that it asks for a place
    has_seeds: bool = False
    may_lead: bool = True
    restores: bool = False  # it has --restore-from
    voters: int = 0  # its setting
    leads: bool = False
    committed_index: int = 0  # of the configuration; 0 for that of the founders
    committed: bytes = b""  # the last configuration that it knows to be committed
    held: tuple[str, ...] = ()  # from a leader: names of nodes that wait, and for each of them why
    holds: tuple[Hold, ...] = ()
    founders: tuple[str, ...] = ()  # from an empty node: as far as it knows them, sorted
    is_init: bool = False  # an operator has asked this node to found a cluster with those founders
    promised_round: int = 0  # these four are the plan that it has promised, if any
    promised_id: int = 0
    promised_names: tuple[str, ...] = ()
    promised_storage_ids: tuple[int, ...] = ()
    called: str = ""  # the endpoint to which this message was sent
    answers: tuple[str, ...] = ()  # the endpoints at which the receiver's calls have reached the sender
    no_repair: bool = False  # its setting. Without that, it asks as soon as it hears a leader

    @property
    def is_reached(self) -> bool:
        """Whether the receiver's calls get through to the endpoint that the sender tells."""
        return self.endpoint in self.answers

    @property
    def promise(self) -> Plan | None:
        plan = Plan(self.promised_round, self.promised_id, self.promised_names, self.promised_storage_ids)
        return plan if plan.cluster_id else None

    def promising(self, plan: Plan | None) -> Hello:
        number, cluster_id, names, storage_ids = plan or (0, 0, (), ())
        return self._replace(
            promised_round=number,
            promised_id=cluster_id,
            promised_names=names,
            promised_storage_ids=storage_ids,
        )

    @property
    def configuration(self) -> Configuration:
        return Configuration.decode(self.committed) if self.committed else Configuration()

    def hold_of(self, name: str) -> Hold | None:
        return dict(zip(self.held, self.holds)).get(name)


class Introduction(NamedTuple):
    """Where the sender hears members that have moved. Two that are no seeds could not find each other."""

    endpoints: tuple[str, ...]


def is_sound(hello: Hello) -> bool:
    """Whether the fields can be used. Names end up in logs and configurations, and endpoints are dialled."""
    lists = hello.held, hello.founders, hello.promised_names, hello.answers
    if max(map(len, lists)) > 2 * MAX_MEMBERS or len(hello.committed) > MAX_CONFIGURATION_BYTES:
        return False
    try:
        for name in (hello.name, *hello.held, *hello.founders, *hello.promised_names):
            check_name(name)
        for endpoint in (hello.endpoint, hello.called, *hello.answers):
            check_address(endpoint)
        hello.configuration  # noqa: B018  # it raises for damaged bytes
    except MalformedFrame, CorruptConfiguration:
        return False
    return (
        hello.voters <= MAX_WANTED_VOTERS
        and len(hello.held) == len(hello.holds)
        and len(hello.promised_names) == len(hello.promised_storage_ids)
        and bool(hello.promised_names) == bool(hello.promised_id)
        and (hello.state is not State.EMPTY or bool(hello.offered_id))
    )


def storage_in(configuration: Configuration, name: str) -> int:
    """The storage id with which a configuration knows a member; 0 if it knows none."""
    return split_address(configuration.addresses.get(name, ""))[1]


def members_among(hellos: Iterable[Hello], configuration: Configuration, cluster_id: int) -> dict[str, Hello]:
    """What the members have said. Of two copies of one directory, the one at the known endpoint counts."""
    found: dict[str, Hello] = {}
    for hello in hellos:
        endpoint, storage_id = split_address(configuration.addresses.get(hello.name, ""))
        is_member = hello.cluster_id == cluster_id and hello.storage_id == storage_id != 0
        if is_member and (hello.name not in found or hello.endpoint == endpoint):
            found[hello.name] = hello
    return found


def in_order(names: Iterable[str]) -> list[str]:
    return sorted(names, key=name_order)


def name_order(name: str) -> tuple[list[str | int], str]:
    """Numbers count by their value: assent-9 comes before assent-10, as when Kubernetes scales."""
    parts = re.split("([0-9]+)", name)
    return [int(part) if place % 2 else part for place, part in enumerate(parts)], name
