"""Compares a node's founders with the members, long before a disaster makes the founders count. Pure.

Founders that are all empty found a new cluster. That is safe only if they are a majority of the voters, since
the old cluster then cannot serve. And it never happens if one of them does not exist any more.
Of the names in --cluster, any majority is enough for a founding.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from kvstore.protocol.member_notes import is_auto, note_of
from kvstore.protocol.remedies import AlarmCause
from kvstore.seeds.hello import in_order
from raft import Configuration
from raft.core.majority import could_found_twin

LIST: Final = "--cluster"


class Founders(NamedTuple):
    names: Collection[str] = ()
    silent_seeds: Collection[str] = ()  # at which no member is
    setting: str = "--founders"


def founders_at(at_seeds: Mapping[str, Sequence[str]], *, are_all_heard: bool) -> Founders:
    """Returns the founders by a list of seeds. There are none while a silent seed may be a silent member."""
    silent = [seed.removeprefix("tcp://") for seed, names in at_seeds.items() if not any(names)]
    if silent and not are_all_heard:
        return Founders()
    return Founders({name for names in at_seeds.values() for name in names if name}, silent, "--seeds")


def founder_causes(node: str, founders: Founders, now: Configuration) -> Iterator[AlarmCause]:
    if founders.setting == LIST:
        if could_found_twin(founders.names, voters := now.voters | now.incoming):
            text = (
                f"the voters ({_listed(voters)}) can serve without a majority of the {LIST} of {node} "
                f"({_listed(founders.names)}), which would found a second cluster on empty disks"
            )
            yield AlarmCause("founders_few", node, text)
        return
    if text := _too_few(node, founders, now):
        yield AlarmCause("founders_few", node, text)
    if text := _missing(node, founders, now):
        yield AlarmCause("founder_missing", node, text)


def _too_few(node: str, founders: Founders, now: Configuration) -> str:
    """Returns a sentence if the loss of a minority of the voters could found a second cluster."""
    if not founders.names or founders.silent_seeds or not now.members.issuperset(founders.names):
        return ""  # they found nothing
    # A founder that is rebuilt or away gets its vote back by itself.
    addresses = {name: now.addresses.get(name, "") for name in now.learners}
    returning = {name for name, its in addresses.items() if is_auto(its) and note_of(its).founder}
    if len((now.voters | now.incoming | returning).intersection(founders.names)) > len(now.voters) // 2:
        return ""
    return (
        f"the founders by the {founders.setting} of {node} ({_listed(founders.names)}) are no majority of "
        f"the voters ({_listed(now.voters)}), so the loss of their disks would found a second cluster"
    )


def _missing(node: str, founders: Founders, now: Configuration) -> str:
    """Returns a sentence if a new founding would wait for a node that is no member."""
    absent = [*(set(founders.names) - now.members), *founders.silent_seeds]
    if not absent or not now.members:
        return ""
    return (
        f"the {founders.setting} of {node} name a founder that is no member ({_listed(absent)}), so after "
        "the loss of all disks the nodes would wait for it"
    )


def _listed(names: Collection[str]) -> str:
    return ", ".join(in_order(names))
