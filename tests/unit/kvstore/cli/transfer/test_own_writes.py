"""No import without --replace undoes what others have done: drawn moves, and the stories that they miss."""

from contextlib import contextmanager, suppress
from random import Random

import pytest

from kvstore.base.codes import MAX_PUT_BYTES
from kvstore.client import Client
from kvstore.move.assent_side import AssentSide
from kvstore.move.errors import NotOurs
from kvstore.move.mirror import Mirror, is_parking
from tests.harness.draws import draws
from tests.unit.kvstore.cli.transfer.two_stores import Both, gateway, started
from tests.unit.kvstore.client.fake_server import FakeCluster


class Interrupted(Exception):
    pass


@pytest.fixture
def both():
    with started() as both:
        yield both


def records(client):
    return {item.key: item for item in client.prefix("/").items}


def in_order(client, keys):
    items = client.prefix("/", sort_by="create").items
    return [(item.key, item.value, item.lease) for item in items if item.key in keys]


def older_than(key, items):
    return {other for other, item in items.items() if item.create_revision < items[key].create_revision}


def interrupt_writes(patch, count):
    """Lets a run end after its first write, of which `count` revisions arrive."""
    write = AssentSide.write

    def some(self, revisions):
        write(self, revisions[:count])
        raise Interrupted

    patch.setattr(AssentSide, "write", some)


class Move:
    """Both stores, and what clients have done in this cluster."""

    def __init__(self, both, random):
        self.both, self.random = both, random
        self.put = {}  # their records
        self.deleted = {}  # copies, with the revision at which etcd created them
        self.copies = {}  # the same for all keys of the last run that came to its end
        self.revoked = set()
        self.is_used = self.is_finished = self.was_finished = False

    def use_etcd(self):
        etcd, random, key = self.both.etcd, self.random, f"/{self.random.randrange(8)}"
        leases = sorted(etcd.leases().ids)
        match random.choice(["put", "put", "put", "delete", "grant", "revoke"]):
            case "put":
                etcd.put(key, random.choice("ab"), lease=random.choice([0, *leases]))
            case "delete":
                etcd.delete(key)
            case "grant":
                etcd.put(key, "", lease=etcd.grant_lease(500, id=random.getrandbits(30) + 1).id)
            case "revoke" if leases:
                etcd.revoke_lease(random.choice(leases))

    def use_ours(self):
        ours, key = self.both.ours, b"/%d" % self.random.randrange(10)
        leases = sorted(lease for lease in ours.leases().ids if not is_parking(lease))
        self.is_used, before = True, records(ours)
        match self.random.choice(["put", "again", "delete", "revoke"]):
            case "delete":
                ours.delete(key)
            case "revoke" if leases and self.is_finished:
                self.revoked.add(lease := self.random.choice(leases))
                ours.revoke_lease(lease)
            case kind:
                if kind == "again":
                    ours.delete(key)
                ours.put(key, before[key].value if kind == "again" and key in before else "mine")
                self.put[key] = ours.get(key)
                self.deleted.pop(key, None)
        for gone in before.keys() - records(ours).keys():
            self.put.pop(gone, None)
            self.deleted[gone] = self.copies.get(gone)

    def run(self, monkeypatch):
        etcd, ours, prepare = self.both.etcd, self.both.ours, self.random.random() < 0.4
        before, source = records(ours), records(etcd)
        # A lease that has only new keys in etcd passes for a new one.
        old = {item.lease for key, item in source.items() if self.copies.get(key) == item.create_revision}
        self.revoked -= {item.lease for item in source.values()} - old
        with monkeypatch.context() as patch:
            if self.random.random() < 0.3:
                interrupt_writes(patch, self.random.randrange(3))
            try:
                done = self.both.take_over(prepare=prepare)
            except Interrupted:
                self.is_finished &= prepare
            except NotOurs:
                assert not prepare and records(ours) == before
                assert self.is_used or self.was_finished
            else:
                # A preparation brings no new key from the first one on that it has to spare.
                new = {key for key in source if self.copies.get(key) != source[key].create_revision}
                held = [source[key].create_revision for key in new & self.put.keys() if prepare]
                self.copies = {
                    key: item.create_revision
                    for key, item in source.items()
                    if all(item.create_revision < first for first in held)
                }
                self.is_finished |= done.equal
                self.was_finished |= done.equal
                live = {0, *ours.leases().ids}
                come = {key for key in source if source[key].lease in live}
                assert prepare or (done.equal and in_order(ours, come) == in_order(etcd, come))
                assert prepare or come == source.keys() or "left out" in " ".join(done.warnings)
        after = records(ours)
        for key, item in self.put.items():
            # The first run raises all revisions.
            assert after[key][:2] == item[:2] and after[key].version == item.version
            assert after[key] == before[key] or before[key].mod_revision < 1000
            if key in source and not prepare:
                assert older_than(key, before) & after.keys() <= older_than(key, after)
        for key, created in self.deleted.items():
            assert key not in after or key not in source or source[key].create_revision != created
        assert not self.revoked & set(ours.leases().ids)


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize("seed", draws(range(12)))
def test_no_drawn_run_undoes_what_others_have_done(both, monkeypatch, seed):
    random = Random(seed)
    move = Move(both, random)
    for _ in range(8):
        for _ in range(random.randrange(4)):
            move.use_etcd()
        if random.random() < 0.35:
            move.use_ours()
        move.run(monkeypatch)
    assert both.take_over(replace=True).equal
    assert in_order(both.ours, records(both.ours)) == in_order(both.etcd, records(both.etcd))


def test_a_write_after_an_interruption_is_not_taken_for_the_imports(both, monkeypatch):
    both.etcd.put("/a", "1")
    with monkeypatch.context() as patch, suppress(Interrupted):
        interrupt_writes(patch, 1)
        both.take_over()
    both.ours.put("/a", "mine")
    with pytest.raises(NotOurs, match="in /a"):
        both.take_over()


def test_a_key_that_was_put_again_keeps_its_new_place(both):
    for key in ("/a", "/b"):
        both.etcd.put(key, "")
    both.take_over()
    both.ours.delete("/a")
    both.ours.put("/a", "")
    assert both.take_over(prepare=True).changed == 0
    with pytest.raises(NotOurs, match="in /a"):
        both.take_over()


def test_a_lease_without_keys_that_was_revoked_after_the_move_stays_so(both):
    both.etcd.grant_lease(500, id=7)
    both.take_over()
    both.ours.revoke_lease(7)
    both.take_over(prepare=True)
    for _ in range(2):
        assert "the lease 7" in both.take_over().warnings[0] and not both.ours.leases().ids


def test_a_repeated_import_leaves_out_an_ended_lease_and_copies_the_rest(both):
    both.etcd.put("/ended", "", lease=both.etcd.grant_lease(500, id=7).id)
    both.take_over()
    both.ours.revoke_lease(7)
    for night in (8, 9):
        both.etcd.put("/config", str(night))
        both.etcd.put(f"/new/{night}", "", lease=both.etcd.grant_lease(500, id=night).id)
        done = both.take_over()
        assert done.equal and not done.ended_leases and "the lease 7, with /ended" in done.warnings[0]
        assert both.ours.get("/config").value == b"%d" % night and both.ours.get("/ended") is None
        assert both.ours.get(f"/new/{night}").lease == night and 7 not in both.ours.leases().ids
    assert both.take_over(replace=True).equal and both.ours.get("/ended").lease == 7


def test_leases_follow_etcd_until_a_last_run_has_finished(both, monkeypatch):
    for lease in (7, 8):
        both.etcd.grant_lease(500, id=lease)
        both.etcd.put(f"/lock/{lease}", "", lease=lease)
    with monkeypatch.context() as patch:
        patch.setattr(Mirror, "why_not_equal", lambda self: "etcd was written to meanwhile")
        assert not both.take_over().equal
    both.etcd.revoke_lease(7)
    both.ours.revoke_lease(8)  # as if it had run out
    assert both.take_over().equal and [*records(both.ours)] == [b"/lock/8"]
    both.etcd.revoke_lease(8)  # its owner now renews it here
    for lease in (9, 10):
        both.etcd.grant_lease(500, id=lease)
        assert "/lock/8" in both.take_over().warnings[0] and both.ours.get("/lock/8").lease == 8


def test_a_value_that_leaves_no_room_for_a_message_is_signed_too(both):
    both.etcd.put("/a", bytes(MAX_PUT_BYTES - 2))
    both.take_over(prepare=True)
    both.etcd.put("/a", "")
    assert both.take_over().equal


@contextmanager
def second_etcd(both, cluster_id):
    with (
        FakeCluster(1) as cluster,
        gateway(cluster, cluster_id) as address,
        Client(cluster.endpoints) as etcd,
    ):
        yield Both(etcd, address, both.ours, both.endpoints)


def test_two_etcds_are_prepared_side_by_side(both):
    with second_etcd(both, "8") as other:
        for each, lease in ((both, 7), (other, 8)):
            each.etcd.put(f"/{lease}", "up", lease=each.etcd.grant_lease(500, id=lease).id)
            each.take_over(prepare=True)
        assert both.take_over().equal and is_parking(both.ours.get("/8").lease)
        assert other.take_over().equal and set(both.ours.leases().ids) == {7, 8}


def test_a_spared_key_that_is_deleted_here_comes_from_etcd(both):
    both.ours.put("/b", "mine")
    for key in ("/a", "/b", "/c"):
        both.etcd.put(key, "theirs")
    assert "younger ones wait" in both.take_over(prepare=True).warnings[-1]
    both.ours.delete("/b")
    assert both.take_over().equal and both.ours.get("/b").value == b"theirs"


@pytest.mark.parametrize(
    "puts", [0, 1, 4], ids=["at a lower revision", "with another value", "with a later key"]
)
def test_another_etcd_with_the_same_id_overwrites_nothing(both, puts):
    for _ in range(2):
        both.etcd.put("/shared", "first")
    both.take_over()
    with second_etcd(both, "7") as other:
        for _ in range(puts):
            other.etcd.put("/before", "")
        other.etcd.put("/shared", "second")
        for _ in range(2):
            with pytest.raises(NotOurs, match="in /shared"):
                other.take_over()
            other.take_over(prepare=True)
            other.etcd.put("/more", "")
        assert both.ours.get("/shared").value == b"first"
        for key in ("/shared", "/before"):  # an etcd that passes for the first has no key as old as its mark
            other.etcd.delete(key)
        assert other.take_over().equal
