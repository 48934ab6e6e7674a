"""Which members a cluster that repairs itself wants as its voters. Pure.

The leader moves the votes by this order. Commands and readiness checks use it to know what is still to come.
"""

from collections.abc import Mapping, Set

from kvstore.protocol.member_notes import Note, note_of
from kvstore.seeds.hello import name_order
from raft import Configuration


def chosen_voters(
    now: Configuration,
    learners: Set[str],
    wanted: int,
    seeds: Set[str],
    *,
    unfit: Set[str] = frozenset(),
    notes: Mapping[str, Note] = {},
) -> list[str]:
    """Chooses among the voters and these learners. `notes` replace those of the configuration.

    Seeds go first only while the cluster shrinks, so that neither new seeds nor a new leader move a vote.
    Names go last, in the order in which Kubernetes keeps its pods.
    """
    kept = seeds if len(now.voters) > wanted else frozenset()

    def rank(name: str) -> tuple[object, ...]:
        note = notes.get(name) or note_of(now.addresses.get(name, ""))
        is_new = name not in now.voters and not note.lent
        return name in unfit, name not in kept, not note.founder, is_new, name not in seeds, name_order(name)

    return sorted(now.voters | learners, key=rank)[:wanted]
