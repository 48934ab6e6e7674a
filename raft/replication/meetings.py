"""Gives the rules for directories and foundings what the core lacks: frames, the clock and who is in reach.

It labels this node's frames, asks for a node without data (raft/core/blank.py), answers such nodes, and
remembers the nodes of other clusters. The core decides everything.
"""

import logging
from collections.abc import Callable, Iterable
from contextlib import suppress
from math import inf
from typing import Final, NamedTuple

from actors import Actor, Address, EndpointUnusable
from actors.address import Sender
from raft.core import Core
from raft.core.blank import QUESTION, Blank, note_refused
from raft.core.label import Label, decode_label
from raft.core.membership import RECOVERED
from raft.core.messages import FROM_LEADERS, Heartbeat
from raft.core.ready import Right

log = logging.getLogger("assent.replication")

# A founder gives each member the time to be reached: TCP repeats a lost first packet after a second, and an
# answer takes seven round trips with keys. An election timeout is meant to last three of them.
REPEAT_SECONDS: Final = 1.0
HANDSHAKE_TIMEOUTS: Final = 7 / 3
ASK_SECONDS: Final = 0.05
ASK_REFUSED_SECONDS: Final = 0.5  # once a member has refused this node: an operator needs time to act
WARN_SECONDS: Final = 3.0  # until the first warning about a silent member; connections are back after two
WARN_AGAIN_SECONDS: Final = 30.0
STRANGER_SECONDS: Final = 5.0  # of silence; then a node of another cluster is forgotten
MAX_STRANGERS: Final = 64
MAX_CALLS: Final = 16  # connections to founders at one time; the others ask again


class Home(NamedTuple):
    """What the program around the core provides. In the remedies, {name} is this node's name."""

    election_timeout_seconds: float
    keep_right: Callable[[Right], None]  # durably
    forget_founders: Callable[[], None]  # durably: this node waits to be added
    # A displaced node has got its place in the cluster with this id, and is to begin again without data.
    rejoin: Callable[[int], None]
    endpoint_in: Callable[[str], str]  # the endpoint in an address of a configuration
    if_disk_lost: str = (
        "start {name} on the directory that it had. If that is lost, call renew({name!r}) at "
        "the leader or a member that forwards, and this replica gets all data from the others. "
        "For a new cluster, stop all replicas and empty their directories"
    )
    if_unanswered: str = (
        "if a cluster exists, start {name} with its cluster_id and joins=True, and add it at the leader. "
        "Otherwise start the silent members, and check that they reach {name}. If they are gone for good, "
        "leave them out of `members`. For a new cluster, stop all replicas and empty their directories"
    )
    if_founded: str = (
        "start a majority of its voters. If a majority has lost its data for good, call recover() on the "
        "directory of one that still has its own. "
        "If {name} is no member yet, call change(Verb.ADD_VOTER, ...) at the "
        "leader: a longer list of members adds nobody. If the cluster has another cluster_id, first start "
        "{name} with that one on an empty directory. For a new cluster, stop all replicas and empty their "
        "directories"
    )
    cluster_id: int = 0
    # Founders also wait for members that they have never reached: the only one with data may be down.
    awaits_all: bool = False


def home_of_replica(
    timeout_seconds: float, keep_right: Callable[[Right], None], cluster_id: int, *, awaits_all: bool
) -> Home:
    """A replica of the library never gives up its founders or its directory, and its addresses are plain."""
    home = Home(timeout_seconds, keep_right, lambda: None, lambda _: None, str)
    return home._replace(cluster_id=cluster_id, awaits_all=awaits_all)


IN_MEMORY: Final = home_of_replica(0.0, lambda _: None, 0, awaits_all=False)
"""For a core without a data directory, which has nothing to keep."""


class _Stranger(NamedTuple):
    heard_at: float
    cluster: str  # the mark of its founding, or else its cluster id
    offered_id: int  # its storage id, if it is displaced


class Meetings:
    """Owned by the replication actor, which is the `host`."""

    def __init__(self, host: Actor, core: Core, home: Home) -> None:
        self._host = host
        self._core = core
        self.home = home
        self._told: tuple[Label, object] | None = None  # the label and the ids that frames have now
        self._strangers: dict[str, _Stranger] = {}
        self._reached_at: dict[str, float] = {}  # first members: when this node, while blank, first did
        self._hang_up_at: dict[str, float] = {}  # by the endpoints of the founders that this node answers
        self._is_refused = False
        self._connected_at = self._ask_at = self._warn_at = 0.0

    def start(self) -> None:
        now = self._host.now()
        self._connected_at = now + REPEAT_SECONDS + HANDSHAKE_TIMEOUTS * self.home.election_timeout_seconds
        self._warn_at = now + WARN_SECONDS
        self.label_frames()

    def label_frames(self) -> None:
        """To be called before the messages of a Ready leave, if it has events or this node is not bound."""
        core = self._core
        own, ids = core.founding.label(), core.configuration.storage_ids
        if core.storages.records and (own, ids) != self._told:
            self._told = own, ids
            own = own._replace(endpoint=self.home.endpoint_in(own.endpoint), is_recent=True)
            # Only labels tell such a cluster from the old one.
            needs_label = core.configuration.founding.startswith(RECOVERED)
            self._host.label_frames(
                lambda node: own._replace(receiver_id=ids.get(node, 0)).encode(),
                lambda text: core.founding.is_foreign(decode_label(text)) if text else needs_label,
            )

    @property
    def is_settled(self) -> bool:
        """True if only an event can change the label."""
        return self._told is None or self._told[0].is_bound

    def lets_in(self, sender: Address) -> bool:
        """May the core hear a node that has another directory than its last namesake? It knows who counts.

        The disk may have been replaced while this node was away, or before any id was recorded.
        """
        label = decode_label(getattr(sender, "label", ""))
        return label is not None and (
            label.is_bound or sender.node not in self._core.configuration.storage_ids
        )

    # -- nodes of other clusters -----------------------------------------------------------------------

    def meet_stranger(self, sender: Sender, message: object) -> None:
        core, label = self._core, decode_label(sender.label) or Label()
        core.founding.meet_stranger(sender.node, message, label)
        if core.founding.is_displaced and type(message) in FROM_LEADERS and core.storages.is_named_by(label):
            self.home.rejoin(sender.cluster_id)
        known = self.strangers()
        if not (label.is_bound or label.is_displaced) or len(known.keys() - {sender.node}) >= MAX_STRANGERS:
            return
        cluster = label.founding or f"{sender.cluster_id:016x}"
        if sender.node not in known:
            remedy = (
                "find out which cluster is the right one, and stop the nodes of the other. If the right one "
                "has lost its majority, recover it"
            )
            log.warning("event=other_cluster node=%r cluster=%s remedy=%r", sender.node, cluster, remedy)
        offered_id = sender.storage_id if label.is_displaced else 0
        self._strangers[sender.node] = _Stranger(self._host.now(), cluster, offered_id)

    def strangers(self) -> dict[str, str]:
        """The nodes of other clusters that have spoken lately, each with a name for its cluster."""
        since = self._host.now() - STRANGER_SECONDS
        self._strangers = {node: each for node, each in self._strangers.items() if each.heard_at > since}
        return {node: each.cluster for node, each in self._strangers.items()}

    def newcomer(self, node: str) -> int:
        """The storage id of a node that asks for this member's place; 0 if none does."""
        offered_id = self._strangers[node].offered_id if node in self.strangers() else 0
        return self._host.refused_storage_of(node) or offered_id

    def newcomers(self, nodes: Iterable[str]) -> dict[str, int]:
        return {node: storage_id for node in nodes if (storage_id := self.newcomer(node))}

    # -- founders without data -------------------------------------------------------------------------

    def answer(self, sender: Address) -> None:
        """Tells a founder that a cluster exists. The label says that, and the message promises nothing.

        A call needs no membership, no storage id and no common cluster id.
        """
        label, calls = decode_label(getattr(sender, "label", "")), self._hang_up_at
        if label is None or not label.endpoint or not self._core.founding.is_bound:
            return
        if label.endpoint in calls or len(calls) < MAX_CALLS:
            with suppress(EndpointUnusable):
                self._host.call(label.endpoint, QUESTION)
                calls[label.endpoint] = self._host.now() + STRANGER_SECONDS

    def hear_answer(self, sender: Address) -> None:
        label = decode_label(getattr(sender, "label", "")) or Label()
        has_same_id = getattr(sender, "cluster_id", 0) == self.home.cluster_id
        self._core.founding.hear_answer(sender.node, label, has_same_id=has_same_id)

    # -- while this node has no data -------------------------------------------------------------------

    def note_denial(self, node: str, message: object, label: Label) -> None:
        """The sender knows this node under another id. A leader is asked, so that it hears this one."""
        is_new = self._core.storages.right is Right.NEW or bool(self._core.configuration.members)
        if label.is_bound and (is_new or type(message) in FROM_LEADERS):
            self.note_refusal(node, f"{label.receiver_id:016x}")
        self._core.founding.hear_answer(node, label, has_same_id=True)  # a denial is an answer, too
        if type(message) is Heartbeat and not self._core.is_withdrawn:
            self._core.send(node, QUESTION)

    def note_refusal(self, node: str, known_storage_id: str) -> None:
        """This node has the name of a member, whose disk was lost. So it waits to be added, as a new one."""
        core, name = self._core, self._core.node_id
        if core.last_index or core.is_withdrawn or self._is_refused:
            return
        self._is_refused = True
        log.error(
            "event=disk_lost reason=%r remedy=%r",
            f"{node} knows {name} with another data directory, {known_storage_id[:16]}; this one is new",
            self.home.if_disk_lost.format(name=name),
        )
        if core.configuration.members:
            self.home.forget_founders()
        note_refused(core)

    def peer_found(self, node: str) -> None:
        if (blank := self._core.blank) is not None and node in blank.unheard:
            self._ask_at = 0.0

    def release(self, blank: Blank) -> None:
        """A first member that was reached stays in reach: it may have data, and be restarting."""
        now, host = self._host.now(), self._host
        if self._core.last_index:  # restored: a silent member may be of the cluster that it replaces
            blank.release(lambda node: now < self._connected_at)
            return
        for node in sorted(blank.awaited & self._core.configuration.members):
            if self.home.awaits_all or host.reaches(node):
                self._reached_at.setdefault(node, now)
        blank.release(lambda node: now < self._connected_at or node in self._reached_at or host.reaches(node))

    @property
    def due_at(self) -> float:
        blank = self._core.blank
        ask_at = self._ask_at if blank is not None and blank.awaited else inf
        return min(ask_at, *self._hang_up_at.values()) if self._hang_up_at else ask_at

    def on_time(self, now: float) -> None:
        for endpoint in [endpoint for endpoint, at in self._hang_up_at.items() if now >= at]:
            del self._hang_up_at[endpoint]
            self._host.hang_up(endpoint)
        if (blank := self._core.blank) is not None and now >= self._ask_at:
            self._ask(blank, now)

    def _ask(self, blank: Blank, now: float) -> None:
        self._ask_at = now + (ASK_REFUSED_SECONDS if self._is_refused else ASK_SECONDS)
        blank.ask()
        silent = sorted(
            node for node in blank.awaited if now - self._reached_at.get(node, now) >= WARN_SECONDS
        )
        if silent and not blank.waits and self._core.storages.right is Right.NEW and self._may_warn(now):
            log.warning(
                "event=may_not_begin silent=%s reason=%r remedy=%r",
                ",".join(silent),
                "this node has no data, and a silent member may have some. It founds no cluster until that "
                "member answers" + ("" if self.home.awaits_all else ", or this node restarts"),
                self.home.if_unanswered.format(name=self._core.node_id),
            )

    def note_timeout(self) -> None:
        """No leader is heard. Says why this node does not campaign, although its name is a voter's."""
        core, name = self._core, self._core.node_id
        is_kept_out = name in core.configuration.voters and not core.is_same_member(core.configuration)
        if is_kept_out and self._may_warn(self._host.now()):
            log.warning(
                "event=not_counted reason=%r remedy=%r",
                f"the cluster exists, and {name} has no vote until a leader has recorded its data directory",
                self.home.if_founded.format(name=name),
            )

    def _may_warn(self, now: float) -> bool:
        if now < self._warn_at:
            return False
        self._warn_at = now + WARN_AGAIN_SECONDS
        return True
