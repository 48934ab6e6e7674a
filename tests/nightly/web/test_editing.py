"""Logging in, editing and operating: real browsers, TLS, and three encrypted nodes."""

import json
import random
import re

from kvstore.base.codes import KEY_RANGE, MAX_BODY_BYTES, READS, WRITES
from kvstore.client import Operation, Right
from kvstore.process.passwords import hashed
from kvstore.recipes import Jobs, Schedule
from tests.system.web.login_site import PASSWORD, Person
from tests.system.web.looking import FAINT, MARKUP
from tests.system.web.tour import edit_and_undo

TYPED = "document.querySelector('textarea').value"


def test_a_user_of_one_path_edits_meets_a_conflict_deletes_and_undoes_on_a_phone(site, person):
    def is_readable(step: str) -> None:
        for scheme in ("dark", "light"):
            person.look(360, 740, scheme, is_phone=True)
            assert person.run(FAINT) == [], step
        widths = (
            "[document.documentElement, document.querySelector('dialog')].map((it) => it?.scrollWidth ?? 0)"
        )
        assert max(person.run(widths)) == 360, step
        assert person.labels("main .refusal") == [], step

    with Person() as bob:
        edit_and_undo(site, person, bob, is_readable)
    person.look(1280, 800)


def test_a_reader_has_no_buttons_meets_no_errors_and_leaves_nothing_behind(site, person):
    site.root.put("/shop/motd", "first")
    site.root.put("/shop/motd", "hello")
    person.arrive(site)
    person.type("user", "reader")
    person.type("password", "wrong")
    person.press("Enter")
    person.sees("password", ".login .refusal")
    person.log_in("reader")
    assert person.labels("nav a") == [
        "Cluster",
        "Keys",
        "Changes",
        "Locks",
        "Jobs",
        "Queues",
        "Space",
        "Users",
    ]
    for part, words in (("Changes", "/shop/motd"), ("Space", "motd"), ("Users", "read /shop")):
        person.click(part)
        person.sees(words, "main table")
        assert person.labels("main .refusal, main td button") == [], part
    person.sees("a password", "main table")
    person.open_key("/shop/motd")
    person.sees("created", "article table")
    assert person.labels("main button") == ["Show", "Text", "Hex", "Look further back"]
    person.click("Log out")
    person.sees("Log in", "main")
    assert "shop" not in person.run("document.documentElement.outerHTML + location.hash")
    assert person.faults(401) == []


def test_a_held_enter_key_saves_nothing_and_a_lost_answer_is_not_called_unsaved(site, ann):
    site.root.put("/shop/held", "stored")
    ann.open_key("/shop/held")
    ann.click("Edit")
    ann.type("value", "typed")
    ann.click("Review")
    ann.sees("+ typed")
    ann.run("window.posts = 0; window.realFetch = fetch")
    ann.run(
        "window.fetch = (path, options) => options.method === 'POST' "
        "? Promise.reject(new Error(++window.posts)) : realFetch(path, options); "
        "document.querySelector('dialog .main').focus()"
    )
    enter = {"key": "Enter", "code": "Enter", "windowsVirtualKeyCode": 13, "text": "\r"}
    ann.call("Input.dispatchKeyEvent", type="keyDown", autoRepeat=True, **enter)
    ann.click("Save")
    ann.sees("may have been made")
    assert ann.run("window.posts") == 1
    ann.click("Cancel")
    ann.sees("may have been saved")
    ann.click("Discard it")


def test_an_edit_outlasts_the_session_and_is_shown_to_its_user_alone(site, ann):
    def end_the_session() -> None:
        site.root.users.set_password("ann", hashed(PASSWORD))
        ann.click("Review")
        ann.sees("Your session has ended", "main")
        assert "stored" not in ann.run("document.body.innerText") and not ann.labels("textarea")

    site.root.put("/shop/note", "stored")
    ann.open_key("/shop/note")
    ann.click("Edit")
    ann.type("value", "half typed")
    ann.press("Escape")
    ann.click("Keep it")
    end_the_session()
    ann.log_in("ann")
    ann.save()
    assert site.root.get("/shop/note").value == b"half typed"
    ann.click("Edit")
    ann.type("value", "for ann alone")
    end_the_session()
    ann.log_in("bob")
    assert ann.run("document.querySelector('dialog')") is None


def test_no_byte_changes_but_those_that_are_edited(site, ann):
    values = {
        "crlf": b"a\r\nOLD\r\nb\r\n",
        "cr": b"a\rOLD\rb",
        "mixed": b"a\nOLD\r\nb\rc\n\r\n",
        "bom": b"\xef\xbb\xbfOLD\r\nno final newline",
        "first": b"\n\nOLD \t\xc2\xa0\xe2\x80\xa8\n",
        "cut": b"OLD\n" + "é".encode() * 40_000 + b"end",
    }
    for name, value in values.items():
        site.root.put(f"/shop/bytes/{name}", value)
        ann.open_key(f"/shop/bytes/{name}")
        ann.click("Edit")
        ann.type("value", "NEW", instead_of="OLD")
        ann.save()
        assert site.root.get(f"/shop/bytes/{name}").value == value.replace(b"OLD", b"NEW"), name


def test_bytes_that_are_no_text_are_edited_as_digits_or_loaded_from_a_file(site, ann, tmp_path):
    key, value = b"/shop/\xff\n\xfe", bytes(range(256))
    site.root.put(key, value)
    ann.go("keys/shop/%ff%0a%fe")
    ann.click("Edit")
    ann.type("value", "xy", instead_of="41")
    ann.click("Review")
    ann.sees("Line 5 has “xy”")
    ann.type("value", "c3 a9", instead_of="xy")
    ann.save()
    assert site.root.get(key).value == value.replace(b"A", "é".encode())
    (tmp_path / "file").write_bytes(value[::-1] + b"\r\n")
    ann.click("New key below")
    ann.type("key", "file")
    field = ann.call("Runtime.evaluate", expression="document.querySelector('[type=file]')")["result"]
    ann.call("DOM.setFileInputFiles", files=[str(tmp_path / "file")], objectId=field["objectId"])
    ann.wait_for(f"{TYPED}.startsWith('ff fe')")
    ann.save()
    assert site.root.get(key + b"/file").value == value[::-1] + b"\r\n"
    ann.sees("/file", "article h2")
    ann.click("New key")
    assert ann.run("document.querySelector('[name=key]').value") == "/shop/"
    ann.click("Cancel")


def test_any_value_comes_back_from_the_field_and_any_edit_gives_the_typed_lines(ann):
    chance = random.Random(1)
    pieces = [b"a", b"b", b"\r", b"\n", b"\r\n", b"\xef\xbb\xbf", b"\xed\xa0\x80", b"\xc3", b"\xa9", b"\0"]
    pieces += ["\U0001f600".encode(), b"\xe0\x80\x80", b"\xf4\x90\x80\x80"]
    values = [b"".join(chance.choices(pieces, k=chance.randrange(12))) for _ in range(1000)]
    texts = [value.decode("utf-8", "surrogateescape") for value in values]
    cases = [[text, "".join(chance.choices("ab\n\n", k=chance.randrange(9)))] for text in texts]
    code = f"""import('./draft.js').then((it) => JSON.stringify({json.dumps(cases)}.map(([value, typed]) => [
        it.fromTyped(it.toTyped(value), value), it.fromHex(it.toHex(value)), it.fromTyped(typed, value),
    ])))"""
    for (text, typed), (as_text, as_hex, edited) in zip(cases, json.loads(ann.run(code)), strict=True):
        assert as_text == as_hex == text
        assert re.sub("\r\n?", "\n", edited.removeprefix("\ufeff")) == typed


def test_a_new_key_is_warned_of_never_overwrites_and_can_be_deleted_and_reverted(site, ann):
    for ending, wrong in (("json", "{1"), ("yaml", "a: [1"), ("toml", "a = ")):
        ann.click("New key")
        ann.type("key", f"/shop/{MARKUP}.{ending}")
        ann.type("value", wrong)
        ann.click("Review")
        ann.sees(f"not valid {ending.upper()}")
        ann.click("Save all the same")
        ann.sees(f".{ending}", "article h2")
    key = f"/shop/{MARKUP}.toml"
    ann.click("New key")
    ann.type("key", key)
    ann.type("value", "a = 1")
    ann.click("Review")
    ann.click("Save")
    ann.sees("exists already")
    ann.press("Escape")
    ann.click("Discard it")
    ann.click("Delete the key")
    ann.sees("- a = ")
    site.root.put(key, "a = 2", message=MARKUP)
    ann.click("Delete the key")
    assert MARKUP in ann.sees("Nothing was deleted") and site.root.get(key).value == b"a = 2"
    ann.click("Delete the key")
    ann.sees("deleted", "article tbody tr")
    ann.click("Revert to this", "article tbody tr:last-child")
    ann.click("Revert 1 key")
    ann.sees("Reverted", "#result")
    assert site.root.get(key).value == b"a = " and ann.run("document.images.length") == 0


def test_keys_of_leases_and_locks_are_safe_from_slips_and_a_plan_from_changes(site, ann):
    root = site.root
    with root.lease(60) as lease, root.lock("/shop/run/lock", ttl_seconds=60):
        root.put("/shop/run/web", "up", lease=lease)
        root.put("/shop/run/plain", "1")
        ann.open_key(root.prefix("/shop/run/lock").items[0].key.decode())
        ann.sees("belongs to the lock", "article")
        ann.sees("Look further back", "article")
        assert set(ann.labels("article button")) <= {"JSON", "Text", "Hex", "Look further back"}
        ann.open_key("/shop/run/web")
        ann.click("Delete the key")
        ann.sees("ends with lease")
        ann.click("Delete the key")
        assert ann.run("document.activeElement.validity.valueMissing")
        ann.click("Cancel")
        ann.open_key("/shop/run")
        ann.click("Delete the path")
        ann.sees("2 keys stay as they are")
        root.put("/shop/run/new", "2")
        ann.click("Delete 1 key")
        ann.sees("Nothing was written")
        assert root.prefix("/shop/run/").count == 4
        ann.click("Delete 2 keys")
        ann.sees("Deleted 2 keys", "#result")
        assert [each.lease > 0 for each in root.prefix("/shop/run/").items] == [True, True]


def test_a_forced_undo_a_reverted_path_and_a_saved_key_of_a_lease(site, ann):
    def values() -> list[bytes]:
        return [each.value for each in root.prefix("/shop/back/").items]

    root = site.root
    first, second, _ = (root.put("/shop/back/a", value).revision for value in "123")
    with root.lease(60) as lease:
        root.put("/shop/back/b", "new")
        root.put("/shop/back/c", "up", lease=lease)
        ann.open_key("/shop/back/c")
        ann.click("Edit")
        ann.type("value", "down")
        ann.click("Review")
        ann.click("Change it all the same")
        ann.click("Save")
        ann.sees("Saved", "#result")
        assert values() == [b"3", b"new", b"down"] and root.get("/shop/back/c").lease
        ann.go("changes/shop/back")
        ann.click("Undo", f"tbody td:has([aria-label='Undo revision {second}'])")
        ann.click("Include keys changed since")
        ann.sees("last changed by root")
        ann.click("Undo 1 change")
        ann.sees("Undid", "#result")
        assert values() == [b"1", b"new", b"down"]
        ann.go(f"keys/shop/back?at={first}")
        ann.click("Revert the path to this")
        ann.click("Revert 1 key")
        ann.sees("Reverted", "#result")
        assert values() == [b"1", b"down"]


def test_a_plan_names_the_keys_that_its_user_may_only_read_and_has_no_button(site, person):
    own = Right(READS | WRITES, KEY_RANGE, b"/mixed/a", b"/mixed/m")
    site.root.users.add("carl", read="/mixed", rights=[own])
    site.root.users.set_password("carl", hashed(PASSWORD))
    both = site.root.txn().then(Operation.put("/mixed/b", "1"), Operation.put("/mixed/x", "1")).commit()
    person.arrive(site, "carl", "#changes/mixed")
    person.click("Undo", f"tbody td:has([aria-label='Undo revision {both.revision}'])")
    person.sees("you may only read 1 key")
    assert person.labels("dialog .read-only li") == ["/mixed/x"]
    assert not [label for label in person.labels("dialog button") if label.startswith("Undo")]


def test_a_new_key_in_a_new_folder_is_marked_in_the_tree(ann):
    ann.click("New key")
    ann.type("key", "/shop/fresh/deep/leaf")
    ann.type("value", "1")
    ann.save()
    ann.sees("leaf", "[role=tree] [aria-current]")


def test_a_value_that_is_too_large_is_refused_at_the_review_and_the_largest_is_saved(site, ann, tmp_path):
    def load(size_bytes: int) -> None:
        file = tmp_path / str(size_bytes)
        file.write_bytes(b"v" * size_bytes)
        field = ann.call("Runtime.evaluate", expression="document.querySelector('[type=file]')")["result"]
        ann.call("DOM.setFileInputFiles", files=[str(file)], objectId=field["objectId"])
        ann.wait_for(f"{TYPED}.length == {size_bytes}")
        ann.click("Review")

    ann.click("New key")
    ann.type("key", "/shop/large")
    load(MAX_BODY_BYTES)
    most = int(re.sub(r"\D", "", ann.sees("at most", "dialog .refusal").partition("at most")[2]))
    load(most)
    ann.type("message", "m" * 256)
    ann.click("Save")
    ann.sees("Saved", "#result")
    assert len(site.root.delete("/shop/large", previous=True).previous[0].value) == most


def test_a_bare_413_is_put_down_to_a_proxy(ann):
    code = """import('./server.js').then(async ({post}) => {
        const real = fetch;
        window.fetch = async () => new Response('<html>', {status: 413});
        const refused = post('api/keys/put', {}).catch((error) => error.message);
        window.fetch = real;
        return refused;
    })"""
    assert "client_max_body_size" in ann.run(code)


def test_a_revert_names_the_job_that_it_leaves_alone_and_the_quota_that_would_refuse_it(site, ann):
    root = site.root
    job = Schedule(root, "/shop/bills/job", "30 3 1 1 *")
    job.claim()
    then = root.put("/shop/bills/rate", "1" * 100).revision
    Jobs(root).run_now("/shop/bills/job")
    job.claim().finish()
    root.put("/shop/bills/rate", "2")
    root.quotas.set("/shop/bills/rate", size_bytes=50)
    ann.go("changes/shop/bills")
    ann.sees("of jobs and leases are hidden", "main")
    assert len(ann.labels("tbody tr")) == 2
    for is_refused in (True, False):
        ann.click("Revert to this", f"tbody tr[data-key='{then}']")
        assert ("quota exceeded" in ann.sees("is the state of a job")) == is_refused
        assert ("Revert 1 key" in ann.labels("dialog button")) != is_refused
        ann.click("Close" if is_refused else "Revert 1 key")
        root.quotas.remove("/shop/bills/rate")
    ann.sees("Reverted", "#result")
    assert job.claim() is None
    ann.click("Show them")
    ann.sees("/shop/bills/job/schedule", "main")
    ann.type("author", "ann")
    ann.press("Enter")
    ann.wait_for("document.querySelectorAll('tbody tr').length == 1")


def test_a_refusal_leaves_names_as_they_are(ann):
    said = ["ann may not operate", "a may not operate", "n1 is fenced", "a-1 is fenced", "the plan is old"]
    code = (
        f"import('./notices.js').then((it) => {json.dumps(said)}.map((message) => it.refusal({{message}})))"
    )
    shown = ann.run(f"{code}.then((all) => all.map((it) => it.textContent))")
    assert shown == [f"{each}." for each in (*said[:-1], "The plan is old")]


def test_an_operator_ends_a_lease_frees_a_lock_controls_a_job_and_sets_limits(site, person):
    def confirm(label: str, within: str, result: str) -> None:
        person.click(label, within)
        person.click(label, "dialog")
        person.sees(result, "#result")

    root = site.root
    Schedule(root, "report", "30 3 1 1 *").claim()
    lease = root.grant_lease(600).id
    root.put("/services/web", "up", lease=lease)
    person.arrive(site, "olga", "#leases")
    confirm("End the lease", f"[data-key='{lease}']", "has ended")
    assert root.get("/services/web") is None
    root.lock("/locks/stuck", ttl_seconds=600).acquire()
    person.click("Locks")
    confirm("Free the lock", "[data-key='/locks/stuck']", "taken from its holder")
    assert root.prefix("/locks/stuck").count == 0
    person.click("Jobs")
    confirm("Pause", "main", "is paused")
    confirm("Run now", "main", "will run")
    job = Jobs(root).get("report")
    assert (job.next_due, job.is_requested) == (None, True)
    confirm("Resume", "main", "by its schedule")
    assert Jobs(root).get("report").next_due
    person.click("Users")
    person.click("Set limits", "[data-key=bob]")
    person.type("leases", "7")
    person.press("Enter")
    person.click("Set the limits")
    assert "write /shop" in person.sees("Leases: 7", "[data-key=bob]")
    assert root.users.limits()["bob"].leases == 7 and person.faults() == []


def test_a_user_with_a_prefix_uses_the_parts_for_paths(site, person):
    site.root.put("/stall", "not-for-pia")
    site.root.put("/stall/pias/price", "1")
    person.arrive(site, "pia")
    person.sees("pias", "main")
    for part, words in (("Changes", "/stall/pias/price"), ("Space", "pias/")):
        person.click(part, "nav")
        assert "may not" not in person.sees(words, "main")
    person.go("jobs/stall")
    assert "may not" not in person.sees("There is no job here", "main")
    person.go("changes/")
    person.click("/stall/", "main")
    assert "not-for-pia" not in person.sees("/stall/pias/price", "main")
    person.go("keys/stall")
    person.sees("pias", "main")
    person.click("Delete the path")
    assert "not-for-pia" not in person.sees("/stall/pias/price")
    person.press("Escape")
