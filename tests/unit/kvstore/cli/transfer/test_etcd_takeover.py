"""`assent import --from-etcd`: keys, leases and revisions of another store, read over etcd's JSON gateway."""

import base64
from itertools import count
from random import Random
from types import SimpleNamespace

import pytest

from kvstore.cli.exit_codes import GENERAL, NOT_EQUAL, REFUSED
from kvstore.cli.transfer.from_etcd import MARGIN
from kvstore.client import Client, Compacted, TooLarge
from kvstore.errors import AssentError
from kvstore.move import etcd_side
from kvstore.move.comparison import Row
from kvstore.move.etcd_access import Access
from kvstore.move.etcd_gateway import EtcdFailed, Gateway
from kvstore.move.etcd_side import EtcdSide
from kvstore.move.mirror import Mirror
from tests.nobody import nobody
from tests.unit.kvstore.cli.transfer.two_stores import started


@pytest.fixture
def both():
    with started() as both:
        yield both


def test_keys_come_over_page_by_page_with_their_bytes(both, monkeypatch):
    monkeypatch.setattr(etcd_side, "WIDE_RANGE_KEYS", 4)
    monkeypatch.setattr(etcd_side, "MAX_ROWS", 3)
    monkeypatch.setattr(etcd_side, "SMALL_DATABASE_BYTES", 0)
    values = {b"/registry/%d" % number: bytes([number, 0, 255]) for number in range(20)}
    for key, value in {**values, b"\x01": b"", b"\xff\xff": b"last"}.items():
        both.etcd.put(key, value)
    done = both.take_over()
    assert (done.keys, done.changed) == (22, 22)
    found = {item.key: item.value for item in both.ours.range(b"\x00", b"\x00").items}
    assert found == {**values, b"\x01": b"", b"\xff\xff": b"last"}


def test_revisions_go_on_above_those_of_etcd_also_after_a_second_import(both):
    for number in range(50):
        both.etcd.put("/a", str(number))
    done = both.take_over()
    assert done.etcd_revision == 51 and done.revision > 51 + MARGIN
    assert both.ours.get("/a").mod_revision > 51
    both.etcd.put("/a", "new")
    again = both.take_over()
    assert (again.changed, again.revision) == (1, done.revision + 1)


@pytest.mark.parametrize(("ahead", "most_raised_keys"), [(0, 1), (1, 1), (2, 0), (20, 0), (20, 1)])
def test_the_past_of_a_cluster_that_is_ahead_cannot_be_taken_for_that_of_etcd(
    both, ahead, most_raised_keys, monkeypatch
):
    """A client that has seen all of etcd resumes at the next revision. It has to learn of the gap."""
    monkeypatch.setattr("kvstore.state_machine.state_machine.MAX_BUMPED_KEYS", most_raised_keys)
    both.etcd.put("/a", "1")
    both.etcd.put("/b", "2")
    both.etcd.delete("/a")
    for number in range(3 + ahead):
        both.ours.put("/own", str(number))
    done = both.take_over(replace=True)
    assert done.etcd_revision == 4 and (done.revision > MARGIN) == (most_raised_keys > 0)
    with pytest.raises(Compacted):
        both.ours.get("/own", revision=done.etcd_revision)
    for revision in range(1, done.etcd_revision + 2):
        with pytest.raises(Compacted):
            both.ours.watch("/", prefix=True, start_revision=revision)
    assert both.take_over(replace=True).changed == 0


def test_a_repeated_import_succeeds_though_etcd_has_overtaken_what_the_cluster_had(both, monkeypatch):
    """When the keys are here, they are too many for the revisions to be raised."""
    monkeypatch.setattr("kvstore.state_machine.state_machine.MAX_BUMPED_KEYS", 1)
    for name in "abc":
        both.etcd.put(f"/{name}", name)
    for number in range(10):
        both.ours.put("/own", str(number))
    both.take_over()
    for number in range(20):
        both.etcd.put("/a", str(number))
    assert both.take_over(replace=True).changed == 2


def test_a_second_import_changes_only_what_differs(both):
    for name in "abc":
        both.etcd.put(f"/{name}", name)
    both.take_over()
    both.etcd.put("/b", "new")
    both.etcd.delete("/c")
    both.ours.put("/own", "1")
    assert both.take_over().changed == 1
    assert both.ours.get("/c") is not None
    assert both.take_over(replace=True).changed == 2
    assert [item.key for item in both.ours.prefix("/").items] == [b"/a", b"/b"]


def test_keys_keep_the_order_of_their_creation_also_when_one_is_created_anew(both):
    def order(client):
        items = client.prefix("/", sort_by="create").items
        assert len({item.create_revision for item in items}) == len(items)
        return [item.key for item in items]

    for number in reversed(range(300)):
        both.etcd.put(f"/queue/{number:03}", "job")
    both.take_over()
    assert order(both.ours) == order(both.etcd)
    both.etcd.delete("/queue/200")
    both.etcd.put("/queue/200", "job")
    assert both.take_over().changed == 1
    assert order(both.ours) == order(both.etcd)


def test_a_lease_with_a_negative_id_is_named_before_anything_is_written(both, monkeypatch):
    both.etcd.put("/a", "1")
    monkeypatch.setattr(EtcdSide, "leases", lambda self: {-5})
    with pytest.raises(AssentError, match="lease -5"):
        both.take_over()
    assert both.ours.get("/a") is None


def test_leases_keep_their_ids_and_their_keys(both):
    both.etcd.grant_lease(500, id=77)
    both.etcd.put("/leased", "1", lease=77)
    assert both.take_over().leases == 1
    assert both.take_over().leases == 1
    assert both.ours.lease_info(77, keys=True).keys == [b"/leased"]
    assert both.ours.lease_info(77).ttl_seconds == 500


def test_a_repeated_import_renews_its_leases_together(both, monkeypatch):
    for lease in (1, 2, 3):
        both.etcd.grant_lease(500, id=lease)
    both.take_over()
    renewed, keep_alive = [], both.ours.keep_alive
    monkeypatch.setattr(Client, "keep_alive", lambda _, *ids: renewed.append({*ids}) or keep_alive(*ids))
    assert both.take_over().equal and renewed == [{1, 2, 3}]


def test_a_key_whose_lease_ends_meanwhile_is_left_out(both, monkeypatch):
    both.etcd.grant_lease(500, id=77)
    both.etcd.put("/leased", "1", lease=77)
    monkeypatch.setattr(EtcdSide, "lease_ttl", lambda self, lease: 0)
    assert both.take_over().keys == 0
    assert both.ours.get("/leased") is None


def test_a_key_that_is_too_long_here_is_named(both, monkeypatch):
    rows = [Row(b"/long" * 1000, b"1", 0, 2, 2)]
    monkeypatch.setattr(EtcdSide, "rows", lambda self, likely: iter(rows))
    with pytest.raises(TooLarge, match=r"the key '/long/long.* has 5000 bytes, and the limit is 4096"):
        both.take_over()


@pytest.mark.parametrize(
    ("late", "code", "said"),
    [
        (lambda both: both.etcd.put("/c", "late"), NOT_EQUAL, "etcd was written to meanwhile"),
        (lambda both: both.etcd.delete("/a"), NOT_EQUAL, "etcd was written to meanwhile"),
        (lambda both: both.etcd.revoke_lease(7), 0, "took over 4 keys"),
    ],
)
def test_a_write_to_etcd_is_no_success_but_the_end_of_a_lease_is(both, late, code, said, monkeypatch):
    both.etcd.grant_lease(500, id=7)
    for name in "abc":
        both.etcd.put(f"/{name}", name)
    both.etcd.put("/leased", "", lease=7)
    copy_all = Mirror.copy_all
    monkeypatch.setattr("kvstore.move.mirror._SCANNED_KEYS", 1)
    monkeypatch.setattr(Mirror, "copy_all", lambda *given: (copy_all(*given), late(both)))
    done = both.command("--replace")
    assert done.exit_code == code and said in done.output, done.output


def test_an_import_without_replace_says_that_it_keeps_other_keys(both):
    both.ours.put("/own", "1")
    done = both.command()
    assert done.exit_code == 0 and "kept 1 key that etcd does not have" in done.output
    assert "kept" not in both.command("--replace").output


def test_no_page_can_be_huge_and_few_ask_for_a_wide_range(monkeypatch):
    monkeypatch.setattr(EtcdSide, "_is_small", lambda self: False)
    monkeypatch.setattr(etcd_side, "WIDE_RANGE_KEYS", 100)
    random, asked = Random(1), []
    keys = sorted({bytes(random.choices(b"\0\1a\xfe\xff", k=random.randint(1, 7))) for _ in range(9000)})

    def ask(method, key, range_end, limit):
        found = [each for each in keys if key <= each and (range_end == b"\0" or each < range_end)]
        asked.append((limit, len(found)))
        page = [{"key": base64.b64encode(each)} for each in found[:limit]]
        return {"kvs": page, "count": len(found), "more": len(found) > limit}

    assert [row.key for row in EtcdSide(SimpleNamespace(ask=ask)).rows()] == keys
    assert max(limit for limit, _ in asked) <= 32
    assert sum(counted for _, counted in asked) < 15 * len(keys)


def test_a_repeated_import_takes_back_nothing_that_others_have_written(both):
    for name in "abc":
        both.etcd.put(f"/{name}", "old")
    both.command("--prepare")
    both.etcd.put("/a", "newer")
    assert both.command().exit_code == 0
    both.ours.put("/a", "mine")
    both.ours.delete("/b")
    for _ in range(2):
        refused = both.command()
        assert (
            refused.exit_code == REFUSED
            and "outside of an import from this etcd, in /a, /b." in refused.output
        )
        both.etcd.put("/new", "")
        prepared = both.command("--prepare")
        assert prepared.exit_code == 0 and "did not overwrite" in prepared.output
        assert both.ours.get("/a").value == b"mine" and not both.ours.get("/b") and both.ours.get("/new")
    assert "--replace overwrites what was written or deleted here" in both.command("--replace").output
    assert both.ours.get("/a").value == b"newer" and len(both.ours.users.list().users) == 1


def test_a_key_of_both_stores_stays_until_etcd_gives_it_up(both):
    both.ours.put("/both", "mine")
    both.etcd.put("/both", "theirs")
    both.etcd.put("/a", "1")
    assert (
        "did not overwrite this cluster's own data, or the copy of an import before"
        in both.command("--prepare").output
    )
    both.etcd.put("/a", "2")
    assert "in /both. Nothing was changed" in both.command().output
    both.etcd.delete("/both")
    assert both.command().exit_code == 0 and both.ours.get("/both").value == b"mine"


def test_an_interrupted_import_goes_on_but_stops_at_a_write_of_others(both, monkeypatch):
    both.etcd.put("/a", "1")
    copy_keys = Mirror.copy_keys

    def interrupted(self):
        copy_keys(self)
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(Mirror, "copy_keys", interrupted)
        assert both.command().exit_code == 130
    both.etcd.put("/a", "2")
    with monkeypatch.context() as patch:
        patch.setattr(Mirror, "copy_keys", lambda self: (copy_keys(self), both.ours.put("/a", "mine"))[0])
        assert "in /a. The import has stopped" in both.command().output
    assert both.command().exit_code == REFUSED and both.ours.get("/a").value == b"mine"


def test_a_lock_that_is_released_after_the_preparation_goes_and_own_keys_stay(both):
    both.etcd.grant_lease(500, id=7)
    both.etcd.put("/lock/7", "", lease=7)
    both.take_over(prepare=True)
    both.ours.put("/own", "1")
    both.etcd.revoke_lease(7)
    said = both.command().output
    assert "deleted /lock/7, which had a lease" in said and "--replace deletes /own" in said
    assert [item.key for item in both.ours.prefix("/").items] == [b"/own"] and not both.ours.leases().ids


def test_a_lease_of_the_cluster_with_an_id_of_etcd_is_not_revoked(both):
    both.ours.grant_lease(600, id=7)
    both.ours.put("/own", "1", lease=7)
    both.etcd.grant_lease(300, id=7)
    assert "the lease 7 has another TTL" in both.command("--prepare").output
    refused = both.command()
    assert refused.exit_code == REFUSED and "would revoke the lease 7" in refused.output
    assert both.ours.get("/own").lease == 7


def test_history_is_discarded_only_after_a_warning_and_a_person_may_decline(both, monkeypatch):
    revision = both.ours.put("/own", "1").revision
    both.ours.delete("/own")
    monkeypatch.setattr("kvstore.cli.asking.has_terminal", lambda: True)
    monkeypatch.setattr("kvstore.cli.asking.take_typed_line", lambda _: b"n")
    assert both.command("--prepare").exit_code == GENERAL and both.ours.get("/own", revision=revision)
    assert "discards this cluster's history up to revision 3" in both.command("--prepare", "--yes").output
    both.ours.put("/own", "2")
    again = both.command()
    assert again.exit_code == 0 and "history" not in again.output


def test_a_proxy_of_the_same_cluster_is_refused_before_any_change(both, monkeypatch):
    status = Client.status
    monkeypatch.setattr(Client, "status", lambda *given: status(*given)._replace(cluster_id="07"))
    refused = both.command()
    assert refused.exit_code == REFUSED and "is a proxy of this cluster" in refused.output
    assert both.ours.put("/a", "").revision == 2


def test_short_leases_are_foretold_and_ended_ones_are_counted(both, monkeypatch):
    both.etcd.grant_lease(50, id=7)
    both.etcd.grant_lease(500, id=8)
    monkeypatch.setattr(
        "kvstore.cli.transfer.from_etcd.time", SimpleNamespace(monotonic=count(0, 30).__next__)
    )
    assert "60 s or more, so 1 lease with a TTL from 50 s" in both.command("--prepare").output
    copy_all = Mirror.copy_all
    monkeypatch.setattr(Mirror, "copy_all", lambda *given: (both.etcd.revoke_lease(7), copy_all(*given)))
    assert "1 lease ended in etcd during this run" in both.command("--replace").output


def test_keys_with_a_ttl_leave_room_for_the_leases_of_etcd(both, monkeypatch):
    monkeypatch.setattr("kvstore.backup.misfits.MAX_LEASES", 1)
    both.etcd.grant_lease(500, id=0xAB)
    both.ours.put("/result", "", ttl_seconds=500)
    both.take_over(prepare=True)


def test_a_preparation_names_all_that_the_last_run_would_refuse(both, monkeypatch):
    monkeypatch.setattr("kvstore.backup.misfits.MAX_LEASE_KEYS", 2)
    monkeypatch.setattr("kvstore.backup.misfits.MAX_LEASES", 1)
    status = Client.status
    monkeypatch.setattr(Client, "status", lambda *given: status(*given)._replace(quota_bytes=20))
    both.etcd.grant_lease(500, id=0xAB)
    both.ours.grant_lease(500, id=1)
    for name in "abc":
        both.etcd.put(f"/app/{name}", "12", lease=0xAB)
    both.ours.put("/app", "")
    both.ours.quotas.set("/app", keys=3)
    with pytest.raises(TooLarge) as refused:
        both.take_over(prepare=True)
    for said in ("lease ab has 3 keys", "has 2 leases", "have 28 bytes", "'/app' would hold 4 keys"):
        assert said in str(refused.value)
    assert both.ours.get("/app/a") is None
    with pytest.raises(TooLarge) as refused:
        both.take_over(prepare=True, replace=True)
    assert "have 24 bytes" in str(refused.value) and "would hold" not in str(refused.value)


def test_a_key_whose_lease_etcd_has_lost_is_not_left_out_in_silence(both, monkeypatch):
    both.etcd.grant_lease(500, id=7)
    both.etcd.put("/stuck", "1", lease=7)
    monkeypatch.setattr(EtcdSide, "leases", lambda self: set())
    with pytest.raises(TooLarge, match="the key '/stuck' has the lease 7, which etcd has lost"):
        both.take_over(prepare=True)


@pytest.mark.parametrize(("key", "lease"), [(b"/stuck", 7), (b"/ended", 0)])
def test_the_lease_of_a_key_is_known_though_etcd_37_names_none_for_keys_only(key, lease):
    def ask(method, key, keys_only=False):
        row = {"key": base64.b64encode(key).decode()} | ({} if keys_only else {"lease": "7"})
        return {"kvs": [row]} if key == b"/stuck" else {}

    assert EtcdSide(SimpleNamespace(ask=ask)).lease_of(key) == lease


def test_large_values_get_their_lease(both):
    """The values that one transaction keeps are limited in size."""
    both.etcd.grant_lease(500, id=7)
    for number in range(17):
        both.etcd.put(f"/{number}", bytes(1 << 20), lease=7)
    assert both.take_over().equal


def test_a_cluster_with_many_keys_of_its_own_is_no_place_for_an_etcd(both, monkeypatch):
    monkeypatch.setattr("kvstore.state_machine.state_machine.MAX_BUMPED_KEYS", 1)
    for name in "abc":
        both.ours.put(f"/{name}", "own")
    for number in range(10):
        both.etcd.put("/theirs", str(number))
    with pytest.raises(AssentError, match="import into a new one"):
        both.take_over()


@pytest.mark.parametrize(
    ("form", "said"),
    [
        ("ftp://{}", "expected http://HOST:PORT"),
        ("{}", r"http://{} gave no answer: .*refused"),
        ("not a host", "gave no answer"),
    ],
)
def test_what_is_no_etcd_is_named(form, said):
    with nobody() as address, pytest.raises(EtcdFailed, match=said.format(address)):
        Gateway(form.format(address), Access(), 5).ask("lease/leases")


def test_missing_tls_files_are_named():
    with nobody() as address, pytest.raises(EtcdFailed, match="TLS files cannot be used"):
        Gateway(address, Access(ca="/nowhere/ca.pem"), 5)


def test_an_etcd_that_has_users_says_with_which_option_to_log_in(both):
    both.etcd.users.add("root", admin=True, write_prefix="")
    both.etcd.users.require_login()
    with pytest.raises(EtcdFailed, match=r"it has users.* --etcd-user NAME:PASSWORD"):
        both.take_over()
