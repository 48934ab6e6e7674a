"""Each page has a way on, and shows what its reader asked for: a real browser before real nodes."""

from kvstore.client import Operation
from kvstore.recipes import Queue, Schedule
from tests.system.web.looking import MARKUP, is_in_sight, rows_of


def test_a_semaphore_shows_its_size_its_holders_and_who_waits(site, ann):
    for value in ("size=2", "size=2", ""):  # the last one is `assent lock`
        lease = site.root.grant_lease(600).id
        site.root.put(f"/shop/slots/{lease:x}", value, lease=lease)
    ann.go("locks")
    assert "2 of 2 slots" in ann.sees("/shop/slots", "main")
    ann.click("/shop/slots")
    ann.sees("A semaphore of size 2. Holders: 2. Waiting: 1.", "main")
    assert [row[0] for row in rows_of(ann, "Line")] == ["holds it", "holds it", "3"]


def test_an_undo_names_what_it_leaves_out_in_its_totals_and_its_result(site, ann):
    site.root.put("/shop/import/ttl", "old", ttl_seconds=600)
    site.root.txn().then(*(Operation.put(f"/shop/import/{name}", "new") for name in ("a", "ttl"))).commit()
    ann.go("changes/shop/import")
    ann.click("Undo")
    left_out = "1 key is left out: /shop/import/ttl (belongs to a lease)"
    ann.sees(left_out, "dialog .totals")
    ann.click("Undo 1 change")
    assert left_out in ann.sees("Undid 1 change", "#result")


def test_the_undo_of_an_expiry_offers_the_older_value(site, ann):
    lease = site.root.grant_lease(600).id
    site.root.put("/shop/expired", "older", lease=lease)
    site.root.revoke_lease(lease)
    ann.open_key("/shop/expired")
    for label in ("Undo", "Use the older value", "Review", "Save it without a TTL", "Save"):
        ann.click(label)
    ann.sees("Saved", "#result")
    assert site.root.get("/shop/expired").value == b"older"


def test_after_a_compaction_only_what_is_left_is_offered(site, ann):
    site.root.put("/shop/compacted", "1")
    ann.open_key("/shop/compacted")
    ann.sees("Undo", "article")
    site.root.put("/shop/other", "")
    site.root.compact(site.root.put("/shop/other", "").revision)
    ann.click("Undo")
    ann.sees("history", "dialog .refusal")
    assert ann.labels("dialog button") == ["Close"] and ann.faults(400) == []
    ann.errors.clear()
    ann.click("Close")
    ann.wait_for("!document.querySelector('article td button')")
    ann.go("changes/shop/compacted")
    assert rows_of(ann, "Changes")[0][-1] == ""
    site.root.put("/shop/compacted", "2")
    ann.open_key("/shop/compacted")
    ann.click("Revert to this")
    ann.click("Revert 1 key")
    ann.sees("Reverted 1 key", "#result")


def test_a_compacted_revision_of_a_kept_path_can_be_undone_from_above_it(site, ann):
    site.root.history.keep("/shop/above/kept", 3600)
    site.root.put("/shop/above/gone", "")
    site.root.put("/shop/above/kept/a", "")
    site.root.delete_tree("/shop/above/kept")
    site.root.compact(site.root.put("/shop/other", "").revision)
    ann.go("changes/shop/above")
    assert [row[-1] for row in rows_of(ann, "Changes")] == ["Undo", "Undo", ""]
    ann.click("Undo")
    ann.click("Undo 1 change")
    ann.sees("Undid 1 change", "#result")


def test_the_history_follows_at_an_old_revision_and_keeps_its_earlier_rows(site, ann):
    first, *_ = [site.root.put("/shop/busy", str(number)).revision for number in range(22)]
    ann.look(360, 740, is_phone=True)
    ann.open_key("/shop/busy")
    ann.click("Earlier revisions")
    ann.click(str(first), "article")
    ann.sees(f"This is revision {first}", "article")
    ann.wait_for(is_in_sight("[data-key=value]"))
    newest = site.root.put("/shop/busy", "newest").revision
    ann.wait_for(f"!!document.querySelector('[aria-label=\"Undo revision {newest}\"]')")
    assert len(rows_of(ann, "History")) == 23 and ann.labels("td button").count("Undo") == 1
    ann.look(1280, 800)


def test_changes_keeps_its_earlier_rows_after_an_undo(site, ann):
    for number in range(26):
        site.root.put("/shop/log", str(number))
    ann.go("changes/shop/log")
    ann.click("Earlier revisions")
    ann.wait_for("document.querySelectorAll('tbody tr').length == 26")
    ann.click("Undo")
    ann.click("Undo 1 change")
    ann.wait_for("document.querySelectorAll('tbody tr').length == 27")


def test_a_deleted_key_with_keys_below_it_shows_its_history(site, ann):
    for key in ("/shop/parent", "/shop/parent/child"):
        site.root.put(key, "")
    site.root.delete("/shop/parent")
    ann.open_key("/shop/parent")
    assert [row[3] for row in rows_of(ann, "History")] == ["deleted", "created"]


def test_from_a_search_the_value_is_in_sight_and_edit_is_near(site, ann):
    site.root.txn().then(*(Operation.put(f"/shop/found/{at:02}", "v") for at in range(40))).commit()
    ann.look(360, 640, is_phone=True)
    ann.go("keys/?prefix=/shop/found/")
    ann.click("/shop/found/00")
    ann.wait_for(is_in_sight("[data-key=value]"))
    for key in ("ArrowDown", "Enter"):
        ann.press(key)
    ann.sees("/shop/found/01", "article h2")
    ann.sees("Edit", "article")
    for _ in range(3):  # past the two folders in the heading
        ann.press("Tab")
    assert ann.run("document.activeElement.innerText") == "Edit"
    ann.look(1280, 800)


def test_back_closes_a_dialog_but_loses_no_edit(site, ann):
    site.root.put("/shop/back", "")
    ann.open_key("/shop/back")
    ann.click("Delete the key")
    ann.run("history.back()")
    ann.wait_for("!document.querySelector('dialog')")
    ann.open_key("/shop/back")
    ann.click("Edit")
    ann.type("value", "typed")
    ann.run("history.back()")
    ann.click("Discard it")


def test_a_command_in_a_refusal_is_code_and_a_key_keeps_its_backticks(ann):
    shown = "refusal({message: '/a`b`: use `assent del`'})"
    code = f"import('./notices.js').then(({{refusal}}) => {shown}.innerHTML)"
    assert ann.run(code) == "/a`b`: use <code>assent del</code>."


def test_a_user_of_a_prefix_finds_its_jobs_and_sees_what_a_dead_job_is(site, person):
    Schedule(site.root, "/team-a/report", 3600).claim()
    queue = Queue(site.root, "/team-a/mail", max_attempts=1)
    [job_id] = queue.put(MARKUP + "x" * 300)
    queue.take().fail("e" * 600)
    person.arrive(site, "tim")
    person.click("Jobs", "nav")
    person.sees("/team-a/report", "main")
    person.click("Queues", "nav")
    person.click("1", "main")
    [[job, died, _, error, _]] = rows_of(person, "Dead jobs")
    assert job.startswith(MARKUP) and "…" in job and died.endswith("ago") and "Only this beginning" in error
    person.click(job_id)
    person.sees("x" * 300, "article")
    assert person.run("document.images.length") == 0
