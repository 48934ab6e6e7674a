"""Wrong clocks in whole nodes: a majority outvotes one, and otherwise a time is right or refused."""

from random import Random

import pytest

from kvstore import protocol
from kvstore.errors import DoubtfulTime, error_of_result
from kvstore.gateway.cluster.clocks import ClockReading, ClusterClock
from kvstore.protocol import history
from kvstore.state_machine.numbering import EPOCH_MICROSECONDS
from tests.harness.bodies import set_time_body
from tests.harness.memory_cluster import DATE, MemoryCluster

HOUR, YEAR = 3600, 365 * 86_400


class Dated(MemoryCluster):
    def __init__(self, size, seed=1):
        super().__init__(seed, size, records_history=True)

    def true_ms(self):
        return int((DATE + self.clock.now()) * 1000)

    def call(self, kind, body):
        return self.client(self.leader()).call(kind, [body])[0]

    def put(self):
        """Returns the revision, and a true time at which it was the newest."""
        self.clock.advance(0.2)
        revision = self.call(protocol.WRITE, protocol.put_body(0, 0, 0, b"/a", b""))[1]
        self.run(0.2)
        return revision, self.true_ms()

    def stamps(self):
        return {each[0]: each[1] for each in self.call(protocol.READ, history.log_body(b"/a", b""))[5]}

    def at(self, time_ms):
        """Returns the revision, or the range of those to choose from."""
        result = self.call(protocol.READ, history.moment_body(b"/a", time_ms))
        if not result[0]:
            return result[2]
        error = error_of_result(result)
        assert isinstance(error, DoubtfulTime), error
        return range(error.first_revision, error.last_revision + 1)

    def set_clock(self, wrong_seconds, *, restarts):
        self.dates["n1"] = DATE + wrong_seconds
        if restarts:
            self.crash("n1")
            self.start("n1")

    def alarms(self, name="n1"):
        return {tuple(alarm[:2]) for alarm in self.status(name)["alarms"]}


def test_a_new_cluster_has_the_newest_version_before_its_first_write():
    for seed in range(10):
        cluster, results = Dated(3, seed), []
        callers = [cluster.client(name) for name in cluster.names]
        while not results:
            for caller in callers:
                caller.ask(protocol.WRITE, [set_time_body(0, 0, 0)])
            cluster.run(0.005)
            results = [each for caller in callers for each in caller.replies() if hasattr(each, "blob")]
        assert protocol.split_results(results[0].blob, 1)[0][0] == protocol.OK


@pytest.mark.nightly
@pytest.mark.parametrize("wrong_seconds", [6, -HOUR, YEAR])
@pytest.mark.parametrize("when", ["from the start", "while it leads", "beside a dead voter"])
def test_the_wrong_clock_of_a_leader_is_outvoted(wrong_seconds, when):
    cluster = Dated(3)
    leader = Dated(3).leader()  # the same seed elects the same
    if when != "from the start":
        cluster.put()
    if when == "beside a dead voter":
        cluster.crash(next(name for name in cluster.names if name != leader))
        cluster.run(12)
    cluster.dates[leader] = DATE + wrong_seconds
    revision, time_ms = cluster.put()
    cluster.put()
    assert cluster.leader() == leader
    assert abs(cluster.stamps()[revision] - time_ms) < 300 and cluster.at(time_ms) == revision


def test_all_members_name_the_wrong_clock_until_it_is_set():
    cluster = Dated(3)
    cluster.dates["n2"] = DATE + 60
    cluster.run(33)
    assert [cluster.alarms(name) for name in cluster.names] == [{("clock_wrong", "n2")}] * 3
    assert cluster.status("n1")["clock_offsets_ms"] == pytest.approx({"n2": 60_000, "n3": 0}, abs=20)
    cluster.dates.clear()
    cluster.run(8)
    assert cluster.alarms() == set()


def test_an_answer_that_waited_is_no_reading():
    now = [0.0]
    clocks = ClusterClock(lambda: DATE + now[0], lambda: now[0])
    clocks.follow({"n1", "n2", "n3"}, {"n2", "n3"})
    question = clocks.question()
    now[0] = 60.0  # this process was paused
    for name in ("n2", "n3"):
        clocks.hear(name, ClockReading(question.asked_ms, int(DATE * 1000)))
    assert (clocks.time(), clocks.offsets_ms()) == (DATE + 60, {})


@pytest.mark.nightly
@pytest.mark.parametrize("seed", range(40))
def test_with_one_node_a_time_is_right_or_refused_with_the_right_revision_among_the_choices(seed):
    """The clock is wrong for a while, with or without writes, and is set right."""
    chance, cluster = Random(seed), Dated(1)
    moments = [cluster.put() for _ in range(2)]
    cluster.clock.advance(chance.choice([0, 100]))
    cluster.run(0.2)
    restarts = chance.random() < 0.5
    wrong_seconds = chance.choice([HOUR, YEAR] if restarts else [-YEAR, -HOUR, -20, 20, HOUR, YEAR])
    cluster.set_clock(wrong_seconds * (chance.choice([1, -1]) if restarts else 1), restarts=restarts)
    for _ in range(chance.choice([0, 1, 4])):
        cluster.run(0.2)
        cluster.clock.advance(chance.choice([0, 30]))
        moments.append(cluster.put())
    cluster.run(0.2)
    cluster.set_clock(0, restarts=restarts)
    for _ in range(3):
        for revision, time_ms in moments:
            found = cluster.at(time_ms)
            assert revision in found if isinstance(found, range) else revision == found
        moments.append(cluster.put())


@pytest.mark.parametrize("wrong_seconds", [-YEAR, YEAR])
def test_a_clock_that_steps_and_comes_back_between_two_writes_spoils_no_other_time(wrong_seconds):
    cluster = Dated(1)
    before = cluster.put()
    cluster.put()
    for seconds in (wrong_seconds, 0):
        cluster.set_clock(seconds, restarts=False)
        cluster.run(1)
    for revision, time_ms in (before, cluster.put()):
        assert cluster.at(time_ms) == revision


def test_the_time_is_set_back_and_no_stamp_changes():
    cluster = Dated(1)
    sound, _ = cluster.put(), cluster.put()
    cluster.set_clock(YEAR, restarts=True)
    cluster.put()
    cluster.set_clock(0, restarts=True)
    doubtful, stamps = cluster.put(), cluster.stamps()
    cluster.run(32)
    assert cluster.alarms() == {("time_doubtful", "")}
    since = history.log_body(b"/a", b"", since_ms=doubtful[1])
    assert isinstance(error_of_result(cluster.call(protocol.READ, since)), DoubtfulTime)
    _, _, before_ms, after_ms = cluster.call(protocol.WRITE, set_time_body(0, 0, 0))
    assert before_ms == max(stamps.values()) and abs(after_ms - cluster.true_ms()) < 100
    later = [cluster.put(), cluster.put()]
    cluster.run(7)
    assert cluster.alarms() == set()
    cluster.set_clock(0, restarts=True)
    assert cluster.stamps().items() > stamps.items()
    assert all(abs(cluster.stamps()[revision] - time_ms) < 300 for revision, time_ms in later)
    assert [cluster.at(time_ms) for _, time_ms in (sound, *later)] == [each[0] for each in (sound, *later)]
    assert cluster.at(doubtful[1]) == range(sound[0] + 1, doubtful[0] + 1)


@pytest.fixture
def restored(monkeypatch):
    """Lets all nodes start with a restored store. Returns their state machines."""
    machines = []

    def restore(settings, machine, *_):
        machine.await_bump()
        machines.append(machine)
        return 0

    monkeypatch.setattr("kvstore.node.wiring._restore", restore)
    return machines


def raised_to_ms(machine):
    return (EPOCH_MICROSECONDS + 10 * machine.revision) / 1000


def test_the_raise_after_a_restore_takes_the_time_of_the_majority(restored):
    cluster = Dated(3)
    cluster.dates[Dated(3).leader()] = DATE - YEAR
    cluster.leader()
    cluster.run(0.5)
    assert abs(raised_to_ms(restored[0]) - cluster.true_ms()) < 1000


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize(("wrong", "seconds"), [("n1", -HOUR), ("n2", HOUR)])
@pytest.mark.parametrize("remedy", ["start the third", "set the clock"])
def test_the_raise_waits_with_an_alarm_at_one_clock_against_one(restored, wrong, seconds, remedy):
    cluster = Dated(3)
    cluster.crash("n3")
    cluster.dates[wrong] = DATE + seconds
    leader = cluster.leader()
    cluster.run(5)
    assert restored[0].numbering.awaits_bump and ("restore_waits", "") in cluster.alarms(leader)
    if remedy == "start the third":
        cluster.start("n3")
    else:
        cluster.dates.clear()
    mended_ms = cluster.true_ms()
    cluster.run(9)
    assert mended_ms - 100 < raised_to_ms(restored[0]) < cluster.true_ms()
    assert ("restore_waits", "") not in cluster.alarms(leader)


@pytest.mark.parametrize(
    ("others", "agreed"),
    [
        ([], 0),
        ([None], None),
        ([6], None),
        ([4, None], 4),
        ([4, 0], 0),
        ([-HOUR, HOUR], None),
        ([0, HOUR, HOUR], None),
        ([0, None, None, HOUR], None),
        ([4, 6, 6, None], 6),
    ],
)
def test_the_time_of_a_majority_needs_most_voters_and_no_learner(others, agreed):
    clocks = ClusterClock(lambda: DATE, lambda: 0.0)
    assert clocks.time_of_majority() is None
    voters = {f"n{number}": seconds for number, seconds in enumerate(others, 2)}
    clocks.follow({"n1", "learner", *voters}, voters.keys())
    for name, seconds in {**voters, "learner": 0}.items():
        if seconds is not None:
            clocks.hear(name, ClockReading(0, int((DATE + seconds) * 1000)))
    assert clocks.time_of_majority() == (None if agreed is None else DATE + agreed)
