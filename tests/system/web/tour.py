"""A user with rights to one path logs in, edits, meets a conflict, deletes a path and undoes that.

A test takes this tour, and so does `pictures.py`.
"""

from collections.abc import Callable

from tests.system.web.login_site import Person, Site

KEY = "/shop/config.yaml"
CONFIG = "currency: EUR\nworkers: 4\ntimeout: 30\nhosts:\n  - db-1\n  - db-2\n"
PRICES = {"/shop/prices/coffee": b"4.20", "/shop/prices/tea": b"3.50"}


def edit_and_undo(site: Site, ann: Person, bob: Person, at_step: Callable[[str], object]) -> None:
    """`at_step` is called with the name of each step, while Ann sees it."""
    for key, value in {KEY: CONFIG, "/secret/token": "hidden", **PRICES}.items():
        site.root.put(key, value)
    ann.arrive(site)
    ann.sees("All is well", "h1")
    at_step("1-login")
    assert ann.labels("nav a") == ["Cluster", "Log in"]
    ann.log_in("ann")
    ann.sees("/shop", "article h2")
    assert "secret" not in ann.sees("config.yaml", "[role=tree]")
    at_step("2-landed")
    _change_a_value(site, ann, at_step)
    _meet_a_conflict(site, ann, bob, at_step)
    _delete_and_undo(site, ann, at_step)
    assert ann.faults(409) == bob.faults() == []


def _change_a_value(site: Site, ann: Person, at_step: Callable[[str], object]) -> None:
    ann.click("config.yaml")
    ann.click("Edit")
    ann.type("value", "workers: 8", instead_of="workers: 4")
    at_step("3-edit")
    ann.click("Review")
    ann.type("message", "more workers for the sale")
    assert ann.labels("dialog del, dialog ins") == ["- workers: 4", "+ workers: 8"]
    assert site.root.get(KEY).value == CONFIG.encode()
    at_step("4-review")
    ann.press("Enter")
    ann.sees("Saved as revision", "#result")
    stamp = site.root.history.log(KEY).entries[0].stamp
    assert (stamp.user, stamp.message) == ("ann", "more workers for the sale")


def _meet_a_conflict(site: Site, ann: Person, bob: Person, at_step: Callable[[str], object]) -> None:
    ann.click("Edit")
    ann.type("value", "workers: 12", instead_of="workers: 8")
    bob.arrive(site, "bob", f"#keys{KEY}")
    bob.click("Edit")
    bob.type("value", "timeout: 60", instead_of="timeout: 30")
    bob.click("Review")
    bob.type("message", "the database is slow")
    bob.click("Save")
    ann.sees("timeout: 60", "article .value")  # the page behind the editor has moved on
    ann.click("Review")
    ann.click("Save")
    assert "by bob" in ann.sees("Nothing was saved")
    theirs, mine = ann.labels(".versions pre")
    assert site.root.get(KEY).value.decode() == theirs
    assert ("workers: 8\ntimeout: 60" in theirs, "workers: 12\ntimeout: 30" in mine) == (True, True)
    at_step("5-conflict")
    ann.click("Go on editing mine")
    ann.type("value", "timeout: 60", instead_of="timeout: 30")
    at_step("6-merge")
    ann.save()
    assert b"workers: 12\ntimeout: 60" in site.root.get(KEY).value
    ann.wait_for("document.querySelectorAll('article tbody tr').length == 4")
    at_step("7-saved")


def _delete_and_undo(site: Site, ann: Person, at_step: Callable[[str], object]) -> None:
    def prices() -> dict[str, bytes]:
        return {each.key.decode(): each.value for each in site.root.prefix("/shop/prices").items}

    ann.click("prices")
    ann.click("Delete the path")
    ann.type("message", "old prices")
    assert prices() == PRICES
    at_step("8-delete")
    ann.click("Delete 2 keys")
    ann.sees("Deleted 2 keys", "#result")
    ann.wait_for("!document.querySelector('[role=tree]').innerText.includes('prices')")
    assert prices() == {}
    ann.click("Changes")
    ann.sees("old prices", "tbody tr")
    ann.click("Undo", "tbody tr")
    assert "+ 3.50" in ann.sees("/shop/prices/tea")
    at_step("9-undo")
    ann.click("Undo 2 changes")
    ann.sees("created", "tbody tr")
    at_step("10-undone")
    assert prices() == PRICES
    assert site.root.history.log("/shop").entries[0].stamp.user == "ann"
