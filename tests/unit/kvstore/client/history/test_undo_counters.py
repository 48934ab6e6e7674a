"""No plan makes a counter give a number twice, and mistakes with a counter are still taken back."""

import pytest

from kvstore.client import Operation
from kvstore.client.ops.paging import Pager
from kvstore.recipes import Counter


@pytest.fixture
def invoices(client):
    return Counter(client, "/shop/invoices")


@pytest.fixture
def good(client, invoices):
    """The revision at which the counter is 1. It is 3 now."""
    invoices.add()
    revision = client.put("/shop/workers", "1").revision
    client.put("/shop/workers", "2")
    invoices.add(2)
    return revision


def skipped(applied):
    return {each.key.decode(): each.code for each in applied.skipped}


def test_a_revert_leaves_counters_and_sets_other_numbers_back(client, invoices, good):
    Counter(client, "/shop/newer").add(-1)
    assert skipped(client.history.revert("/shop", good)) == {"/shop/invoices": "job", "/shop/newer": "job"}
    assert (invoices.value(), client.get("/shop/workers").value) == (3, b"1")
    assert not client.history.revert("/shop", good, jobs=True).skipped and invoices.value() == 1


def test_a_restore_leaves_a_counter_after_a_compaction(client, invoices, good):
    records = client.history.as_of(good).walk("/shop")
    client.compact(client.put("/other", "").revision)
    assert skipped(client.history.plan_restore("/shop", records)) == {"/shop/invoices": "job"}


@pytest.mark.parametrize("others", [0, 1])
def test_a_deleted_counter_returns_with_its_last_number(client, invoices, others):
    counters = [invoices, *(Counter(client, "/shop/orders") for _ in range(others))]
    good = [each.add() and client.put("/shop/workers", "1").revision for each in counters][-1]
    client.put("/shop/workers", "2")
    [each.add(2) for each in counters]
    client.delete_tree("/shop")
    for _ in range(2):
        client.history.revert("/shop", good)
        assert {each.value() for each in counters} == {3} and client.get("/shop/workers").value == b"1"


def test_a_deleted_counter_returns_from_an_old_backup_with_its_last_number(client, invoices, good):
    records = [*client.history.as_of(good).walk("/shop")]
    client.compact(client.put("/other", "").revision)
    client.delete("/shop/workers")
    invoices.add()
    client.delete("/shop/invoices")
    client.history.apply(client.history.plan_restore("/shop", records))
    assert (invoices.value(), client.get("/shop/workers").value) == (4, b"1")


def test_a_deleted_counter_returns_to_its_seed_with_its_last_number(client, invoices):
    client.put("/shop/workers", "1")
    seeded = client.put("/shop/invoices", "1000").revision
    client.put("/shop/workers", "2")
    client.delete("/shop/workers")
    invoices.add(5)
    client.delete("/shop/invoices")
    client.history.revert("/shop", seeded)
    assert (invoices.value(), client.get("/shop/workers").value) == (1005, b"1")


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_backup_that_is_ahead_of_a_restored_cluster_raises_a_counter(client, invoices, good, is_deleted):
    now = client.get("/shop/invoices")
    lost = now._replace(value=b"100", version=now.version + 97, mod_revision=now.mod_revision + 97)
    if is_deleted:
        client.delete("/shop/invoices")
    client.history.apply(client.history.plan_restore("/shop", [lost]))
    assert invoices.value() == 100


@pytest.mark.parametrize("others", [0, 40])
@pytest.mark.parametrize("is_deleted_again", [False, True])
def test_a_counter_that_a_plan_brought_back_keeps_its_number(client, invoices, is_deleted_again, others):
    settings = [f"/shop/workers/{number}" for number in range(1 + others)]
    seeded = [client.put(key, "1000").revision for key in ("/shop/invoices", *settings)][-1]
    invoices.add(5)
    [client.put(key, "2000") for key in settings]
    client.history.undo(client.delete_tree("/shop").revision)
    if is_deleted_again:
        client.delete_tree("/shop")
    for _ in range(2):
        client.history.revert("/shop", seeded)
        assert invoices.value() == 1005 and {client.get(key).value for key in settings} == {b"1000"}


def test_a_deleted_counter_returns_with_a_lower_number_only_if_it_has_counted_down(client, invoices):
    stock = Counter(client, "/shop/stock")
    stock.add(100)
    invoices.add(1000)
    good = client.get("/shop/invoices").mod_revision
    client.put("/shop/invoices", "0")
    invoices.add()
    stock.add(-2)
    stock.add(-3)
    client.delete_tree("/shop")
    client.history.revert("/shop", good)
    assert (invoices.value(), stock.value()) == (1000, 95)


def test_a_reset_that_a_compaction_hides_does_not_pass_for_counting_down(client, invoices):
    invoices.add(1000)
    backup = [client.get("/shop/invoices")]
    client.put("/shop/invoices", "0")
    invoices.add()
    invoices.add()
    client.compact(client.put("/other", "").revision)
    client.delete("/shop/invoices")
    client.history.apply(client.history.plan_restore("/shop", backup))
    assert invoices.value() == 1000


def test_a_counter_that_a_plan_has_lowered_may_rise_again(client, invoices, good):
    invoices.add()
    client.history.revert("/shop", good, jobs=True)
    assert not client.history.revert("/shop", good + 2).skipped and invoices.value() == 3


@pytest.mark.parametrize(("is_scattered", "most_pages"), [(False, 80), (True, 150)])
def test_a_revert_of_many_deletions_reads_each_key_once(client, monkeypatch, is_scattered, most_pages):
    pairs = [[f"/shop/{b}/{a}" if is_scattered else f"/shop/{a}/{b}" for b in "ab"] for a in range(70)]
    good = [client.put(key, "1").revision for pair in pairs for key in pair][-1]
    client.history.undo(client.delete_tree("/shop").revision)
    for pair in pairs:
        client.txn().then(*map(Operation.delete, pair)).commit()
    pages, took = [], Pager.took
    monkeypatch.setattr(Pager, "took", lambda pager, page: (pages.append(page), took(pager, page))[1])
    assert len(client.history.plan_revert("/shop", good).changes) == 140
    assert len(pages) <= most_pages and sum(len(page.items) for page in pages) <= 3 * 140


def test_a_former_counter_that_a_plan_brought_back_is_a_plain_number(client, invoices, good):
    plain = client.put("/shop/invoices", "10").revision
    client.put("/shop/invoices", "20")
    client.history.undo(client.delete_tree("/shop").revision)
    assert not client.history.revert("/shop", plain).skipped and invoices.value() == 10


@pytest.mark.parametrize("is_written_by_plan", [False, True])
def test_a_counter_that_began_anew_after_a_delete_is_repaired(client, invoices, good, is_written_by_plan):
    mistake = client.delete_tree("/shop").revision
    invoices.add()
    if is_written_by_plan:
        client.history.undo(client.delete_tree("/shop").revision)
    assert not client.history.revert("/shop", mistake - 1).skipped and invoices.value() == 3


def test_a_mistaken_put_or_addition_is_taken_back(client, invoices, good):
    client.history.revert("/shop", client.put("/shop/invoices", "900").revision - 1)
    assert invoices.add(1000) == 1003
    client.history.undo(client.get("/shop/invoices").mod_revision)
    assert invoices.value() == 3


def test_a_forced_undo_takes_back_no_later_addition(client, invoices):
    start = client.put("/shop/invoices", "1000").revision
    invoices.add()
    assert skipped(client.history.undo(start)) == {"/shop/invoices": "changed_since"}
    assert skipped(client.history.undo(start, force=True)) == {"/shop/invoices": "job"}


def test_the_forced_rest_of_a_plan_leaves_a_counter(client, invoices):
    good = client.put("/shop/invoices", "1").revision
    client.put("/shop/invoices", "1000")
    plan = client.history.plan_revert("/shop", good)
    invoices.add()
    assert skipped(client.history.plan_rest(plan, force=True)) == {"/shop/invoices": "job"}


def test_an_undo_calls_a_key_leased_that_its_program_has_put_again(client):
    client.put("/shop/alive", "1", ttl_seconds=60)
    mistake = client.delete_tree("/shop").revision
    client.put("/shop/alive", "2", ttl_seconds=60)
    assert skipped(client.history.undo(mistake)) == {"/shop/alive": "leased"}
