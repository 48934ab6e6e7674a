"""What is saved is what was meant, and a plan shows first what matters: a real browser before real nodes."""

from kvstore.client import Operation
from kvstore.protocol.recipes import IDLE_LEASES
from kvstore.recipes import Queue, RateLimit
from tests.system.web.looking import MARKUP, rows_of

IS_ASKED = "document.activeElement.validity.valueMissing"  # the form has led to a box that is not ticked


def test_the_review_asks_about_a_name_with_an_empty_part(site, ann):
    ann.click("New key")
    ann.type("key", "/shop//empty")
    ann.click("Review")
    ann.click("Save")
    assert ann.run(IS_ASKED) and "two slashes" in ann.sees("Create")
    ann.click("Use this name all the same")
    ann.click("Save")
    ann.sees("Saved", "#result")
    assert site.root.delete("/shop//empty").deleted == 1


def test_the_review_asks_about_a_name_outside_the_folder_of_the_dialog(site, olga):
    site.root.put("/shop/db", "")
    olga.open_key("/shop/db")
    olga.click("New key below")
    olga.paste("key", "/url")
    olga.click("Review")
    assert "not below /shop/db/" in olga.sees("The value has")
    olga.click("Save")
    assert olga.run(IS_ASKED) and site.root.get("/url") is None
    olga.click("Use this name all the same")
    olga.click("Save")
    olga.sees("Saved", "#result")
    assert site.root.delete("/url").deleted == 1


def test_a_new_key_that_meets_its_value_with_a_ttl_is_a_conflict(site, ann):
    site.root.put("/shop/switch", "on", ttl_seconds=3000)
    ann.click("New key")
    ann.type("key", "/shop/switch")
    ann.type("value", "on")
    ann.click("Review")
    ann.click("Save")
    assert "Their version has a TTL" in ann.sees("exists already")
    ann.click("Save mine without a TTL")
    ann.sees("Saved", "#result")
    assert site.root.get("/shop/switch").lease == 0


def test_a_key_whose_ttl_has_run_out_becomes_permanent_only_on_purpose(site, ann):
    lease = site.root.grant_lease(600).id
    site.root.put("/shop/brief", "1", lease=lease)
    ann.open_key("/shop/brief")
    ann.click("Edit")
    ann.type("value", "2")
    site.root.revoke_lease(lease)
    for label in ("Review", "Change it all the same", "Save"):
        ann.click(label)
    assert "TTL of this key is gone" in ann.sees("was deleted meanwhile")
    for label in ("Go on editing mine", "Review", "Save"):
        ann.click(label)
    assert ann.run(IS_ASKED) and site.root.get("/shop/brief") is None
    ann.click("Save it without a TTL")
    ann.click("Save")
    ann.sees("Saved", "#result")
    assert site.root.get("/shop/brief").lease == 0


def test_a_revert_says_at_its_top_that_a_key_loses_its_ttl(site, ann):
    then = site.root.put("/shop/sale", "lasting").revision
    site.root.put("/shop/sale", "brief", ttl_seconds=600)
    ann.go(f"keys/shop/sale?revision={then}")
    ann.click("Revert the key to this")
    ann.sees("Revert 1 key")
    assert "1 key loses its lease, and becomes permanent" in ann.labels("dialog h2 + *")[0]
    ann.click("Cancel")


def test_a_size_is_read_as_on_the_command_line_and_shown_before_it_is_saved(site, olga):
    olga.go("users")
    olga.click("Set limits", "[data-key=pia]")
    olga.type("bytes_per_second", "5 apples")
    olga.press("Enter")
    olga.sees("is no size")
    olga.type("bytes_per_second", "5MiB")
    olga.press("Enter")
    olga.sees("no limit → 5.0\u00a0MiB (5\u202f242\u202f880 bytes)")
    assert "pia" not in site.root.users.limits()
    olga.click("Set the limits")
    olga.sees("are set", "#result")
    assert site.root.users.limits()["pia"].bytes_per_second == 5 << 20


def test_a_lease_whose_key_was_replaced_is_shown_anew_before_it_ends(site, olga):
    root, lease = site.root, site.root.grant_lease(600).id
    root.put("/services/old", "", lease=lease)
    olga.go("leases")
    olga.click("End the lease", f"[data-key='{lease}']")
    olga.sees("/services/old")
    root.txn().then(
        Operation.delete("/services/old"), Operation.put("/services/new", "", lease=lease)
    ).commit()
    olga.click("End the lease")
    assert "/services/new" in olga.sees("was not ended") and root.get("/services/new")
    assert f"assent lease revoke {lease}" in olga.sees("was not ended")
    olga.click("End the lease")
    olga.sees("has ended", "#result")
    assert root.get("/services/new") is None


def test_the_shared_lease_of_rate_limits_says_what_it_is_and_warns_before_its_end(site, olga):
    RateLimit(site.root, "/limit", 5, 600).acquire()
    [lease] = [each for each in site.root.leases().ids if each in IDLE_LEASES]
    olga.go("leases")
    assert "rate limits" in olga.sees("/limit", f"[data-key='{lease}']")
    olga.go(f"leases/{lease}")
    said = olga.sees("ends with it", "main")
    assert "Rate limits" in said and "belongs to" not in said
    olga.click("End the lease")
    assert "resets all rate limits" in olga.sees("/limit")
    olga.click("Cancel")


def test_a_plan_begins_with_its_totals_and_deletes_and_its_list_is_one_stop(site, ann):
    def put(names, value):
        return site.root.txn().then(*(Operation.put(f"/shop/many/{name}", value) for name in names)).commit()

    hundreds = [range(start, start + 100) for start in (100, 200, 300)]
    then = [put(names, "old") for names in hundreds][-1].revision
    for names in (*hundreds, "xyz"):
        put(names, "new")
    ann.look(360, 740, is_phone=True)
    ann.go(f"keys/shop/many?at={then}")
    ann.click("Revert the path to this")
    ann.sees("Revert 303 keys")
    assert ann.labels("dialog h2 + *") == ["The plan: delete 3 keys, change 300 keys."]
    assert ann.labels(".plan .kind")[:4] == ["delete", "delete", "delete", "change"]
    assert ann.run("document.querySelector('dialog .main').getBoundingClientRect().bottom <= innerHeight")
    for key in ("Tab", "ArrowDown"):
        ann.press(key)
    assert "/shop/many/y" in ann.run("document.activeElement.innerText")
    for key in ("Tab", "Tab"):  # past the message
        ann.press(key)
    assert ann.run("document.activeElement.innerText") == "Revert 303 keys"
    ann.press("Enter")
    ann.sees("Reverted 303 keys", "#result")
    ann.look(1280, 800)


def test_dead_jobs_are_shown_with_their_errors_and_retried(site, ann):
    queue = Queue(site.root, "/shop/mail", max_attempts=1, ttl_seconds=600)
    first, held, _ = queue.put("a", "b", "c")
    for _ in range(3):
        queue.take().fail(MARKUP)
    queue.put("later", delay_seconds=3600)
    ann.click("Queues")
    assert rows_of(ann, "Queues") == [["/shop/mail", "0", "–", "1", "0", "3", "0"]]
    ann.click("3")
    job, died, *others = rows_of(ann, "Dead jobs")[0]
    assert (job, others) == (f"a\n{first}", ["1", MARKUP, "Retry"]) and died.endswith("ago")
    ann.click("Retry", f"[data-key='{first}']")
    ann.click("Retry")
    ann.sees("Retried 1 job.", "#result")
    with queue.dead.take():
        ann.sees("claimed by a worker", "main")
        ann.click("Retry all")
        assert "Left out: 1 job" in ann.sees("1 job goes back")
        ann.click("Retry 1 job")
        assert f"{held} is claimed" in ann.sees("Retried 1 job. Not retried: 1 job.")
        ann.click("Close")
        ann.click("Queues")
        [[name, waiting, oldest, *others]] = rows_of(ann, "Queues")
        assert (name, waiting, others) == ("/shop/mail", "2", ["1", "0", "1", "0"]) and oldest.endswith(
            ("s", "min")
        )
    assert ann.run("document.images.length") == 0
