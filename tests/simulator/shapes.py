"""What tests make of a swarm: runs of one kind, whatever their seed would have drawn.

Each has a name here, by which a failure can be run again: `python -m tests.simulator --shape NAME --seed N`.

Some faults strike right after an event, such as the start of a rebuild, because a random time seldom hits so
short a window. Besides the checks of every run, this must hold:

- Bootstraps and lost disks: two clusters never mix their data. With `--cluster`, the clients' history is not
  checked.
- `json`, and `service` in the seeds 1, 5, 9 and so on: a write in JSON is applied once, and pages of changes
  have no gap. A node ends a wait as soon as its keys change, its right is revoked, or its time is up.
- `library`: each call ends by its deadline. A command is applied at most once, in order, and never after
  `NotApplied`.
- `locks` and `seeded-locks`: a lock has one holder or only readers, tokens rise, and turns come in order. A
  node ends a wait as soon as it has a reason. After the faults, a free lock is taken soon.
- `pulsed`: a pulse makes no watch miss an event, or promise a revision too early.
- `recipes`, `seeded-recipes` and `wrong-date`: no job is lost or held twice, and its result is written with
  its end. A counter is exact, and no semaphore or rate limit is exceeded. No waiter sleeps while a job or a
  slot is free for it, and no lease is left behind.
- `returns`: no lease expires early or gets two grace periods. A restarted node serves no stale data.
- `service`, in each fourth seed: round trips of clients take up to 5 s, or syncs up to 2.4 s. Calls, watches
  and leases that allow five times as long never fail. 10 s after the end, calls take under 1 s.
"""

from collections.abc import Callable
from dataclasses import fields, replace

from tests.simulator.swarm import Swarm

Shape = Callable[[Swarm], Swarm]


def plain(swarm: Swarm) -> Swarm:
    """Clients that put, read, and delete one key, and a store without bounds that takes no time: for tests of
    one thing."""
    return replace(
        swarm,
        transactions=False,
        range_deletes=False,
        compacting=False,
        quota_bytes=0,
        few_sessions=False,
        trees=False,
        busy_apply=0.0,
        overtakes=False,
        keeping=False,
        many_watches=False,
    )


def peaceful(swarm: Swarm) -> Swarm:
    """Three nodes and busy clients whom nothing befalls but a partition now and then: for tests that need a
    run with much in it, whatever the seed would have drawn."""
    return replace(
        plain(swarm),
        size=3,
        loss=0.0,
        delay_seconds=0.002,
        slow_sync=0.0,
        partitions=True,
        pauses=False,
        kills=False,
        power=False,
        blackouts=False,
        crash_points=False,
        disk_errors=False,
        transfers=False,
        changes=False,
        clients=4,
        keys=3,
        think_seconds=0.05,
    )


def bent(swarm: Swarm) -> Swarm:
    """One node's memory goes bad, among three or more; and nothing that would make its state anew."""
    return replace(
        plain(swarm),
        size=max(3, swarm.size),
        kills=False,
        power=False,
        blackouts=False,
        crash_points=False,
        disk_errors=False,
        changes=False,
        think_seconds=0.05,
        watchers=0,
        lessees=0,
        bends=True,
    )


def forgetful(swarm: Swarm) -> Swarm:
    """An old copy of one node's disk is put back, among three or more, and nothing else befalls anybody that
    might make another leader: what is promised then is another matter."""
    return replace(
        peaceful(swarm),
        size=max(3, swarm.size),
        loss=0.0,
        partitions=False,
        clogs=False,
        drift=0.0,
        jumps=False,
        tiny_queues=False,
        impatient=0.0,
        calm=4.0,
        old_copies=True,
    )


def wiped(swarm: Swarm) -> Swarm:
    """Nodes lose their disks, one after the other, among three or more whom much else befalls."""
    return replace(
        plain(swarm), size=max(3, swarm.size), clogs=False, changes=False, calm=4.0, lost_disks=True
    )


def all_together(swarm: Swarm) -> Swarm:
    """All that concerns the store at once, whatever the seed would have drawn."""
    return replace(
        swarm,
        keys=6,
        history_revisions=5,
        snapshot_interval=20,
        changes=True,
        watchers=3,
        lessees=3,
        transactions=True,
        range_deletes=True,
        compacting=True,
        quota_bytes=500,
        few_sessions=True,
        trees=True,
    )


def calm(swarm: Swarm) -> Swarm:
    """All together, with little trouble, so that there is much of it. Without leases, whose ends have more
    than one key to a revision, too."""
    return replace(all_together(peaceful(swarm)), watchers=8, lessees=0, changes=False, history_revisions=0)


def reshuffled(swarm: Swarm) -> Swarm:
    """All together, and the members change so often that most runs have a joint configuration."""
    return replace(all_together(peaceful(swarm)), partitions=False, clogs=False, think_seconds=0.2, calm=1.0)


def transacting(swarm: Swarm) -> Swarm:
    """Peace, and transactions of all kinds."""
    return replace(peaceful(swarm), transactions=True, range_deletes=True, trees=True)


def keeping(swarm: Swarm) -> Swarm:
    """A path keeps its history while dates jump and leaders come and go. Monotonic clocks are right."""
    few = replace(all_together(peaceful(swarm)), clients=2, think_seconds=0.15, watchers=0, lessees=0)
    steady = replace(few, quota_bytes=0, changes=False, partitions=False, jumps=False, drift=0.0)
    return replace(steady, keeping=True, date_jumps=True, kills=True, calm=4.0)


def attentive(swarm: Swarm) -> Swarm:
    """Many who watch, much that is lost on the way, and members that come and go."""
    return replace(
        plain(swarm), watchers=12, loss=0.1, clients=4, think_seconds=0.05, impatient=0.0, changes=True
    )


def busy(swarm: Swarm) -> Swarm:
    """Three milliseconds for each command, and nodes that were away and have much to apply at once."""
    return replace(
        plain(swarm),
        size=3,
        clients=6,
        think_seconds=0.05,
        kills=True,
        tiny_windows=False,
        snapshot_interval=0,
        calm=4.0,
        busy_apply=0.003,
    )


def coming_and_going(swarm: Swarm) -> Swarm:
    """Members come and go all the time, their nodes stay alive, and little else happens."""
    changing = replace(peaceful(swarm), size=5, partitions=False, changes=True, calm=1.0)
    return replace(changing, watchers=12, clients=2, think_seconds=0.4)


def crowded(swarm: Swarm) -> Swarm:
    """Streams that hold for a moment what they have to say, as for many who hear it."""
    return replace(plain(swarm), watchers=8, clients=4, think_seconds=0.02, impatient=0.0, crowds=True)


def pulsed(swarm: Swarm) -> Swarm:
    """Clients with pulses beside others without. Much is lost, and half of all runs have crowds."""
    return replace(attentive(swarm), watchers=5, many_watches=True, crowds=swarm.batches)


def leasing(swarm: Swarm) -> Swarm:
    """Many leases, by clocks that can be relied on."""
    return replace(plain(swarm), lessees=4, watchers=0, jumps=False, drift=0.0)


def restless(swarm: Swarm) -> Swarm:
    """Much of what makes reads stale: partitions, lagging followers, and clients who ask everybody."""
    return replace(
        plain(swarm),
        size=max(3, swarm.size),
        partitions=True,
        tiny_windows=True,
        clients=6,
        keys=1,
        think_seconds=0.05,
        calm=4.0,
        changes=False,
    )


def distant(swarm: Swarm) -> Swarm:
    """Nodes at sites of their own, 125 ms there and back, with the default timeouts. Leaders come and go."""
    return replace(
        swarm,
        size=max(3, swarm.size),
        heartbeat_ms=50,
        election_ms=400,
        kills=True,
        calm=4.0,
        distance_seconds=0.0625,
    )


def bereaved(swarm: Swarm) -> Swarm:
    """Voters die for good, one after the other, among three or more whom much else befalls."""
    return replace(plain(swarm), size=max(3, swarm.size), clogs=False, changes=False, calm=4.0, spares=True)


def upgrading(swarm: Swarm) -> Swarm:
    """Nodes with the timeouts of 0.1.0 beside others with those of today. Leaders come and go."""
    return replace(
        swarm,
        size=max(3, swarm.size),
        heartbeat_ms=50,
        election_ms=400,
        kills=True,
        calm=4.0,
        halved_timeouts=True,
    )


def seeded(swarm: Swarm) -> Swarm:
    """Three founders with seeds, and mostly further nodes. Runs are long, so clients and other troubles are
    fewer. Members change by themselves and by commands, and frames have the headers that they were given."""
    return replace(
        swarm,
        size={1: 3, 2: 4, 3: 4, 7: 5}.get(swarm.size, swarm.size),
        heartbeat_ms=100,
        election_ms=400,
        restamp=False,
        changes=False,
        clients=min(3, swarm.clients),
        think_seconds=max(0.2, 2 * swarm.think_seconds),
        watchers=min(1, swarm.watchers),
        lessees=min(1, swarm.lessees),
        calm=swarm.calm * 6,
    )


def begun(swarm: Swarm) -> Swarm:
    """For short lives of clusters, in which much has to happen: the network and the disks are never so bad
    that nothing gets done. Frames have the headers that they were given."""
    return replace(
        plain(swarm),
        size={1: 3, 2: 3, 7: 5}.get(swarm.size, swarm.size),
        heartbeat_ms=100,
        election_ms=300,
        loss=swarm.loss / 3,
        delay_seconds=swarm.delay_seconds / 3,
        slow_sync=swarm.slow_sync / 10,
        restamp=False,
        disk_errors=False,
        jumps=False,
        drift=0.0,
        date_jumps=False,
        overtakes=swarm.overtakes,
    )


def embedded(swarm: Swarm) -> Swarm:
    """For short lives of replicas. No other run has the library, so these have all kinds of faults."""
    kept = ("loss", "restamp", "disk_errors", "jumps", "drift", "busy_apply")
    return replace(
        begun(swarm),
        **{name: getattr(swarm, name) for name in kept},
        snapshot_interval=swarm.snapshot_interval or 50,
    )


def ailing(swarm: Swarm) -> Swarm:
    """Nodes with the default settings in a sound world, so that a healthy majority is truly healthy."""
    return replace(
        Swarm(**{each.name: 0 for each in fields(Swarm)}),
        size=5 if swarm.size >= 5 else 3,
        heartbeat_ms=50,
        election_ms=400,
        segment_bytes=32768,
    )


def speaking_json(swarm: Swarm) -> Swarm:
    """The drawn trouble, with JSON clients beside two binary ones. They free no room for a quota."""
    return replace(swarm, has_users=True, trees=True, clients=2, quota_bytes=0, many_watches=False)


def locking(swarm: Swarm) -> Swarm:
    """The drawn trouble, with locks or recipes beside one other client. Holders rely on clocks' rates."""
    few = replace(speaking_json(swarm), clients=1, watchers=0, lessees=0, few_sessions=False)
    return replace(few, jumps=False, drift=0.0, think_seconds=0.2)


def seeded_locking(swarm: Swarm) -> Swarm:
    """The same among nodes with seeds, which have no users."""
    return replace(seeded(locking(swarm)), has_users=False)


def wrongly_dated(swarm: Swarm) -> Swarm:
    """Leaders come and go among nodes that know each other's dates, because none restarts or answers late."""
    sound = replace(ailing(swarm), clients=1, keys=3, think_seconds=0.2, trees=True, chunk_bytes=4096)
    return replace(sound, transfers=True, partitions=swarm.partitions, calm=2.0 + 2 * swarm.partitions)


def returning(swarm: Swarm) -> Swarm:
    """For outages, in a world that is otherwise sound. Logs are long, and take their time to apply."""
    return replace(
        ailing(swarm),
        size={1: 1, 7: 5}.get(swarm.size, 3),
        keep=swarm.keep,
        clients=2,
        keys=3,
        think_seconds=swarm.think_seconds * 4,
        busy_apply=0.001,
        snapshot_interval=swarm.snapshot_interval * 10,
        trailing_entries=swarm.trailing_entries,
        chunk_bytes=4096,
        lost_disks=swarm.size in (4, 5),
        calm=200.0,
    )


DRAWN = "drawn"  # as the seed has it
SEEDED = "seeded"
SERVICE = "service"
BEGINNINGS = "beginnings"
JSON = "json"
LIBRARY = "library"
LOCKS = "locks"
RECIPES = "recipes"
RETURNS = "returns"
SEEDED_LOCKS = "seeded-locks"
SEEDED_RECIPES = "seeded-recipes"
WRONG_DATE = "wrong-date"

SHAPES: dict[str, Shape] = {
    DRAWN: lambda swarm: swarm,
    "attentive": attentive,
    BEGINNINGS: begun,
    "bent": bent,
    "bereaved": bereaved,
    "busy": busy,
    "calm": calm,
    "coming-and-going": coming_and_going,
    "crowded": crowded,
    "default-timeouts": lambda swarm: replace(swarm, heartbeat_ms=50, election_ms=400),
    "distant": distant,
    "forgetful": forgetful,
    JSON: speaking_json,
    "keeping": keeping,
    "leasing": leasing,
    LIBRARY: embedded,
    LOCKS: locking,
    "peaceful": peaceful,
    "plain": plain,
    "pulsed": pulsed,
    RECIPES: locking,
    "reshuffled": reshuffled,
    "restless": restless,
    RETURNS: returning,
    SEEDED: seeded,
    SEEDED_LOCKS: seeded_locking,
    SEEDED_RECIPES: seeded_locking,
    SERVICE: ailing,
    "together": all_together,
    "transacting": transacting,
    "upgrading": upgrading,
    "wiped": wiped,
    WRONG_DATE: wrongly_dated,
}
