"""The checks that a leader makes before a member gets another address, or another data directory.

Knows the core, and addresses with their storage ids. No actors or sockets: the refused node is passed in.
"""

from kvstore.protocol.admin import (
    endpoints_of,
    is_spare,
    join_address,
    split_address,
    split_storage,
    unmarked,
)
from kvstore.protocol.member_notes import NOT_HEARD, note_of, wanted_voters, with_note
from raft import Configuration
from raft.actor_messages import ChangeConfiguration
from raft.changes import Verb
from raft.core import Core, Role
from raft.core.errors import ConfigurationReason as Because
from raft.core.errors import ConfigurationRefused

_FOR_VOTERS = frozenset({Verb.ADD_VOTER, Verb.PROMOTE, Verb.REPLACE, Verb.SET})


def complete(core: Core, message: ChangeConfiguration, newcomer: int, *, is_connected: bool) -> None:
    """Checks a change, and adds to its addresses what only the leader knows. Raises ConfigurationRefused.

    For a member that lost its disk, `newcomer` is the storage id of a node that has the member's name and
    another data directory; 0 if none has connected recently. `is_connected` tells whether there is a
    connection to the member.
    """
    if core.role is not Role.LEADER:
        return  # it will be refused
    if message.verb == Verb.MOVE:
        _move(core, message)
    elif (
        message.verb == Verb.RENEW
        and not message.addresses
        and message.nodes[0] in core.configuration.members
    ):
        _renew(core, message, newcomer, is_connected=is_connected)
    elif message.verb in _FOR_VOTERS:
        known = core.configuration.addresses
        spares = [name for name in message.nodes if is_spare(known.get(name, ""))]
        message.addresses.update({name: unmarked(known[name]) for name in spares})


def keep_notes(now: Configuration, message: ChangeConfiguration) -> None:
    """Makes the notes agree with an operator's change, so that a cluster that repairs itself does not undo
    it."""
    wanted = wanted_voters(now.addresses, now.voters | now.incoming)
    if not wanted:
        return
    if message.verb == Verb.SET:
        wanted = len(message.nodes)
    elif message.verb in (Verb.ADD_VOTER, Verb.PROMOTE):
        wanted = max(wanted, len(now.voters | now.incoming | {*message.nodes}))
    for name in () if message.verb == Verb.REMOVE else message.nodes:
        note = note_of(now.addresses.get(name, ""))._replace(voters=wanted, retired=0)
        if name not in now.members:
            note = note._replace(own_setting=NOT_HEARD)
        if message.verb == Verb.RENEW:
            note = note._replace(rebuilding=1)
        if address := message.addresses.get(name) or now.addresses.get(name):
            message.addresses[name] = with_note(
                address, note._replace(auto=0) if message.verb == Verb.DEMOTE else note
            )


def with_voters(now: Configuration, voters: int) -> dict[str, str]:
    """Returns the members' addresses with another number of wanted voters."""
    return {
        name: with_note(each, note_of(each)._replace(voters=voters)) for name, each in now.addresses.items()
    }


def _move(core: Core, message: ChangeConfiguration) -> None:
    """Checks a move of members to other endpoints. The members keep their storage ids.

    The others lose their connection to a member until it answers at the new endpoint. If that was mistyped,
    only a majority without this member can correct it.
    """
    known = core.configuration.addresses
    endpoints = endpoints_of(known)
    for name, address in message.addresses.items():
        endpoint, storage_id = split_address(address)
        if not storage_id:
            message.addresses[name] = join_address(address, split_address(known.get(name, ""))[1])
        if endpoints.get(name) == endpoint:
            continue
        if owners := [owner for owner, its in endpoints.items() if its == endpoint]:
            raise ConfigurationRefused(Because.BAD_REQUEST, f"{owners[0]} has the endpoint {endpoint}")
        if not message.force:
            _refuse_if_needed(core, name, endpoint)


def _refuse_if_needed(core: Core, name: str, endpoint: str) -> None:
    voters = core.configuration.voters
    if name not in voters or voters == {core.node_id}:
        return
    if name == core.node_id:
        text = f"{name} leads, and the others would lose it: stop it first, or run `assent move-leader`"
        raise ConfigurationRefused(Because.BAD_REQUEST, text)
    others = {core.node_id, *(node for node, progress in core.progress.items() if progress.is_live)} - {name}
    if not core.configuration.has_quorum(others):
        there = f"only {sorted(others & voters)} of {sorted(voters)} are there"
        text = f"until {name} answers at {endpoint}, {there}"
        raise ConfigurationRefused(Because.LOSES_QUORUM, text)


def _renew(core: Core, message: ChangeConfiguration, newcomer: int, *, is_connected: bool) -> None:
    """The newcomer gets the member's place, unless the member still has its data."""
    [name] = message.nodes
    known = core.configuration.addresses.get(name, "")
    place, storage_id = split_storage(known)
    is_there = name == core.node_id or (
        is_connected and name in core.progress and core.progress[name].is_live
    )
    if newcomer in (0, storage_id):
        if is_there:
            raise ConfigurationRefused(Because.UNCHANGED, f"{name} runs with the data that the cluster knows")
        text = (
            f"no node {name} with an empty data directory has called: start it with its usual settings. "
            "If it runs, as in a cluster that was restored or recovered, or began with another --cluster, "
            "empty its directory again, and start it with --join and the client endpoints of the members in "
            "place of --cluster. At another address, start it with --peer and without --cluster, and run "
            f"`assent member update {name} ENDPOINT` first"
        )
        raise ConfigurationRefused(Because.NOT_HEARD, text)
    if is_there:
        text = f"two nodes {name} run, one with the data that the cluster knows: stop the one that is wrong"
        raise ConfigurationRefused(Because.NOT_HEARD, text)
    message.addresses[name] = join_address(place, newcomer)
