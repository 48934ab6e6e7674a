"""The page says what is so, and has no dead ends: a real browser before real nodes."""

from kvstore.client import Operation
from kvstore.recipes import Jobs, ReadLock, Schedule
from tests.system.web.looking import is_in_sight, rows_of


def test_a_save_while_offline_is_known_not_to_have_been_sent(site, ann):
    def set_offline(is_offline: bool) -> None:
        speeds = {"latency": 0, "downloadThroughput": -1, "uploadThroughput": -1}
        ann.call("Network.emulateNetworkConditions", offline=is_offline, **speeds)

    ann.click("New key")
    ann.type("key", "/shop/offline")
    ann.type("value", "1")
    ann.click("Review")
    ann.sees("+ 1")
    ann.call("Network.enable")
    set_offline(True)
    try:
        ann.wait_for("!navigator.onLine")
        ann.click("Save")
        ann.sees("This browser is offline, so nothing was sent")
        for label in ("Back", "Review", "Cancel"):  # a review that fails has saved nothing, either
            ann.click(label)
        ann.sees("Your edit is not saved")
        ann.click("Discard it")
    finally:
        set_offline(False)
        ann.call("Network.disable")
    ann.load_anew(site, "#keys/shop")


def test_a_deleted_folder_shows_the_history_of_its_keys(site, ann):
    site.root.put("/shop/gone/a", "1")
    site.root.delete_tree("/shop/gone", message="tidy up")
    ann.open_key("/shop/gone")
    shown = ann.sees("tidy up", "article")
    assert "/shop/gone/a" in shown and "Nothing is known" not in shown


def test_values_that_differ_only_at_their_ends_are_not_called_the_same(site, ann):
    for end in "ab":
        site.root.put("/shop/long", "line\n" * 20_000 + end)
    ann.open_key("/shop/long")
    shown = ann.sees("Only the beginning", "[data-key=difference]")
    assert "The rest may differ" in shown and "value is the same" not in shown


def test_a_lease_shows_its_hours_and_minutes(site, olga):
    lease = site.root.grant_lease(7139).id
    olga.go("leases")
    assert "1\u00a0h 58\u00a0min" in olga.sees("min", f"[data-key='{lease}']")


def test_a_key_shows_the_time_that_it_has_left_or_which_right_does(site, olga):
    site.root.put("/shop/offer", "1", ttl_seconds=7139)
    olga.open_key("/shop/offer")
    olga.sees("Time left\n1\u00a0h 5", ".facts")
    olga.arrive(site, "ann", "#keys/shop/offer")
    assert "operate" in olga.sees("Time left\n–", "article")


def test_all_readers_before_a_writer_hold_a_lock_and_each_can_be_freed(site, olga):
    root, leases = site.root, [site.root.grant_lease(600).id for _ in range(4)]
    for kind, lease in zip(("read", "read", "write", "read"), leases, strict=True):
        root.put(f"/locks/books/{kind}/{lease:x}", "", lease=lease)
    olga.go("locks")
    olga.sees("/locks/books", "main")
    [row] = [row for row in rows_of(olga, "Locks and elections") if row[0] == "/locks/books"]
    assert (row[1], row[4]) == ("2 readers", "2")
    olga.click("2 readers")
    assert [row[0] for row in rows_of(olga, "Line")] == ["holds it", "holds it", "3", "4"]
    olga.click("Free the lock", "tbody tr:nth-child(2)")
    olga.sees("other readers keep the lock")
    olga.click("Free the lock")
    olga.sees("taken from its holder", "#result")
    assert [each in root.leases().ids for each in leases] == [True, False, True, True]


def test_a_persons_edit_of_a_key_with_a_ttl_is_among_the_changes(site, ann):
    site.root.put("/shop/live/web", "up", ttl_seconds=600)
    ann.open_key("/shop/live/web")
    ann.click("Edit")
    ann.type("value", "down")
    for label in ("Review", "Change it all the same", "Save"):
        ann.click(label)
    ann.sees("Saved", "#result")
    ann.go("changes/shop/live")
    assert "1 revision of jobs" in ann.sees("hidden", "main")
    assert [row[2].split()[0] for row in rows_of(ann, "Changes")] == ["ann"]


def test_a_comparison_comes_into_sight(site, ann):
    for number in range(20):
        site.root.put("/shop/tall", "line\n" * 50 + str(number))
    ann.open_key("/shop/tall")
    ann.click("compare", "article tbody tr:nth-child(20)")
    ann.sees("- 0", "[data-key=difference]")
    ann.wait_for(is_in_sight("[data-key=difference]"))


def test_a_phone_shows_the_failure_of_a_job(site, olga):
    schedule = Schedule(site.root, "a-job-with-a-long-name", "30 3 1 1 *", zone="Europe/Berlin")
    schedule.claim()
    Jobs(site.root).run_now("a-job-with-a-long-name")
    schedule.claim().finish("exit code 3")
    olga.look(360, 740, is_phone=True)
    olga.go("jobs")
    olga.sees("exit code 3", "main")
    assert olga.run(is_in_sight("td strong"))
    olga.look(1280, 800)


def test_enter_repeats_a_search(site, ann):
    site.root.put("/shop/sought/a", "")
    ann.type("prefix", "sought")
    ann.sees("1 key contains", "main")
    site.root.put("/shop/sought/b", "")
    ann.press("Enter")
    ann.sees("2 keys contain", "main")


def test_a_typed_beginning_leads_into_a_large_folder(site, ann):
    for start in range(0, 500, 100):
        puts = (Operation.put(f"/shop/wide/{number:03}", "") for number in range(start, start + 100))
        site.root.txn().then(*puts).commit()
    ann.open_key("/shop/wide")
    ann.type("from", "48")
    assert "479" not in ann.sees("480", "[role=tree]")
    assert ann.run("document.activeElement.value") == "48"


def test_a_user_of_one_path_has_links_to_its_jobs_and_locks(site, ann):
    Schedule(site.root, "/shop/nightly", "30 3 1 1 *").claim()
    with ReadLock(site.root, "/shop/till", ttl_seconds=60), site.root.lock("/secret/till", ttl_seconds=60):
        ann.click("Jobs", "nav")
        ann.sees("/shop/nightly", "main")
        ann.click("Locks", "nav")
        assert "secret" not in ann.sees("/shop/till", "main")


def test_the_field_for_a_moment_takes_an_age_and_refuses_the_future(olga):
    olga.type("at", "2999-01-01 12:00")
    olga.press("Enter")
    assert "future" in olga.run("document.activeElement.validationMessage")
    code = "import('./moments.js').then((it) => Date.now() - Date.parse(it.parseAt('1h 30 min ago')))"
    assert round(olga.run(code) / 600_000) == 9
    olga.type("at", "2h ago")
    olga.press("Enter")
    olga.sees("This is the past", "main")
