"""Decides by their headers which frames from other nodes are let in, and writes outgoing headers.

ZeroMQ reconnects silently, so frames of an old connection or an old process may arrive late. Incarnations and
sequence numbers filter them out: each frame is let in at most once, and in the order of its connection.

Knows headers and counters, nothing of sockets or payloads. A frame is refused and counted in these cases:
- it has another version or cluster id, has a foreign label, or is for another node;
- its sender is not a peer, unless strangers are welcome;
- its sender has another data directory than before, or the frame is from an earlier run of the sender;
- a frame with its sequence, or a later one, was let in already.
An admitted frame may still be old, or follow a gap: the receiver must be able to live with both.
"""

from collections.abc import Callable, Iterator
from itertools import count

from actors.address import ANYBODY, Address, Sender
from actors.drop_counters import Counters
from actors.errors import MalformedFrame
from actors.frame_header import (
    FIRST_EXPRESS_BYTE,
    FIRST_EXPRESS_SEQUENCE,
    LONGEST_HEADER_BYTES,
    SEQUENCE_BYTES,
    Header,
    WrongVersion,
    decode_prefix,
    encode_prefix,
    encode_sequence,
)

# Each process of a peer has a random incarnation, which does not tell the old process from the new one. Only
# a living process goes on to send. So once the current process has been silent this long, another incarnation
# is admitted. Without this rule, a late frame of the old process would lock the new one out.
SILENCE_SECONDS = 1.0
# A refused node that has sent nothing for this long is assumed to have ended.
REFUSED_SECONDS = 3.0
# Only senders that forge headers could make these grow.
MAX_RUNS = 16
MAX_KNOWN_PREFIXES = 4096
# From here on, an encoded header differs in every frame.
_VARYING = 1 - SEQUENCE_BYTES
# The oldest are forgotten first. A cluster has few nodes that this one does not know yet.
MAX_STRANGERS = 64


class _ReceiveState:
    """The receive state of one of the two connections of a peer; owned by its _Incarnation."""

    __slots__ = ("heard_at", "sequence")

    def __init__(self, now: float) -> None:
        self.sequence = b""  # the highest one let in, encoded; the next must be higher
        self.heard_at = now


class _Incarnation:
    """The receive state of one incarnation of a peer (one run of its process); owned by its _PeerState."""

    __slots__ = ("express", "incarnation", "ordinary")

    def __init__(self, incarnation: int, now: float) -> None:
        self.incarnation = incarnation
        self.ordinary = _ReceiveState(now)
        self.express = _ReceiveState(now)

    @property
    def heard_at(self) -> float:
        return max(self.ordinary.heard_at, self.express.heard_at)


class _PeerState:
    """What the filter knows of another node; owned by the FrameFilter."""

    __slots__ = ("refused", "run", "runs", "storage_id")

    def __init__(self, storage_id: int = 0) -> None:
        # The id of its data directory, from `allow` or else from its first frame; 0: not known yet. A node of
        # the same name with another directory has forgotten its votes.
        self.storage_id = storage_id
        self.refused = 0, 0.0  # the storage id of the last frame that had another one, and when it came
        self.run: _Incarnation | None = None  # the present one
        self.runs: dict[int, _Incarnation] = {}  # oldest first; includes the present one


class FrameFilter:
    """Admits or refuses frames by their headers; one per System."""

    __slots__ = (
        "_cluster_id",
        "_counters",
        "_is_foreign_label",
        "_known",
        "_node",
        "_sources",
        "_strangers",
        "_welcomes_strangers",
        "turned_away",
    )

    def __init__(
        self, node: str, cluster_id: int | None, counters: Counters, *, welcomes_strangers: bool = False
    ) -> None:
        self._node = node
        self._cluster_id = cluster_id  # None: any cluster is admitted
        self._counters = counters
        self._welcomes_strangers = welcomes_strangers
        self._sources: dict[str, _PeerState] = {}
        self._strangers: dict[str, _PeerState] = {}  # the oldest first
        # Headers that passed every check but that of the sequence, all of present runs. The key is the
        # prefix and the first byte of the sequence, which tells the connection.
        self._known: dict[bytes, tuple[_ReceiveState, Header]] = {}
        self._is_foreign_label: Callable[[str], bool] = lambda label: False
        # The last header that `admit` refused only for its storage id, or that is foreign or of a call.
        # The owner clears it.
        self.turned_away: Header | None = None

    def allow(self, node: str, storage_id: int = 0) -> None:
        """Admit frames from `node`; with `storage_id`, only if it has that data directory."""
        source = self._sources.get(node)
        if source is None:
            source = self._sources[node] = self._strangers.pop(node, _PeerState())
        if storage_id and storage_id != source.storage_id:
            source.storage_id = storage_id
            self._known.clear()

    def refuse(self, node: str) -> None:
        """Treat `node` as a stranger from now on."""
        self._sources.pop(node, None)
        self._strangers.pop(node, None)
        self._known.clear()

    def judge_labels(self, is_foreign: Callable[[str], bool]) -> None:
        self._is_foreign_label = is_foreign
        self._known.clear()

    def is_foreign(self, header: Header) -> bool:
        """Is the frame from another cluster?"""
        return self._cluster_id not in (None, header.cluster_id) or self._is_foreign_label(header.label)

    def storage_of(self, node: str) -> int:
        """Returns the storage id of a peer, 0 if it is not known."""
        source = self._sources.get(node)
        return source.storage_id if source is not None else 0

    def refused_storage_of(self, node: str, now: float) -> int:
        """Returns the storage id with which a node of a peer's name is refused; 0 if none is."""
        source = self._sources.get(node)
        if source is None or now - source.refused[1] > REFUSED_SECONDS:
            return 0
        return source.refused[0]

    def admit(self, encoded: bytes, now: float) -> Header | None:
        """Returns the header of a frame that may come in, or None."""
        known = self._known.get(encoded[:_VARYING])
        if known is None:
            known = self._examine(encoded, now)
            if known is None:
                return None
        connection, header = known
        sequence = encoded[-SEQUENCE_BYTES:]  # big-endian, so these are in order as the numbers are
        if sequence <= connection.sequence:
            self._counters.report("peer_stale_sequence", f"peer={header.source.node}")
            return None
        connection.sequence = sequence
        connection.heard_at = now
        return header

    def _examine(self, encoded: bytes, now: float) -> tuple[_ReceiveState, Header] | None:
        """Makes all checks but that of the sequence. Counts a failure, and returns None."""
        report = self._counters.report
        if len(encoded) > LONGEST_HEADER_BYTES:
            report("peer_malformed_header", "reason='a header is too long'")
            return None
        try:
            header = decode_prefix(encoded[:-SEQUENCE_BYTES])
        except WrongVersion as error:
            report("peer_wrong_version", f"reason={error.reason!r}")
            return None
        except MalformedFrame as error:
            report("peer_malformed_header", f"reason={error.reason!r}")
            return None
        if header.destination.node == ANYBODY:
            self.turned_away = header
        elif self.is_foreign(header):
            ids = f"theirs={header.cluster_id} ours={self._cluster_id}"
            report("peer_wrong_cluster", f"{ids} label={header.label!r}" if header.label else ids)
            if header.label and header.destination.node == self._node:
                self.turned_away = header
        elif header.destination.node != self._node:
            report("peer_wrong_destination", f"destination={header.destination.node!r}")
        else:
            run = self._examine_source(header, now)
            if run is not None:
                return self._know(encoded, run, header)
        return None

    def _know(self, encoded: bytes, run: _Incarnation, header: Header) -> tuple[_ReceiveState, Header]:
        """Remembers the header, so that the next one like it needs no check but that of its sequence."""
        if len(self._known) >= MAX_KNOWN_PREFIXES:
            self._known.clear()
        header = header._replace(source=sender_of(header))
        is_express = encoded[-SEQUENCE_BYTES] >= FIRST_EXPRESS_BYTE
        known = self._known[encoded[:_VARYING]] = (run.express if is_express else run.ordinary), header
        return known

    def _examine_source(self, header: Header, now: float) -> _Incarnation | None:
        node = header.source.node
        source = self._sources.get(node) or self._strangers.get(node)
        if source is None:
            if not self._welcomes_strangers or node == self._node:
                self._counters.report("peer_unknown_source", f"source={node!r}")
                return None
            source = self._meet(node)
        if source.storage_id == 0:
            source.storage_id = header.storage_id
        elif source.storage_id != header.storage_id:
            detail = f"peer={node} known={source.storage_id:016x} found={header.storage_id:016x}"
            self._counters.report("peer_other_storage", detail)
            self.turned_away = header
            source.refused = header.storage_id, now
            return None
        run = source.run
        if run is None or run.incarnation != header.incarnation:
            run = self._change_run(source, header, now)
            if run is None:
                return None
            self._known.clear()  # some may be from the run before
        return run

    def _meet(self, node: str) -> _PeerState:
        if len(self._strangers) >= MAX_STRANGERS:
            del self._strangers[next(iter(self._strangers))]
            self._known.clear()
        source = self._strangers[node] = _PeerState()
        return source

    def _change_run(self, source: _PeerState, header: Header, now: float) -> _Incarnation | None:
        present = source.run
        run = source.runs.get(header.incarnation)
        if run is None:
            run = source.runs[header.incarnation] = _Incarnation(header.incarnation, now)
            if len(source.runs) > MAX_RUNS:
                del source.runs[next(iter(source.runs))]
        elif present is not None and now - present.heard_at < SILENCE_SECONDS:
            self._counters.report("peer_stale_incarnation", f"peer={header.source.node}")
            return None
        source.run = run
        return run


def sender_of(header: Header) -> Sender:
    sender = Sender(*header.source)
    sender.storage_id, sender.cluster_id, sender.label = header.storage_id, header.cluster_id, header.label
    return sender


class HeaderWriter:
    """Writes outgoing headers: caches the constant part for each pair of actors, and adds the sequence."""

    __slots__ = ("_cluster_id", "_incarnation", "_label_for", "_node", "_sequences", "_storage_id", "_ways")

    def __init__(self, node: str, cluster_id: int, incarnation: int, storage_id: int = 0) -> None:
        self._node = node
        self._storage_id = storage_id
        self._cluster_id = cluster_id
        self._incarnation = incarnation
        self._label_for: Callable[[str], str] = lambda node: ""
        # The headers to come, by (own actor, destination, is it express). Headers for the same connection
        # take their sequences from the same count.
        self._ways: dict[tuple[str, Address, bool], Iterator[bytes]] = {}
        self._sequences: dict[tuple[str, bool], Iterator[bytes]] = {}  # by connection: (node, is it express)

    def header(self, actor: str, destination: Address, is_express: bool = False) -> bytes:
        """Returns the header of the next frame from this node's `actor` to `destination`."""
        try:
            return next(self._ways[actor, destination, is_express])
        except KeyError:
            return next(self._find_way(actor, destination, is_express))

    def label(self, label_for: Callable[[str], str]) -> None:
        self._label_for = label_for
        self._ways.clear()

    def _find_way(self, actor: str, destination: Address, is_express: bool) -> Iterator[bytes]:
        source = Address(self._node, actor)
        label = self._label_for(destination.node)
        prefix = encode_prefix(
            Header(self._cluster_id, self._incarnation, source, destination, self._storage_id, label)
        )
        counted = map(encode_sequence, count(FIRST_EXPRESS_SEQUENCE if is_express else 0))
        sequences = self._sequences.setdefault((destination.node, is_express), counted)
        way = self._ways[actor, destination, is_express] = map(prefix.__add__, sequences)
        return way

    def forget(self, node: str) -> None:
        """Drop what is kept for `node`, except the counts: its sequences continue if it comes back."""
        for way in [way for way in self._ways if way[1].node == node]:
            del self._ways[way]
