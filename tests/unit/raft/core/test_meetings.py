"""What one core makes of the label and the storage id of each kind of sender, in each state of its founding.

Names are long, numbers are large, and each message has its own copies of them, as after a decoding. Python
shares short names and small numbers, which would hide a comparison by identity.
"""

from itertools import product

import pytest

from raft.core import Core
from raft.core.blank import QUESTION
from raft.core.entries import EntryBatch, EntryKind, HardState, Recovered, SnapshotMeta
from raft.core.label import Label
from raft.core.membership import PENDING, Configuration
from raft.core.messages import (
    AppendEntries,
    AppendResponse,
    Heartbeat,
    HeartbeatResponse,
    PreVoteResponse,
    RequestPreVote,
    RequestVote,
    VoteResponse,
)
from raft.core.ready import Right, Role
from tests.unit.raft.core.network import drain, outgoing

TERM = 1000
IDS = {"n1": 1001, "n2": 1002, "n3": 1003}
OWN, LOWER, HIGHER = IDS["n1"], 500, 2000
EARLIER, OURS, LATER = "1" * 16, "5" * 16, "9" * 16  # marks
OPEN = Label()  # of a node without a founding
LISTED = Configuration(IDS, addresses={name: f"memory://{name}" for name in IDS})
FOUNDED = LISTED.with_storage_ids(IDS).founded(OURS)


def copy(value):
    if type(value) is str:
        return value.encode().decode()
    if type(value) is int:
        return int(str(value))
    return type(value)(*map(copy, value)) if type(value) is Label else value


def tell(core: Core, sender: str, kind: type, *fields: object, label: Label | None = OPEN) -> None:
    core.step(copy(sender), kind(*map(copy, fields)), copy(IDS.get(sender, 9)), copy(label))


def logged(configuration: Configuration, term: int = TERM) -> tuple:
    return copy(term), int(EntryKind.CONFIGURATION), configuration.encode()


def started(
    *log: Configuration, commit_index=0, listed=LISTED, right=Right.NEW, storage_id=OWN, term=TERM
) -> Core:
    recovered = Recovered(HardState(term, None, commit_index), 1, [logged(each) for each in log])
    return Core("n1", listed, recovered, storage_id=storage_id, right=right)


def founder() -> Core:
    """All the others have answered it."""
    core = started()
    for name in ("n2", "n3"):
        tell(core, name, PreVoteResponse, 0, True)
    core.blank.release(lambda _: True)
    assert core.blank is None
    return core


def elected(core: Core) -> Core:
    core.campaign()
    tell(core, "n2", PreVoteResponse, TERM + 1, True)
    tell(core, "n2", VoteResponse, TERM + 1, True)
    assert core.role is Role.LEADER
    drain(core)
    return core


# -- votes and reads -------------------------------------------------------------------------------------


@pytest.mark.parametrize(("kind", "answer"), [(RequestVote, VoteResponse), (RequestPreVote, PreVoteResponse)])
def test_within_a_term_only_the_candidate_that_has_the_vote_gets_it_again(kind, answer):
    core = started(FOUNDED)
    tell(core, "n2", RequestVote, TERM, 1, TERM)
    drain(core)
    for name, term in [("n2", TERM), ("n2", TERM - 1), ("n3", TERM), ("n0", TERM)]:
        tell(core, name, kind, term, 1, TERM)
    assert outgoing(drain(core), answer) == [answer(TERM, True), *[answer(TERM, False)] * 3]


@pytest.mark.parametrize("term", [TERM, TERM + 1])
def test_a_campaign_counts_only_the_answers_to_its_own_question(term):
    core = started(FOUNDED, term=term)
    core.campaign()
    for other in (term - 1, term, term + 2):
        tell(core, "n2", PreVoteResponse, other, True)
    for name in ("n2", "n3"):
        tell(core, name, PreVoteResponse, term - 1, False)
    assert core.role is Role.PRE_CANDIDATE
    tell(core, "n2", PreVoteResponse, term + 1, True)
    tell(core, "n2", VoteResponse, term, True)
    tell(core, "n3", VoteResponse, term + 1, False)
    assert (core.role, core.term) == (Role.CANDIDATE, term + 1)
    tell(core, "n2", VoteResponse, term + 1, True)
    assert core.role is Role.LEADER


@pytest.mark.parametrize(("last_index", "votes"), [(299, True), (300, True), (301, False)])
def test_a_restored_founder_votes_by_name_only_for_a_log_that_has_no_founding(last_index, votes):
    snapshot = SnapshotMeta(300, 1, LISTED.founded(PENDING).encode(), 0, 0)
    core = Core("n1", LISTED, Recovered(HardState(1), 301, [], 1, snapshot), storage_id=OWN, right=Right.NEW)
    tell(core, "n2", RequestVote, TERM, last_index, 2)
    assert core.voted_for is None, "it asks first"
    core.blank.release(lambda _: False)
    assert (core.voted_for == "n2") is votes


def test_a_leader_of_a_late_term_confirms_reads():
    core = elected(started(FOUNDED))
    core.read_index(7)
    tell(core, "n2", AppendResponse, TERM + 1, 2)
    drain(core)
    tell(core, "n2", HeartbeatResponse, TERM + 1, 1)
    assert drain(core).reads == [(7, 2)]


# -- foundings -------------------------------------------------------------------------------------------


@pytest.mark.parametrize("sender", ["n2", "stranger"])
@pytest.mark.parametrize("is_bound", [False, True])
@pytest.mark.parametrize("log", [(), (FOUNDED,)], ids=["empty", "founded"])
def test_only_the_answer_of_a_bound_member_keeps_an_empty_node_from_founding(log, is_bound, sender):
    core = started(*log)
    core.founding.hear_answer(sender, Label(LATER, is_bound))
    renounces = is_bound and sender == "n2" and not log
    assert drain(core).right is (Right.JOINED if renounces else None)


def test_a_new_right_is_given_to_the_disk_at_once_and_only_once():
    core = started()
    for is_news in (True, False):
        assert not core.has_ready()
        core.storages.change_right(Right.JOINED)
        assert core.has_ready() is is_news
        assert drain(core).right is (Right.JOINED if is_news else None)


def test_the_label_tells_the_state_of_the_founding():
    assert started().founding.label() == Label(endpoint="memory://n1")
    assert founder().founding.label() == started(right=Right.JOINED).founding.label() == Label()
    assert started(FOUNDED).founding.label() == Label(OURS)
    assert started(FOUNDED, commit_index=1).founding.label() == Label(OURS, is_bound=True)
    assert started(LISTED, right=Right.BY_NAME).founding.label() == Label("", is_by_name=True)


@pytest.mark.parametrize(
    ("founding", "storage_id", "is_bound"),
    [(OURS, OWN, True), ("", OWN, True), (OURS, 0, True), ("", 0, False)],
)
def test_any_entry_but_a_no_op_proves_that_the_founding_before_it_was_committed(
    founding, storage_id, is_bound
):
    first, no_op = LISTED.founded(founding), (TERM, int(EntryKind.NOOP), b"")
    for later in ([no_op], [logged(first)], [no_op, (TERM, int(EntryKind.COMMAND), b"x")]):
        recovered = Recovered(HardState(TERM), 1, [logged(first), *later])
        core = Core("n1", LISTED, recovered, storage_id=storage_id, right=Right.NEW)
        assert core.founding.is_bound is (is_bound and later != [no_op])


@pytest.mark.parametrize("mark", [None, "", EARLIER, OURS, LATER])
def test_a_bound_node_ignores_each_other_founding(mark):
    core = started(FOUNDED, commit_index=1)
    tell(core, "n2", RequestVote, TERM + 1, 1, TERM, label=Label(mark))
    assert core.term == TERM + (mark in (None, OURS))


@pytest.mark.parametrize("mark", [EARLIER, OURS, LATER])
@pytest.mark.parametrize("is_bound", [False, True])
@pytest.mark.parametrize("term", [TERM - 1, TERM, TERM + 1])
def test_an_uncommitted_founding_yields_to_a_leader_that_is_bound_or_not_older(term, is_bound, mark):
    core = started(FOUNDED)
    tell(core, "n2", Heartbeat, term, 0, 0, label=Label(mark, is_bound))
    assert core.founding.is_open is (mark != OURS and (is_bound or term >= TERM))
    assert core.storages.right is (Right.JOINED if mark != OURS and is_bound else Right.NEW)
    assert core.term == max(term, TERM)


@pytest.mark.parametrize(("is_bound", "receiver_id"), list(product([False, True], [0, LOWER, OWN, HIGHER])))
def test_a_first_leader_yields_to_a_follower_only_if_that_is_bound_and_has_its_directory(
    is_bound, receiver_id
):
    core = elected(founder())
    tell(core, "n3", RequestPreVote, TERM + 5, 9, TERM, label=Label(LATER, is_bound, receiver_id=receiver_id))
    if is_bound and receiver_id == OWN:
        assert (core.role, core.term, core.last_index) == (Role.FOLLOWER, TERM + 2, 0)
    else:
        assert (core.role, core.term, core.last_index) == (Role.LEADER, TERM + 1, 1)


@pytest.mark.parametrize("receiver_id", [0, LOWER, OWN, HIGHER])
def test_a_node_follows_no_leader_that_means_another_directory(receiver_id):
    core = started(FOUNDED)
    tell(core, "n2", Heartbeat, TERM, 0, 0, label=Label(OURS, receiver_id=receiver_id))
    assert core.leader_id == ("n2" if receiver_id in (0, OWN) else None)


def test_a_campaign_for_a_founding_ends_when_a_cluster_is_heard_of():
    core = founder()
    core.campaign()
    core.founding.hear_answer("n2", Label(LATER, True))
    assert core.role is Role.FOLLOWER and not core.may_campaign()


@pytest.mark.parametrize("first", [LISTED, LISTED.with_storage_ids({"n2": 1002}), LISTED.founded(OURS)])
@pytest.mark.parametrize("entry_term", [TERM, TERM + 1])
@pytest.mark.parametrize("voted_for", ["n0", "n2", "n3"])
def test_only_a_founder_that_has_elected_a_leader_without_ids_counts_by_name(voted_for, entry_term, first):
    core = founder()
    tell(core, voted_for, RequestVote, TERM + 1, 0, 0, label=None)
    tell(core, "n2", AppendEntries, TERM + 1, 0, 0, 0, EntryBatch(1, [logged(first, entry_term)]), label=None)
    is_by_name = (voted_for, entry_term) == ("n2", TERM + 1) and first is LISTED
    assert (core.last_index, core.storages.right) == (1, Right.BY_NAME if is_by_name else Right.NEW)


ALONE = Configuration(["n1"])
SOLE = ALONE.with_storage_ids({"n1": OWN}).founded(OURS)


@pytest.mark.parametrize(
    ("listed", "now", "leader_id", "known_id", "is_displaced"),
    [
        (ALONE, SOLE, "n2", HIGHER, True),
        (ALONE, SOLE, "n0", HIGHER, True),
        (ALONE, SOLE, "n2", 0, False),
        (ALONE, SOLE, "n1", HIGHER, False),
        (LISTED, SOLE, "n2", HIGHER, False),
        (Configuration(), SOLE, "n2", HIGHER, False),  # it has joined, and the others have left
        (ALONE, FOUNDED, "n2", HIGHER, False),
        (ALONE, Configuration(["n1"], removed=["n3"], marks=SOLE.marks), "n2", HIGHER, False),
        (ALONE, ALONE.with_storage_ids({"n1": LOWER}).founded(OURS), "n2", HIGHER, False),
    ],
)
def test_another_cluster_stops_only_a_node_that_has_always_been_alone(
    listed, now, leader_id, known_id, is_displaced
):
    core = started(now, commit_index=1, listed=listed)
    core.founding.meet_leader(copy(leader_id), known_id)
    assert core.is_withdrawn is core.founding.label().is_displaced is is_displaced
    dispute = drain(core).dispute
    assert (dispute and dispute[:3]) == ((0, OWN, HIGHER) if is_displaced else None)


@pytest.mark.parametrize(("kind", "is_bound"), list(product([Heartbeat, RequestVote], [False, True])))
def test_only_a_bound_leader_stops_it(kind, is_bound):
    core = started(SOLE, commit_index=1, listed=ALONE)
    tell(core, "n2", kind, TERM, 0, 0, label=Label(LATER, is_bound, receiver_id=HIGHER))
    assert core.is_withdrawn is (kind is Heartbeat and is_bound)


# -- nodes without data ----------------------------------------------------------------------------------


def test_a_node_asks_until_it_has_taken_part():
    core = started()
    for term in (TERM, TERM + 1):
        assert core.blank is not None
        tell(core, "n2", PreVoteResponse, term, False)
        core.blank.release(lambda _: False)
    assert (core.term, core.blank) == (TERM + 1, None)


@pytest.mark.parametrize("term", [TERM - 1, TERM, TERM + 1])
@pytest.mark.parametrize("granted", [False, True])
@pytest.mark.parametrize("label", [None, Label()])
def test_only_a_refusal_from_a_later_term_of_an_earlier_release_hints_at_a_cluster(label, granted, term):
    core = started()
    tell(core, "n2", PreVoteResponse, term, granted, label=label)
    assert ("n2" in core.blank.awaited) is (label is None and not granted and term > TERM)


@pytest.mark.parametrize("term", [TERM, TERM + 1])
def test_a_held_campaign_is_dropped_if_a_held_vote_begins_a_term(term):
    core = started()
    core.campaign()
    tell(core, "n2", RequestVote, term, 0, 0)
    core.blank.release(lambda _: False)
    assert core.role is (Role.PRE_CANDIDATE if term == TERM else Role.FOLLOWER)


def test_no_campaign_begins_that_was_not_due():
    core = started()
    core.blank.release(lambda _: False)
    assert core.role is Role.FOLLOWER


def test_the_question_keeps_its_fields():
    """Nodes of other releases know it by them."""
    assert RequestPreVote(0, 0, 0) == QUESTION


# -- storage ids -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("own_id", [None, OWN])
@pytest.mark.parametrize("storage_id", [None, 0, LOWER, IDS["n2"], HIGHER])
def test_a_sender_is_another_directory_only_if_both_sides_have_ids_and_its_own_differs(storage_id, own_id):
    storages = started(FOUNDED, storage_id=own_id).storages
    is_other = own_id is not None and storage_id in (0, LOWER, HIGHER)
    assert storages.is_other("n2", copy(storage_id)) is is_other
    assert storages.counts("n2", copy(storage_id), Label(OURS)) is not is_other
    assert not storages.is_other("stranger", storage_id)


@pytest.mark.parametrize(
    ("log", "label", "counts"),
    [
        ((), Label(), True),
        ((LISTED,), None, True),
        ((LISTED,), Label("", is_by_name=True), True),
        ((LISTED,), Label(""), False),
        ((LISTED.founded(OURS),), None, False),
        ((LISTED.founded(OURS),), Label(OURS, is_by_name=True), False),
    ],
)
def test_by_name_only_a_founder_or_an_old_directory_counts_and_only_the_first(log, label, counts):
    storages = started(*log).storages
    answers = [storages.counts("n2", copy(each), label) for each in (1002, LOWER, HIGHER, 1002)]
    assert answers == [counts, False, False, counts]
    assert storages.counts("n3", 0, label)  # a storage without an id


def test_only_a_new_id_or_label_of_a_member_is_news():
    storages = started().storages
    told = [("n2", 1002, Label()), ("n2", 1002, Label()), ("n2", 1002, Label(OURS)), ("n2", 7, Label(OURS))]
    assert [storages.hear(*map(copy, each)) for each in told] == [True, False, True, True]
    assert not any(storages.hear(*each, Label()) for each in [("stranger", 7), ("n3", 0), ("n3", None)])
    assert storages.heard == {"n2": (7, Label(OURS))}


@pytest.mark.parametrize("address", ["memory://a", "memory://z", None], ids=["lower", "higher", "removed"])
def test_the_first_directory_of_a_name_is_forgotten_only_when_the_member_moves_or_leaves(address):
    storages = started().storages
    for name in ("n2", "n3"):
        storages.counts(name, IDS[name], Label())
    addresses = {name: at for name, at in {**LISTED.addresses, "n3": address}.items() if at}
    storages.follow(LISTED, Configuration.decode(Configuration(addresses, addresses=addresses).encode()))
    assert storages.met == {"n2": IDS["n2"]}


@pytest.mark.parametrize("storage_id", [LOWER, IDS["n2"], HIGHER])
def test_a_member_is_changed_if_it_gets_another_id_than_the_one_that_has_counted(storage_id):
    storages, after = started().storages, LISTED.with_storage_ids({**IDS, "n2": storage_id})
    changed = set() if storage_id == IDS["n2"] else {"n2"}
    assert storages.changed(FOUNDED, after) == changed
    assert storages.changed(LISTED.founded(OURS), after) == set()  # nobody has counted by name
    storages.counts("n2", IDS["n2"], Label())
    assert storages.changed(LISTED, after) == changed | {"n3"}


@pytest.mark.parametrize("storage_id", [LOWER, OWN, HIGHER])
def test_a_configuration_or_a_label_names_a_node_only_by_its_very_id(storage_id):
    storages, label = started(storage_id=storage_id).storages, copy(Label(receiver_id=OWN))
    answers = storages.is_own(FOUNDED), storages.is_named_in(FOUNDED), storages.is_named_by(label)
    assert {*answers, not storages.is_denied_by(label)} == {storage_id == OWN}


def test_a_node_without_an_id_is_named_by_nobody_and_counts_only_where_none_is_recorded():
    storages = started(storage_id=0).storages
    assert not (storages.is_named_by(Label()) or storages.is_named_in(LISTED) or storages.is_own(FOUNDED))
    assert storages.is_own(LISTED) and storages.right is Right.BY_NAME
