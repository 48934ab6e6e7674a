"""The judge of the lab sees each kind of bug by itself, and has nothing to say of a store without any."""

import math
from collections.abc import Callable
from typing import Any

import pytest

from kvstore.client import KeyValue
from kvstore.client.results import Event, NodeStatus
from kvstore.protocol import EVENT_DELETE, EVENT_PUT, prefix_range
from tests.lab.judge import CHECKS, MAX_SILENT_GLANCES, Evidence, Statuses, complaints_of
from tests.lab.records import NO, Call, Hold, Round, Silence
from tests.simulator.history import Seen
from tests.unit.watching.validators import Recorded

BASE = b"/lab/1"
KEY, OTHER, TALLY = b"/lab/1/k/a/0", b"/lab/1/k/a/1", b"/lab/1/k/tally/0"
LOCK, GUARDED, LEASED = b"/lab/1/lock/0", b"/lab/1/guarded/0", b"/lab/1/leased/x"


class Story:
    """A store without bugs and a client that uses it. Each operation takes one second of its time."""

    def __init__(self) -> None:
        self.now = 0.0
        self.evidence = Evidence(BASE, 10, [{}], Round())
        self.watch = Recorded(*prefix_range(BASE + b"/"), 10, name="the watch")

    def put(self, key: bytes, value: bytes) -> None:
        self._note("put", key, value=value, revision=self._write(key, value))

    def swap(self, key: bytes, value: bytes) -> None:
        """Puts a key if it has the value that it was last seen with, and reads all keys beside it."""
        expected = self.evidence.contents[-1][key].value
        revision = self._write(key, value)
        group, end = prefix_range(key.rpartition(b"/")[0] + b"/")
        found = [
            list(record) for name, record in sorted(self.evidence.contents[-1].items()) if group <= name < end
        ]
        answer = {"revision": revision, "records": found, "succeeded": True}
        self._note("txn", group, range_end=end, compared=key, expected=expected, value=value, **answer)

    def _write(self, key: bytes, value: bytes) -> int:
        before = self.evidence.contents[-1].get(key)
        revision = self.evidence.last_revision + 1
        created, version = (revision, 1) if before is None else (before[2], before[4] + 1)
        record = KeyValue(key, value, created, revision, version, 0)
        self.evidence.contents.append({**self.evidence.contents[-1], key: record})
        self.watch.note(revision, [Event(EVENT_PUT, *record)])
        return revision

    def delete(self, key: bytes) -> None:
        content = dict(self.evidence.contents[-1])
        del content[key]
        self.evidence.contents.append(content)
        revision = self.evidence.last_revision
        self.watch.note(revision, [Event(EVENT_DELETE, key, b"", 0, revision, 0, 0)])
        self._note("delete", key, deleted=1, revision=revision)

    def get(self, key: bytes, *, kind: str = "get", has_revision: bool = False) -> None:
        found = self.evidence.contents[-1].get(key)
        revision = self.evidence.last_revision if has_revision else 0
        self._note(kind, key, records=[] if found is None else [list(found)], revision=revision)

    def _note(self, kind: str, key: bytes, **fields: object) -> None:
        seen = Seen("c", kind, key, self.now, returned=self.now + 0.5, **fields)
        self.evidence.round.calls.append(Call(seen))
        self.now += 1

    def hold(self, kind: str, name: bytes, token: int, seconds: float) -> None:
        hold = Hold(kind, name, token, "c", self.now, self.now, [(self.now, self.now + seconds)])
        self.evidence.round.holds.append(hold)


def honest() -> Evidence:
    story = Story()
    for number in range(3):
        story.put(KEY, b"%d" % number)
        story.get(KEY)
        story.get(KEY, has_revision=True)
        story.get(KEY, kind="local", has_revision=True)
        story.put(TALLY, b"t%d" % number)
    story.swap(KEY, b"swapped")
    story.delete(KEY)
    story.get(KEY)
    for token in (40, 41):
        story.hold("lock", LOCK, token, 2.0)
        story.put(GUARDED, b"%d" % token)
        story.now += 2
    story.put(LEASED, b"leased")
    story.hold("lease", LEASED, 50, 2.0)
    story.now += 2
    story.delete(LEASED)
    evidence = story.evidence
    story.watch.registered = 10
    evidence.round.watches.append(story.watch)
    evidence.round.heard_out.append(True)
    evidence.heard_revision = evidence.last_revision
    evidence.states = {name: dict(evidence.contents[-1]) for name in ("n1", "n2", "n3")}
    return evidence


def calls(evidence: Evidence, kind: str) -> list[Seen]:
    return [call.seen for call in evidence.round.calls if call.seen.kind == kind]


# ---------------------------------------------------------------- bugs


def a_read_is_stale(evidence: Evidence) -> None:
    first, second = [seen for seen in calls(evidence, "get") if not seen.revision][:2]
    second.records = first.records


def a_read_names_an_old_revision(evidence: Evidence) -> None:
    first, second = [seen for seen in calls(evidence, "get") if seen.revision][:2]
    second.records, second.revision = first.records, first.revision


def a_swap_succeeds_though_the_value_was_another(evidence: Evidence) -> None:
    [swap] = calls(evidence, "txn")
    swap.expected = b"0"  # which the key had before


def a_local_read_is_of_two_moments(evidence: Evidence) -> None:
    first, second = calls(evidence, "local")[:2]
    second.records = first.records


def a_put_is_applied_twice(evidence: Evidence) -> None:
    """Its key is as before, but for the revision and the version."""
    last = evidence.contents[-1]
    again = last[TALLY]._replace(mod_revision=evidence.last_revision + 1, version=last[TALLY].version + 1)
    evidence.contents.append({**last, TALLY: again})


def a_refused_put_is_applied(evidence: Evidence) -> None:
    seen = Seen("c", "put", OTHER, 0.0, b"0")
    evidence.round.calls.append(Call(seen, error="NoLeader", applied=NO))


def an_acknowledged_put_is_lost(evidence: Evidence) -> None:
    """Another one has its revision."""
    last = calls(evidence, "put")[-1]
    content = evidence.contents[last.revision - evidence.first_revision]
    content[last.key] = content[last.key]._replace(value=b"another")


def an_event_is_lost(evidence: Evidence) -> None:
    del evidence.round.watches[0].batches[2]


def the_last_event_never_comes(evidence: Evidence) -> None:
    del evidence.round.watches[0].batches[-1]


def a_proxy_ignores_that_a_leader_is_required(evidence: Evidence) -> None:
    glances = [100.0 + number for number in range(MAX_SILENT_GLANCES + 2)]
    evidence.round.silences.append(Silence("the watch", glances))
    evidence.round.calls += [Call(Seen("c", "put", TALLY, at, returned=at + 0.5)) for at in glances]


def a_token_falls(evidence: Evidence) -> None:
    first, second = [hold for hold in evidence.round.holds if hold.kind == "lock"]
    first.token, second.token = second.token, first.token


def an_old_token_writes(evidence: Evidence) -> None:
    last = evidence.contents[-1]
    late = last[GUARDED]._replace(value=b"40", mod_revision=evidence.last_revision + 1)
    evidence.contents.append({**last, GUARDED: late})


def a_lock_has_two_holders(evidence: Evidence) -> None:
    evidence.round.holds[0].claims.append((1.0, evidence.round.holds[1].acquired + 0.1))


def a_lease_ends_too_early(evidence: Evidence) -> None:
    evidence.round.holds[-1].claims.append((0.0, 1000.0))


def a_node_has_another_state(evidence: Evidence) -> None:
    content = evidence.states["n2"]
    content[TALLY] = content[TALLY]._replace(value=b"another")


def a_client_sees_time_go_back(evidence: Evidence) -> None:
    seen = Seen("c", "get", OTHER, 0.0)
    evidence.round.calls.append(Call(seen, error="RevisionWentBack", applied=NO))


BUGS: dict[Callable[[Evidence], None], str] = {
    a_read_is_stale: "linearizable",
    a_read_names_an_old_revision: "linearizable",
    a_swap_succeeds_though_the_value_was_another: "linearizable",
    a_local_read_is_of_two_moments: "local reads",
    a_put_is_applied_twice: "exactly once",
    a_refused_put_is_applied: "exactly once",
    an_acknowledged_put_is_lost: "nothing lost",
    an_event_is_lost: "watches",
    the_last_event_never_comes: "watches",
    a_proxy_ignores_that_a_leader_is_required: "silent watches",
    a_token_falls: "lock tokens",
    an_old_token_writes: "lock tokens",
    a_lock_has_two_holders: "one holder",
    a_lease_ends_too_early: "leases",
    a_node_has_another_state: "equal states",
    a_client_sees_time_go_back: "errors",
}


def test_a_store_without_bugs_has_no_complaints() -> None:
    assert complaints_of(honest()) == {}


def test_a_removal_that_only_a_read_names_is_that_of_the_delete_without_an_answer() -> None:
    evidence = honest()
    delete = calls(evidence, "delete")[0]
    read = next(seen for seen in calls(evidence, "get") if seen.called > delete.called)
    read.revision = delete.revision
    delete.returned, delete.revision, delete.deleted = math.inf, 0, 0
    assert complaints_of(evidence) == {}


def test_a_watch_may_be_silent_while_nothing_is_committed_or_its_proxy_does_not_answer() -> None:
    evidence = honest()
    a_proxy_ignores_that_a_leader_is_required(evidence)
    [silence] = evidence.round.silences
    unanswered = [silence.glances[0], silence.glances[-1]]
    for glances in (unanswered, [at + 1000 for at in silence.glances]):
        silence.glances = glances
        assert CHECKS["silent watches"](evidence) == []


@pytest.mark.parametrize("plant", BUGS, ids=lambda plant: plant.__name__)
def test_a_planted_bug_is_seen_by_its_check_alone(plant: Callable[[Evidence], None]) -> None:
    evidence = honest()
    plant(evidence)
    assert CHECKS[BUGS[plant]](evidence)


@pytest.mark.parametrize(
    "bug",
    [
        {"node": "n2", "role": "leader"},
        {"fenced": {"index": 7}},
        {"divergence": {"n3": {"index": 7}}},
    ],
    ids=["two leaders", "a fenced node", "different states"],
)
def test_a_bug_that_a_status_shows_is_seen(bug: dict[str, Any]) -> None:
    fields = dict.fromkeys(NodeStatus._fields) | {"node": "n1", "role": "leader", "term": 3, "divergence": {}}
    statuses = Statuses()
    for honest_status in (
        fields,
        fields,
        fields | {"node": "n2", "term": 4},
        fields | {"node": "n3", "role": "follower"},
    ):
        statuses.note(NodeStatus(**honest_status))
    assert statuses.complaints == []
    for _ in range(2):
        statuses.note(NodeStatus(**fields | bug))
    assert len(statuses.complaints) == 1


def test_each_check_has_a_planted_bug() -> None:
    assert set(BUGS.values()) == set(CHECKS)
