"""Random mistakes are taken back, with tiny pieces and bounds, and compared with a plain model.

Between the attempts, others write and the history is compacted. An attempt may lose a request or its answer.
"""

import random
from contextlib import suppress

import pytest

from kvstore import errors, protocol
from kvstore.cli.transfer import writing
from kvstore.cli.transfer.changes import Contents, Storing, changes_of
from kvstore.cli.transfer.paced import Paced
from kvstore.client import Client
from kvstore.client.history import undo
from kvstore.client.ops.call import each_call
from kvstore.state_machine import state_machine
from kvstore.state_machine.history import reads
from tests.harness.draws import draws
from tests.unit.kvstore.client.fake_server import FakeCluster

KEYS = [b"/app/%d" % number for number in range(10)]
ROW_BYTES = 530  # a little more than a change of one of these keys takes in a kept path


@pytest.fixture
def client(monkeypatch):
    for module in (protocol, state_machine):
        monkeypatch.setattr(module, "MAX_DELETE_KEYS", 4)
    monkeypatch.setattr(undo, "KEYS_AT_ONCE", 3)
    monkeypatch.setattr(writing, "_MAX_OPERATIONS", 3)
    monkeypatch.setattr(reads, "MAX_ROWS", 3)
    monkeypatch.setattr(reads, "NARROW_KEYS", 2)
    with FakeCluster(1) as cluster, Client(cluster.endpoints, timeout_seconds=30) as client:
        cluster.tell_time(1_900_000_000)
        yield client


def state(client):
    return {each.key: (each.value, each.lease) for each in client.walk("/app")}


class Story:
    """One mistake, and the attempts to take it back."""

    def __init__(self, client, seed):
        self.client, self.chance = client, random.Random(seed)
        self.theirs = {}  # what others have left in a key since the mistake
        self.been_back = set()  # the keys that were as before the mistake when others began to write
        for key in KEYS:
            self.start = client.put(key, b"good").revision
        self.good = state(client)
        if self.chance.random() < 0.6:
            client.history.keep("/app", 3600, max_bytes=self.chance.choice((11, 100)) * ROW_BYTES)
        self.kind = self.chance.choice(("delete", "delete", "replace", "lease"))
        self._err()
        self.wrong = state(client)
        self.revisions = range(self.start + 1, client.status().revision + 1)

    def _err(self):
        if self.kind == "delete":
            self.client.delete_all("/app/")
        elif self.kind == "replace":
            wanted = dict.fromkeys([*self.chance.sample(KEYS, 5), b"/app/new"], b"wrong")
            how = Storing("/app", replace=True)
            changes = changes_of(Paced(self.client, 30), Contents([*wanted.items()]), how)
            writing.Writer(Paced(self.client, 30), changes, how).write(lambda stored: None)
        else:
            self.client.put(self.chance.choice(KEYS), self.chance.choice(("good", "wrong")), ttl_seconds=600)

    def let_time_pass(self):
        client, chance = self.client, self.chance
        self.been_back.update(key for key, now in state(client).items() if now == self.good.get(key))
        for key in chance.sample(KEYS, chance.choice((0, 1, 2, 3))):
            if chance.random() < 0.4:
                client.put(key, b"%d" % chance.randrange(1 << 30))
                self.theirs[key] = state(client)[key]
            elif client.delete(key).deleted:
                self.theirs[key] = None
        if chance.random() < 0.4:
            client.compact(client.put("/other", "").revision)

    def plan(self, is_undo):
        if is_undo:
            return self.client.history.plan_undo(self.chance.choice(self.revisions))
        plan = self.client.history.plan_revert("/app", self.start)
        for change in plan.changes:  # a revert names what it overwrites
            self.theirs.pop(change.key, None)
        return plan

    def attempt(self, plan, writes):
        """Raises Unreachable at that write, before or after the node has carried it out."""

        def failing(call):
            nonlocal writes
            writes -= call.kind == protocol.WRITE
            if writes or self.chance.random() < 0.5:
                result = yield call
            if not writes:
                writes = -1
                raise errors.Unreachable(("the test",))
            return result

        return self.client.lowlevel.run(each_call(undo.apply_steps(plan, None), failing))

    def is_readable(self):
        with suppress(errors.Compacted):
            return bool(self.client.history.as_of(self.start, "/app").walk("/app"))
        return False

    def judge(self, applied, was_readable):
        now, named = state(self.client), {each.key for each in applied.skipped}
        for key, left in self.theirs.items():
            assert now.get(key) == left, f"another writer's change of {key} is lost"
        for key in (self.good.keys() | self.wrong.keys()) - (self.been_back & self.theirs.keys()):
            good = self.good.get(key)
            if self.wrong.get(key) != good and now.get(key) != good and key not in named:
                assert self.is_readable() or not was_readable, f"the way back has destroyed {key}"
                raise AssertionError(f"{key} is neither back nor named after a {self.kind}")
        if not self.theirs and not named:
            assert now == self.good
        assert named <= self.theirs.keys(), f"keys are left out without a cause after a {self.kind}"


@pytest.mark.parametrize("seed", draws(range(60)))
def test_each_key_of_a_mistake_comes_back_or_is_named_and_no_other_change_is_lost(client, seed):
    story = Story(client, seed)
    chance, is_undo = story.chance, story.chance.random() < 0.6
    story.let_time_pass()
    was_readable = story.is_readable()
    try:
        plan = story.plan(is_undo)
    except errors.Compacted:
        assert not was_readable
        return
    for writes in [*(chance.randint(1, 4) for _ in range(chance.randrange(3))), -1, -1]:
        with suppress(errors.Unreachable):
            story.judge(story.attempt(plan, writes), was_readable)
        story.let_time_pass()
        was_readable = story.is_readable()
        if chance.random() < 0.3:
            plan = client.history.plan_rest(plan) if writes > 0 else plan
