"""Decides the next membership change of a leader whose cluster repairs itself. Pure.

Each step is one ordinary membership change, which the core may still refuse. Everything that a later leader
needs is in the notes, small records stored with each member's address in the configuration. So a step never
depends on an earlier leader's memory.
"""

from collections.abc import Iterator, Mapping, Sequence, Set
from typing import Final, NamedTuple

from kvstore.protocol.admin import MAX_MEMBERS, is_spare, join_address, mark_spare, split_address
from kvstore.protocol.member_notes import NOT_HEARD, Note, is_auto, note_of, wanted_voters, with_note
from kvstore.seeds.hello import Hello, Hold, State, in_order, members_among, storage_in
from kvstore.seeds.votes import chosen_voters
from raft import Configuration

DAY_SECONDS: Final = 86_400


class ClusterView(NamedTuple):
    """Everything that the leader knows, as the input of steps()."""

    now: Configuration  # the current configuration, which is committed and not joint
    cluster_id: int
    hellos: Sequence[Hello]  # the recent reports of all nodes, including the leader's own
    healthy: Set[str]  # members that answer the leader, and whose state is not in doubt
    caught_up: Set[str]  # learners that have all committed entries
    quiet: Set[str]  # members that have not answered for some seconds
    overdue: Set[str]  # members that have not answered for --spare-after-seconds
    unix_seconds: int
    hold: Hold | None = None  # why this leader makes no repairs; None if it does
    founders: tuple[str, ...] = ()  # the cluster's founders, as the leader's --founders names them
    # The nodes that are preferred as voters: `founders`, or without those the nodes that answer at the
    # leader's --seeds.
    seeds: Set[str] = frozenset()


class Step(NamedTuple):
    event: str  # the name to log; empty if only the notes stored with the members' addresses change
    detail: str
    target: Configuration
    renewed: tuple[str, ...] = ()  # members whose earlier acknowledgements the leader must forget


def steps(view: ClusterView) -> Iterator[Step]:
    """Yields the changes that are due, most urgent first. Only the first that the core accepts is made."""
    notes = _notes(view)
    if view.now.retiring or not notes:
        return
    yield from _returns(view, notes)
    if view.hold is not None:
        yield from _progress(view, notes)  # finish a rebuild that an operator has asked for
        return
    if (step := _change(view.now, notes)) != view.now:
        before, wanted = _wanted(view.now), _wanted(step)
        yield Step("voters_wanted" if wanted != before else "", f"voters={wanted}", step)
    for hello, hold in _applicants(view):
        if hold is None:
            yield _give_place(view, notes, hello)
    yield from _progress(view, notes)
    yield from _votes(view, notes)
    yield from _retirements(view, notes)


def holds(view: ClusterView) -> dict[str, Hold]:
    """Returns, by name, why each node that asks to be admitted is not admitted now."""
    return {hello.name: hold for hello, hold in _applicants(view) if hold is not None}


def applicant_for(now: Configuration, cluster_id: int, hellos: Sequence[Hello], name: str) -> Hello | None:
    """Returns the node that asks to be admitted, or rebuilt, as the member `name`.

    A node with that member's damaged data is preferred to another node of the same name.
    """
    offers = [hello for hello in hellos if hello.name == name and _wants_place(now, cluster_id, hello)]
    return min(offers, key=lambda hello: hello.storage_id != storage_in(now, name), default=None)


def _wants_place(now: Configuration, cluster_id: int, hello: Hello) -> bool:
    known = storage_in(now, hello.name)
    if hello.cluster_id not in (0, cluster_id) or hello.offered_id in (0, known):
        return False
    # A node may wrongly believe that it was replaced, because a deposed leader sent it an old configuration.
    return hello.state is not State.REPLACED or hello.storage_id != known


def _applicants(view: ClusterView) -> Iterator[tuple[Hello, Hold | None]]:
    for name in in_order({hello.name for hello in view.hellos}):
        hello = applicant_for(view.now, view.cluster_id, view.hellos, name)
        if hello is not None:
            yield hello, _hold(view, hello)


def _hold(view: ClusterView, hello: Hello) -> Hold | None:
    now, name = view.now, hello.name
    known = storage_in(now, name)
    if name in now.removed:
        return Hold.REMOVED
    others = [each for each in _members_heard(view).values() if each.name == name and each is not hello]
    if others:  # the member of this name still runs, or its last report has not expired yet
        return Hold.NAME_IN_USE if name in view.healthy else Hold.BUSY
    if view.hold is not None or hello.no_repair:
        return view.hold or Hold.OFF
    if not hello.is_reached:
        return Hold.UNREACHED
    if hello.asks != view.cluster_id:
        return Hold.BUSY  # the node has not heard yet that this node leads
    if now.retiring and now.incoming & view.quiet:
        return Hold.STUCK
    if name not in now.members:
        return Hold.FULL if len(now.members) >= MAX_MEMBERS else Hold.BUSY if now.retiring else None
    note = note_of(now.addresses.get(name, ""))
    if (
        _is_counted(note, hello)
        and note.rebuilt_at
        and abs(view.unix_seconds - note.rebuilt_at) < DAY_SECONDS
    ):
        return Hold.TOO_OFTEN
    if not now.has_quorum(view.healthy - {name}):
        return Hold.NO_MAJORITY
    is_in_progress = any(
        note_of(now.addresses.get(each.name, "")).rebuilding
        for each in view.hellos
        if each is not hello and storage_in(now, each.name) in (each.storage_id, each.offered_id)
    )
    may_still_run = name not in view.quiet and (hello.storage_id != known or not known)
    return Hold.BUSY if is_in_progress or may_still_run or now.retiring else None


def _is_counted(note: Note, hello: Hello) -> bool:
    """Whether this rebuild counts towards the limit of one a day.

    A member that was retired for its long silence, and returns without data, was removed by a scale-down.
    That is no sign of a bad disk.
    """
    return not (note.retired and hello.state is State.EMPTY)


def _members_heard(view: ClusterView) -> dict[str, Hello]:
    return members_among(view.hellos, view.now, view.cluster_id)


def _wanted(configuration: Configuration) -> int:
    return wanted_voters(configuration.addresses, configuration.voters | configuration.incoming)


def _notes(view: ClusterView) -> dict[str, Note]:
    """Returns the record (note) that the configuration should store with each member's address.

    A member's --voters setting takes effect only when it changes, so that a restart does not undo an
    operator's command.
    """
    now = view.now
    notes = {name: note_of(address) for name, address in now.addresses.items()}
    # An operator's promotion may be cancelled, so it raises the wanted number of voters only once the node
    # votes.
    wanted = wanted_voters(now.addresses, now.voters) or _wanted(now)
    if view.hold is not None:
        return notes if wanted else {}
    if not wanted:
        wanted = len(now.voters | now.incoming)
        founders = view.founders or now.voters
        notes = {name: note._replace(founder=name in founders) for name, note in notes.items()}
    setting = before = max((note.setting for note in notes.values()), default=0)
    for name, hello in sorted(_members_heard(view).items()):
        last = notes[name].own_setting
        if last != NOT_HEARD and hello.voters not in (0, before, last):
            wanted = setting = hello.voters
        notes[name] = notes[name]._replace(own_setting=hello.voters)
    pending = {name: notes[name].voters for name in now.incoming & notes.keys() if setting == before}
    return {
        name: note._replace(voters=max(wanted, pending.get(name, 0)), setting=setting)
        for name, note in notes.items()
    }


def _settled(notes: Mapping[str, Note]) -> int:
    """The wanted number of voters, without promotions that are pending."""
    return min(note.voters for note in notes.values())


def _change(
    now: Configuration,
    notes: Mapping[str, Note],
    *,
    voters: Set[str] | None = None,
    places: Mapping[str, str] = {},
) -> Configuration:
    """Returns a configuration with these notes, voters and addresses. A new name becomes a learner."""
    voters = now.voters if voters is None else voters
    addresses = {name: with_note(places.get(name) or now.addresses[name], notes[name]) for name in notes}
    learners = (now.members | addresses.keys()) - voters
    return Configuration(
        voters,
        learners,
        addresses=addresses,
        removed=now.removed,
        incoming=now.incoming - voters,
        marks=now.marks,
    )


def _address(now: Configuration, hello: Hello, storage_id: int) -> str:
    is_marked = is_spare(now.addresses.get(hello.name, ""))
    return join_address(mark_spare(hello.endpoint) if is_marked else hello.endpoint, storage_id)


def _returns(view: ClusterView, notes: Mapping[str, Note]) -> Iterator[Step]:
    """Yields steps that record retired members that are back, and members with a new address.

    A retired member is a learner that stayed silent for long. A leader takes these steps even if it makes no
    repairs, so that it can reach those members.
    """
    now = view.now
    for name, hello in sorted(_members_heard(view).items()):
        note = notes[name]
        has_moved = (
            hello.has_seeds and hello.is_reached and hello.endpoint != split_address(now.addresses[name])[0]
        )
        if note.retired or has_moved:
            places = {name: _address(now, hello, hello.storage_id)} if has_moved else {}
            target = _change(now, {**notes, name: note._replace(retired=0)}, places=places)
            event = "member_returned" if note.retired else "member_moved"
            yield Step(event, f"member={name} peer={hello.endpoint}", target, (name,) if note.retired else ())


def _give_place(view: ClusterView, notes: Mapping[str, Note], hello: Hello) -> Step:
    """Returns the step that makes the node a learner with a new storage id. Its old data no longer counts."""
    now, name = view.now, hello.name
    places = {name: _address(now, hello, hello.offered_id)}
    if name not in notes:
        any_note = notes[min(notes)]
        # The new node's --voters is recorded but not obeyed: one new machine must not demote the other
        # voters.
        note = Note(_settled(notes), any_note.setting, hello.voters, founder=name in view.founders, auto=1)
        target = _change(now, {**notes, name: note}, places=places)
        return Step("member_admitted", f"member={name} peer={hello.endpoint}", target)
    note = notes[name]
    note = note._replace(
        auto=note.auto or name in now.voters,
        lent=note.lent or name in now.voters,
        retired=0,
        rebuilding=1,
        rebuilt_at=view.unix_seconds if _is_counted(note, hello) else 0,
    )
    target = _change(now, {**notes, name: note}, voters=now.voters - {name}, places=places)
    return Step("rebuild_begun", f"member={name} state={hello.state} peer={hello.endpoint}", target, (name,))


def _progress(view: ClusterView, notes: Mapping[str, Note]) -> Iterator[Step]:
    for name in in_order(view.healthy & (view.caught_up | view.now.voters) & notes.keys()):
        if notes[name].rebuilding:
            target = _change(view.now, {**notes, name: notes[name]._replace(rebuilding=0)})
            yield Step("rebuild_done", f"member={name}", target)


def _votes(view: ClusterView, notes: Mapping[str, Note]) -> Iterator[Step]:
    now, heard = view.now, _members_heard(view)
    wanted = _settled(notes)
    ready = {name for name in view.caught_up & view.healthy & heard.keys() if is_auto(now.addresses[name])}
    # A voter keeps its vote through a restart, unless there are too many anyway.
    unfit = now.voters - view.healthy if len(now.voters) > wanted else view.overdue
    unfit = unfit | {name for name, hello in heard.items() if hello.state is not State.WELL}
    voters = frozenset(chosen_voters(now, ready, wanted, view.seeds, unfit=unfit, notes=notes))
    if voters != now.voters:
        gained, lost = in_order(voters - now.voters), in_order(now.voters - voters)
        changed = dict(notes)
        for name, note in notes.items():
            if name in voters:
                changed[name] = note._replace(lent=0)
            elif name in lost:
                changed[name] = note._replace(auto=1, lent=name in unfit)
            if len(now.voters) > wanted and view.seeds and name not in voters | view.seeds | unfit:
                # Founders are preferred as voters. Unmark this one, or it would replace a seed node.
                changed[name] = changed[name]._replace(founder=0)
        detail = f"promoted={','.join(gained) or 'none'} demoted={','.join(lost) or 'none'}"
        yield Step("votes_moved", detail, _change(now, changed, voters=voters))


def _retirements(view: ClusterView, notes: Mapping[str, Note]) -> Iterator[Step]:
    now, running = view.now, {hello.name for hello in view.hellos}
    if len(now.voters) < _settled(notes):
        return  # voters are too few, so a silent learner must raise an alarm and not be retired
    for name in in_order((now.learners - now.incoming - running) & view.overdue & notes.keys()):
        if is_auto(now.addresses[name]) and not notes[name].retired:
            target = _change(now, {**notes, name: notes[name]._replace(retired=1, rebuilding=0)})
            yield Step("member_retired", f"member={name}", target)
