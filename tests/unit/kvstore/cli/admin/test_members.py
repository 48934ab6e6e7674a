"""cluster, member, change-membership and move-leader on the command line, with a pretended client."""

import json
from collections.abc import Callable
from typing import Any

import pytest
from click.testing import CliRunner, Result

from kvstore.cli import cli, exit_codes
from kvstore.cli.options import Invocation
from kvstore.client import Alarm, Member, Membership, NodeStatus
from kvstore.errors import ChangeRefused, ChangeUnfinished, NotMember, OutcomeUnknown, Unreachable
from kvstore.system.key_files import ClusterKeys, new_pair

ENDPOINTS = [f"tcp://127.0.0.1:700{number}" for number in (1, 2, 3)]
PEERS = [f"tcp://127.0.0.1:710{number}" for number in (1, 2, 3)]
FOUND = Membership(
    "00ff",
    "n1",
    False,
    [Member("n1", "voter", PEERS[0], ENDPOINTS[0]), Member("n2", "learner", PEERS[1], "")],
)


def status_of(number: int, member: str = "waiting", cluster_id: str = "0" * 16) -> NodeStatus:
    return NodeStatus(
        cluster_id, f"n{number}", "waiting", 0, None, None, 0, 0, 0, 0, ENDPOINTS[number - 1], "tcp://w",
        {}, "", "", member, {}, False, PEERS[number - 1], "0" * 16, {}, None, {},
    )  # fmt: skip


class Pretended:
    """Notes what it is asked, and answers with FOUND or fails. Owned by one test; its own client."""

    def __init__(self) -> None:
        self.asked: list[tuple[Any, ...]] = []
        self.failure: Exception | None = None
        self.failures: list[Exception] = []  # before that, one for each question
        self.failures_of: dict[str, Exception] = {}  # by the name of a member
        self.statuses: dict[str, NodeStatus | None] = {}
        self.cluster = self

    def client(self, endpoints: tuple[str, ...], timeout_seconds: float) -> Pretended:
        self.endpoints = endpoints
        return self

    def __enter__(self) -> Pretended:
        return self

    def __exit__(self, *_: object) -> None:
        pass

    def __getattr__(self, name: str) -> Callable[..., Membership]:
        def answer(*words: object, **options: object) -> Membership:
            self.asked.append(
                (name, *words, *(value for value in options.values() if not isinstance(value, float)))
            )
            if words and str(words[0]) in self.failures_of:
                raise self.failures_of[str(words[0])]
            if self.failures:
                raise self.failures.pop(0)
            if self.failure is not None:
                raise self.failure
            return FOUND

        return answer

    def status(self, endpoint: str, *, timeout_seconds: float) -> NodeStatus:
        if (status := self.statuses.get(endpoint)) is None:
            raise Unreachable(endpoint)
        return status

    def status_all(self, *, timeout_seconds: float) -> dict[str, NodeStatus | None]:
        return {endpoint: self.statuses.get(endpoint) for endpoint in self.endpoints}


@pytest.fixture
def cluster() -> Pretended:
    return Pretended()


def run(cluster: Pretended, *words: str, expect: int = exit_codes.OK) -> Result:
    result = CliRunner().invoke(cli, list(words), obj=cluster, env={"ASSENT_ENDPOINTS": None})
    assert result.exit_code == expect, f"{words}: {result.output} {result.exception!r}"
    return result


@pytest.mark.parametrize(
    ("words", "asked"),
    [
        ("member list", ("members",)),
        ("member add n4 tcp://h:1", ("add_member", "n4", "tcp://h:1", False, False)),
        ("member add --learner n4 tcp://h:1", ("add_member", "n4", "tcp://h:1", True, False)),
        ("member add --spare n4 tcp://h:1", ("add_member", "n4", "tcp://h:1", False, True)),
        ("member promote n4", ("promote_member", "n4")),
        ("member demote n4", ("demote_member", "n4", False)),
        ("member demote --force n4", ("demote_member", "n4", True)),
        ("member remove n4", ("remove_member", "n4", False)),
        ("member remove n4 --force", ("remove_member", "n4", True)),
        ("member update n2 tcp://h:1", ("update_member", "n2", "tcp://h:1", False)),
        ("member update n2 tcp://h:1 --force", ("update_member", "n2", "tcp://h:1", True)),
        ("member replace n2 n4 tcp://h:1", ("replace_member", "n2", "n4", "tcp://h:1")),
        (
            "change-membership n1,n2,n4=tcp://h:1",
            ("set_members", {"n1": "", "n2": "", "n4": "tcp://h:1"}, False),
        ),
        ("change-membership --force n1", ("set_members", {"n1": ""}, True)),
        ("move-leader", ("move_leader", "")),
        ("move-leader n2", ("move_leader", "n2")),
    ],
)
def test_each_command_asks_for_what_it_says_and_shows_the_members(
    cluster: Pretended, words: str, asked: tuple[Any, ...]
) -> None:
    shown = run(cluster, *words.split())
    assert cluster.asked == ([("members",), asked] if asked[0] == "add_member" else [asked])
    assert shown.stderr == ""
    assert shown.stdout == f"n1\tvoter\tleads\t{PEERS[0]}\t{ENDPOINTS[0]}\nn2\tlearner\t-\t{PEERS[1]}\t-\n"


def test_adding_a_voter_as_a_learner_names_the_command_that_takes_its_vote(cluster: Pretended) -> None:
    assert "`assent member demote n1`" in run(cluster, "member", "add", "n1", PEERS[0], "--learner").stderr


def test_adding_a_member_again_names_the_command_for_a_lost_disk(cluster: Pretended) -> None:
    shown = run(cluster, "member", "add", "n1", PEERS[0])
    assert shown.stdout == run(cluster, "member", "list").stdout
    assert shown.stderr == (
        "assent: nothing was added: n1 is a voter already. "
        "If it has lost its disk, run `assent member replace n1`\n"
    )


@pytest.mark.parametrize("change", [{"role": "voter"}, {"peer_endpoint": "tcp://h:1"}])
def test_adding_that_changes_a_learner_has_no_note(
    cluster: Pretended, monkeypatch: pytest.MonkeyPatch, change: dict[str, str]
) -> None:
    changed = FOUND._replace(members=[FOUND.members[0], FOUND.members[1]._replace(**change)])
    monkeypatch.setattr(cluster, "add_member", lambda *_, **__: changed)
    assert run(cluster, "member", "add", "n2", changed.members[1].peer_endpoint).stderr == ""


@pytest.mark.parametrize("words", [f"add n1 {PEERS[0]}", "replace n1"])
def test_a_change_is_made_though_the_look_before_it_fails(cluster: Pretended, words: str) -> None:
    cluster.failures = [Unreachable("nobody answers")]
    assert run(cluster, "member", *words.split()).stderr == ""
    assert len(cluster.asked) == 2


HEALTHY = status_of(1, "voter", "00ff")._replace(last_index=9)


@pytest.mark.parametrize("names", ["n1", "n1 n1"])
def test_replacing_a_member_that_has_its_data_says_that_nothing_was_replaced(
    cluster: Pretended, names: str
) -> None:
    cluster.statuses[ENDPOINTS[0]] = HEALTHY
    shown = run(cluster, "member", "replace", *names.split())
    assert shown.stdout == run(cluster, "member", "list").stdout
    assert shown.stderr == "assent: nothing was replaced: n1 runs with the data that the cluster knows\n"


@pytest.mark.parametrize(
    ("names", "status"),
    [
        pytest.param("n1", HEALTHY._replace(last_index=0), id="empty directory"),
        pytest.param("n1", HEALTHY._replace(refused_by={"n2": "another directory"}), id="other directory"),
        pytest.param("n1", HEALTHY._replace(node="n3"), id="another node answers"),
        pytest.param("n1", HEALTHY._replace(alarms=(Alarm("displaced", "n1", "", 0),)), id="displaced"),
        pytest.param("n1", None, id="no answer"),
        pytest.param("n1 n2", HEALTHY, id="by another node"),
    ],
)
def test_a_real_replacement_has_no_note(cluster: Pretended, names: str, status: NodeStatus | None) -> None:
    cluster.statuses[ENDPOINTS[0]] = status
    assert run(cluster, "member", "replace", *names.split()).stderr == ""


def test_nor_has_one_whose_directory_is_emptied_while_the_command_waits(
    cluster: Pretended, monkeypatch: pytest.MonkeyPatch
) -> None:
    def replace_member(*_: object) -> object:
        cluster.statuses[ENDPOINTS[0]] = HEALTHY._replace(storage_id="another")
        return FOUND

    cluster.statuses[ENDPOINTS[0]] = HEALTHY
    monkeypatch.setattr(cluster, "replace_member", replace_member)
    assert run(cluster, "member", "replace", "n1").stderr == ""


def test_members_as_a_table_and_as_json(cluster: Pretended) -> None:
    table = run(cluster, "member", "list", "-w", "table").stdout.splitlines()
    assert table[0].split() == ["NAME", "ROLE", "LEADS", "PEER", "ENDPOINT", "CLIENT", "ENDPOINT"]
    assert table[2].split() == ["n2", "learner", "-", PEERS[1], "-"]
    found = json.loads(run(cluster, "-w", "json", "member", "list").stdout)
    assert found == {
        "cluster_id": "00ff",
        "leader": "n1",
        "is_joint": False,
        "members": [member._asdict() for member in FOUND.members],
    }


@pytest.mark.parametrize(
    ("failure", "code"),
    [
        (ChangeRefused("no majority: --force", "loses_quorum"), exit_codes.REFUSED),
        (ChangeUnfinished("n4 must catch up first"), exit_codes.OUTCOME_UNKNOWN),
        (NotMember("n4 waits"), exit_codes.NO_LEADER),
    ],
)
def test_a_refusal_has_its_code_and_its_words(cluster: Pretended, failure: Exception, code: int) -> None:
    cluster.failure = failure
    shown = run(cluster, "member", "remove", "n4", expect=code)
    assert shown.stderr == f"assent: {failure}\n"


@pytest.mark.parametrize("command", ["member remove", "member demote", "change-membership"])
def test_the_help_says_that_force_may_stop_the_cluster_and_what_to_do_instead(
    cluster: Pretended, command: str
) -> None:
    shown = " ".join(run(cluster, *command.split(), "--help").stdout.split())
    assert "The cluster may stop until they are back" in shown
    assert "remove or replace dead nodes first" in shown


def test_a_name_that_is_there_twice_is_a_mistake(cluster: Pretended) -> None:
    run(cluster, "change-membership", "n1,n1", expect=exit_codes.USAGE)
    assert cluster.asked == []


# ---- cluster init ----

IMPATIENT_INIT = "--timeout=0.1", "cluster", "init"  # which hardly waits for silent endpoints


def test_init_begins_with_the_first_by_name_and_adds_the_others(cluster: Pretended) -> None:
    cluster.statuses = {ENDPOINTS[number - 1]: status_of(number) for number in (1, 2, 3)}
    run(cluster, "cluster", "init")
    assert [asked[0] for asked in cluster.asked] == ["initialise", "members", "add_member", "add_member"]
    assert cluster.asked[0][1] == ENDPOINTS[0]
    assert [asked[1:3] for asked in cluster.asked[2:]] == [("n2", PEERS[1]), ("n3", PEERS[2])]


def test_init_adds_the_others_also_if_one_cannot_be_added(cluster: Pretended) -> None:
    cluster.statuses = {ENDPOINTS[0]: status_of(1)}
    cluster.failures_of["n2"] = ChangeUnfinished("n2 will vote once caught up")
    members = ",".join(f"n{number}={peer}" for number, peer in enumerate(PEERS, 1))
    shown = run(cluster, *IMPATIENT_INIT, "--cluster", members, expect=exit_codes.OUTCOME_UNKNOWN)
    assert "n2 will vote" in shown.stderr
    assert [asked[1] for asked in cluster.asked[2:]] == ["n2", "n3"]


def test_init_with_a_list_needs_the_first_of_it_only(cluster: Pretended) -> None:
    cluster.statuses = {ENDPOINTS[0]: status_of(1)}
    run(cluster, *IMPATIENT_INIT, "--cluster", f"n2={PEERS[1]},n1={PEERS[0]}")
    assert [asked[0] for asked in cluster.asked] == ["initialise", "members", "add_member"]


@pytest.mark.parametrize("lost", [Unreachable(("tcp://h:1",)), OutcomeUnknown("the connection ended")])
def test_init_asks_again_with_its_nonce_if_the_node_begins_for_another_meanwhile(
    cluster: Pretended, lost: Exception
) -> None:
    cluster.statuses = {ENDPOINTS[0]: status_of(1)}
    cluster.failures = [lost, lost, ChangeRefused("n1 is of cluster 00ff already", "already_initialised")]
    words = f"--endpoints={ENDPOINTS[0]}", "cluster", "init", "--cluster", f"n1={PEERS[0]}"
    shown = run(cluster, *words, expect=exit_codes.REFUSED)
    assert "already" in shown.stderr
    assert [asked[0] for asked in cluster.asked] == ["initialise"] * 3
    assert len({asked[2] for asked in cluster.asked}) == 1


@pytest.mark.parametrize(
    ("statuses", "words", "said"),
    [
        ([status_of(1), status_of(2, "voter", "00ff")], [], "already belongs to cluster 00ff"),
        ([status_of(1), status_of(2, "waiting", "00ff")], [], "already belongs to cluster 00ff"),
        ([status_of(1)], [], "of 3 endpoints, only these answered: n1"),
        ([], [], "only these answered: none"),
        (
            [status_of(2)],
            ["--cluster", "n1=tcp://h:1,n2=tcp://h:2"],
            "n1, the first member by name, is not among",
        ),
    ],
)
def test_init_is_refused_where_it_might_begin_twice_or_half(
    cluster: Pretended, statuses: list[NodeStatus], words: list[str], said: str
) -> None:
    cluster.statuses = {status.client_endpoint: status for status in statuses}
    assert said in run(cluster, *IMPATIENT_INIT, *words, expect=exit_codes.REFUSED).stderr
    assert cluster.asked == []


def listing(number: int) -> NodeStatus:
    """A node that has --cluster with all three."""
    return status_of(number)._replace(peer_endpoints={f"n{n}": peer for n, peer in enumerate(PEERS, 1)})


def test_init_needs_all_nodes_of_their_list(cluster: Pretended) -> None:
    cluster.statuses = {ENDPOINTS[0]: listing(1), ENDPOINTS[1]: listing(2)}
    two = f"--endpoints={ENDPOINTS[0]},{ENDPOINTS[1]}"
    for words in (), ("--cluster", f"n1={PEERS[0]},n2={PEERS[1]},n3={PEERS[2]}"):
        assert (
            "also names n3" in run(cluster, two, "cluster", "init", *words, expect=exit_codes.REFUSED).stderr
        )
    assert cluster.asked == []


def test_init_asks_a_node_where_it_has_answered_and_a_lone_one_may_have_begun(cluster: Pretended) -> None:
    hidden = status_of(1)._replace(client_endpoint="tcp://inside:7001", peer_endpoints={"n1": PEERS[0]})
    cluster.statuses = {ENDPOINTS[0]: hidden}
    cluster.failures = [OutcomeUnknown("it ended"), ChangeRefused("n1 has begun", "already_initialised")]
    run(cluster, f"--endpoints={ENDPOINTS[0]}", "cluster", "init")
    assert [asked[:2] for asked in cluster.asked[:2]] == [("initialise", ENDPOINTS[0])] * 2


def test_init_waits_for_nodes_that_start_and_begins_with_one_that_may_lead(
    cluster: Pretended, monkeypatch: pytest.MonkeyPatch
) -> None:
    started = dict(zip(ENDPOINTS, (listing(1)._replace(priority=0), listing(2), listing(3)), strict=True))
    answers = iter([dict.fromkeys(ENDPOINTS), started])
    monkeypatch.setattr(cluster, "status_all", lambda timeout_seconds: next(answers))
    run(cluster, "cluster", "init")
    assert cluster.asked[0][:2] == ("initialise", ENDPOINTS[1])
    assert [asked[1:3] for asked in cluster.asked[2:]] == [("n1", PEERS[0]), ("n3", PEERS[2])]


def test_init_wants_endpoints_with_its_names(cluster: Pretended) -> None:
    cluster.statuses = {ENDPOINTS[0]: status_of(1)}
    for members in ("n1", "n1=", "n1=tcp://h:1,n1=tcp://h:2"):
        said = run(cluster, *IMPATIENT_INIT, "--cluster", members, expect=exit_codes.USAGE).stderr
        assert f"--cluster: {members!r}: expected" in said
    assert cluster.asked == []


@pytest.mark.parametrize("words", [("remove", "n3"), ("replace", "n3", "n4")])
def test_a_member_that_leaves_an_encrypted_cluster_keeps_its_key(
    cluster: Pretended, words: tuple[str, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    assert run(cluster, "member", *words).stderr == ""
    keys = ClusterKeys(new_pair()).root_client()
    monkeypatch.setattr(Invocation, "keys", property(lambda _: keys))
    monkeypatch.setattr(Invocation, "client", lambda _: cluster.client((), 5))
    said = run(cluster, "member", *words).stderr
    assert "the machine of n3 still has cluster.key" in said and "assent keys rotate" in said


@pytest.mark.parametrize(("wanted", "words"), [(3, "n2 now stays a learner"), (0, "nothing was added")])
def test_adding_a_learner_again_keeps_it_one_where_votes_move_by_themselves(
    cluster: Pretended, monkeypatch: pytest.MonkeyPatch, wanted: int, words: str
) -> None:
    monkeypatch.setattr(cluster, "status", lambda **_: HEALTHY._replace(voters_wanted=wanted))
    assert words in run(cluster, "member", "add", "n2", PEERS[1], "--learner").stderr


@pytest.mark.parametrize("incoming", ["n2", "n3"])
def test_adding_a_learner_warns_if_its_own_vote_is_still_pending(
    cluster: Pretended, monkeypatch: pytest.MonkeyPatch, incoming: str
) -> None:
    monkeypatch.setattr(cluster, "status", lambda **_: HEALTHY._replace(voters_wanted=3, incoming=[incoming]))
    said = run(cluster, "member", "add", "n2", PEERS[1], "--learner").stderr
    assert ("`assent member demote n2`" in said) == (incoming == "n2")
    assert ("now stays a learner" in said) == (incoming != "n2")
