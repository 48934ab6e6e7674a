"""What is pasted or typed is what is stored: in Chromium, and in Firefox if it is installed."""

from collections.abc import Iterator

import pytest

from tests.system.web.firefox import PROGRAM, firefox
from tests.system.web.login_site import Hands

MARK = "\ufeff"


@pytest.fixture(scope="module", params=["chromium", "firefox"] if PROGRAM else ["chromium"])
def hands(request, site, tmp_path_factory) -> Iterator[Hands]:
    if request.param == "chromium":
        person = request.getfixturevalue("person")
        person.arrive(site, "olga")
        yield person
    else:
        with firefox(tmp_path_factory.mktemp("firefox")) as person:
            person.arrive(site, "olga")
            yield person


def paste_over_all(hands: Hands, text: str) -> None:
    hands.wait_for("!!document.querySelector('textarea')")
    hands.run("document.querySelector('textarea').select()")
    hands.paste("value", text)


def edit(site, hands: Hands, key: str, stored: str) -> None:
    site.root.put(key, stored)
    hands.open_key(key)
    hands.click("Edit")


def test_a_paste_that_replaces_all_is_stored_as_pasted(site, hands):
    texts = [
        ("old\r\nscript\r\n", "#!/bin/sh\nexit\n"),
        ("old\nscript\n", "a\r\nb\r\n"),
        (f"{MARK}old\r\n", f"{MARK}a\r\nb\nc"),
        (f"{MARK}old", "plain"),
    ]
    for number, (stored, pasted) in enumerate(texts):
        edit(site, hands, f"/over/{number}", stored)
        paste_over_all(hands, pasted)
        hands.save()
        assert site.root.get(f"/over/{number}").value == pasted.encode()


def test_a_second_paste_into_a_new_key_has_its_own_line_ends_and_the_review_names_them(site, hands):
    hands.go("keys")
    hands.click("New key")
    hands.type("key", "/second")
    for text in ("a\nb\n", "c\r\nd\r\n"):
        paste_over_all(hands, text)
    hands.click("Review")
    assert "Line ends: CRLF" in hands.sees("The value has")
    hands.click("Save")
    hands.sees("Saved", "#result")
    assert site.root.get("/second").value == b"c\r\nd\r\n"
    site.root.delete("/second")


def test_after_an_undone_paste_a_part_gets_the_stored_line_ends_and_no_second_mark(site, hands):
    edit(site, hands, "/part", f"{MARK}a\r\n")
    paste_over_all(hands, "wrong\n")
    hands.undo_typing()
    hands.run("document.querySelector('textarea').setSelectionRange(0, 0)")
    hands.paste("value", f"{MARK}new\n")
    hands.save()
    assert site.root.get("/part").value == f"{MARK}new\r\na\r\n".encode()


def test_a_whole_path_takes_the_place_of_the_proposed_beginning(site, hands):
    site.root.put("/p", "")
    hands.open_key("/p")
    hands.click("New key below")
    hands.insert("x")
    hands.press("Backspace")
    for letter in "/p/q/typed":
        hands.insert(letter)
    assert hands.run("document.querySelector('[name=key]').value") == "/p/q/typed"
    hands.click("Cancel")
    hands.click("New key below")
    hands.paste("key", "/p/q/pasted")
    hands.type("value", "1")
    hands.save()
    assert site.root.delete("/p/q/pasted").deleted == 1
