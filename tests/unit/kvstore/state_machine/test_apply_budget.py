"""When a batch looks at the clock, and when it ends."""

from kvstore.state_machine.apply_budget import FEW_WATCHES, MAX_RESULTS_BYTES, UNASKED_BYTES, ApplyBudget


def test_extra_work_counts_with_its_entry():
    budget = ApplyBudget()
    budget.left_bytes -= UNASKED_BYTES - 10
    budget.charge_entries(10, 0)
    assert not budget.is_used_up
    budget.charge_entries(1, 0)
    assert budget.is_used_up
    assert budget.renew(lambda: False) and not budget.is_used_up
    assert not budget.renew(lambda: True)


def test_unknown_work_uses_it_up_however_small_the_entry_is():
    budget = ApplyBudget()
    budget.use_up()
    budget.charge_entries(1, 1)
    assert budget.is_used_up


def test_results_add_up_until_the_next_batch():
    budget = ApplyBudget()
    for may_go_on in True, False:
        budget.charge_entries(MAX_RESULTS_BYTES // 2, MAX_RESULTS_BYTES // 2)
        assert budget.renew(lambda: False) is may_go_on
    budget.begin(watches=0)
    assert budget.renew(lambda: False)


def test_watchers_make_a_put_dearer():
    alone, watched = ApplyBudget(), ApplyBudget()
    watched.begin(FEW_WATCHES)
    assert watched.put_bytes == 2 * alone.put_bytes
