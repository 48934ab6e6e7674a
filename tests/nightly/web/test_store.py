"""The parts "Keys", "Changes", "Leases", "Locks" and "Watches" of the page in a real browser."""

import json
import random
from collections.abc import Callable, Iterator
from difflib import SequenceMatcher

import pytest

from tests.harness.waiting import wait_for
from tests.system.web.browser import Browser
from tests.system.web.looking import FAINT, text_of
from tests.system.web.store_server import MANY, ODD_NAMES, StoreServer

CURRENT = "document.querySelector('[role=tree] [aria-current]')"


@pytest.fixture(scope="module")
def server() -> Iterator[StoreServer]:
    with StoreServer() as served:
        yield served


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with Browser() as opened:
        yield opened


@pytest.fixture
def page(browser: Browser, server: StoreServer) -> Iterator[Callable[..., Browser]]:
    """Opens an address of the page, and checks at the end that nothing went wrong in it."""

    def show(part: str, width: int = 1280, scheme: str = "light") -> Browser:
        browser.look(width, 800, scheme, is_phone=width < 500)
        browser.open("about:blank")  # what follows a "#" alone loads no page anew
        browser.open(server.address + part)
        browser.wait_for("document.querySelector('nav [href=\"#keys\"]')?.hidden === false")
        return browser

    browser.errors.clear()
    yield show
    assert browser.errors == []


def test_an_address_leads_to_a_key_with_its_value_and_what_the_last_change_was(page):
    shown = page("#keys/app/config")
    assert '"id": 12345678901234567890' in text_of(shown, ".value")
    assert text_of(shown, ".difference del") == '-   "workers": 8,'
    assert text_of(shown, ".difference ins") == '+   "workers": 12,'
    assert shown.wait_for(f"{CURRENT}?.innerText") == "config"


def test_a_key_far_down_in_the_tree_is_seen_below_the_state_of_the_cluster(page):
    shown = page("#keys/orders/0080")
    assert shown.wait_for(f"{CURRENT}?.innerText") == "0080"
    place = f"{CURRENT}.getBoundingClientRect()"
    shown.wait_for(f"{place}.top > 0 && {place}.bottom < innerHeight")
    assert shown.run("scrollY") == 0


def test_links_lead_to_the_past_of_a_key_and_the_way_back_leads_home(page):
    shown = page("#keys/app/config")
    shown.wait_for("document.querySelectorAll('tbody tr').length == 3")
    shown.run("document.querySelectorAll('tbody th a')[2].click()")
    shown.wait_for("document.querySelector('.value')?.innerText.includes('\"workers\": 4')")
    shown.run("history.back()")
    shown.wait_for("document.querySelector('.value')?.innerText.includes('\"workers\": 12')")
    shown.run("document.querySelectorAll('tbody tr')[2].querySelector('td a').click()")
    shown.wait_for("document.querySelector('.difference del')?.innerText.includes('4')")


def test_a_change_is_shown_without_asking(page, server):
    server.put("/live", "before")
    shown = page("#keys/live")
    assert text_of(shown, ".value") == "before"
    server.put("/live", "after")
    shown.wait_for("document.querySelector('.value')?.innerText == 'after'")
    shown.wait_for("document.querySelectorAll('tbody tr').length == 2")


def test_a_deleted_key_still_has_its_past(page):
    shown = page("#keys/app/old")
    shown.wait_for("document.querySelector('tbody')?.innerText.includes('deleted')")
    assert "This key was deleted." in text_of(shown, "article p")


def test_a_deletion_names_its_author_and_leads_to_the_tree_before_it(page):
    shown = page("#changes/shop")
    shown.wait_for("document.querySelectorAll('tbody tr').length == 3")
    shown.run("document.querySelector('.bar a:not([aria-current])').click()")
    shown.wait_for("document.querySelectorAll('tbody tr').length == 1")
    row = text_of(shown, "tbody tr")
    for part in ("min ago", "deploy", r"<img src=x onerror=alert(1)>\u{202e} tidy up", "deleted /shop/open"):
        assert part in row
    assert shown.run("document.images.length") == 0
    shown.run("document.querySelector('tbody td:last-child a').click()")
    shown.wait_for("document.querySelector('[role=group]')?.innerText.startsWith('open')")
    shown.run("document.querySelector('[role=group] a').click()")
    assert text_of(shown, ".value") == "yes"
    assert "deploy" in text_of(shown, ".facts")
    shown.wait_for("document.querySelector('article tbody')?.innerText.includes('tidy up')")
    shown.run("document.querySelector('.past a').click()")
    shown.wait_for("document.querySelector('article p')?.innerText.includes('was deleted')")
    shown.wait_for("document.querySelector('[role=tree]').innerText.startsWith('app')")


def test_only_the_changes_of_the_root_say_that_they_leave_out_keys_without_a_slash(page):
    for address, is_said in ("#changes/", True), ("#changes/shop", False):
        shown = page(address)
        shown.wait_for("document.body.innerText.includes('has kept its whole history')")
        assert ("assent log --prefix ''" in text_of(shown, "body")) == is_said


def test_earlier_changes_are_added_below(page):
    shown = page("#changes/orders")
    shown.wait_for("document.querySelectorAll('tbody tr').length == 25")
    shown.run("document.querySelector('.scroll + p button').click()")
    shown.wait_for("document.querySelectorAll('tbody tr').length == 50")
    revisions = shown.run("[...document.querySelectorAll('tbody th')].map((it) => Number(it.innerText))")
    assert revisions == list(range(revisions[0], revisions[0] - 50, -1))


def test_a_typed_time_shows_the_tree_as_it_was(page, server):
    shown = page("#keys/shop/prices/tea")
    field = "document.querySelector('[name=at]')"
    shown.wait_for(f"!!{field}")
    for wrong in ("yesterday", "25:00", "2030-02-30 14:05", "0"):
        shown.run(f"{field}.setCustomValidity(''); {field}.value = '{wrong}'; {field}.form.requestSubmit()")
        assert shown.run(f"{field}.validationMessage") and "at=" not in shown.run("location.hash")
    shown.run(f"{field}.select()")
    shown.call(
        "Input.insertText", text=shown.run(f"new Date({1000 * (server.mistake_at - 1)}).toISOString()")
    )
    shown.run(f"{field}.form.requestSubmit()")
    assert text_of(shown, ".value") == "3.50"
    assert shown.wait_for(f"{CURRENT}?.innerText") == "tea"


def test_the_tree_is_walked_by_keys_alone(page):
    shown = page("#keys")
    shown.wait_for("!!document.querySelector('[role=treeitem]')")
    shown.run("document.querySelector('[type=search]').focus()")
    shown.press("Tab")
    focused = "document.activeElement.innerText"
    assert shown.run(focused) == "app"
    shown.press("ArrowRight")
    shown.wait_for("document.activeElement.ariaExpanded == 'true'")
    shown.press("ArrowDown")
    assert shown.run(focused) == "config"
    shown.press("ArrowDown")
    shown.press("Enter")
    assert "/app/icon.png" in text_of(shown, "article h2")
    shown.press("ArrowLeft")
    assert shown.run(focused) == "app"
    shown.press("ArrowLeft")
    shown.wait_for("document.activeElement.ariaExpanded == 'false'")
    shown.press("End")
    assert shown.run(focused) == "1 key without a slash"


def test_a_key_far_behind_in_a_large_folder_is_found_in_its_place(page):
    shown = page(f"#keys/orders/{MANY - 1:04}")
    assert shown.wait_for(f"{CURRENT}?.innerText") == f"{MANY - 1:04}"
    items = "[...document.querySelectorAll('[role=group] [role=treeitem]')].map((item) => item.innerText)"
    assert shown.run(items) == ["Names before these", f"{MANY - 1:04}"]
    shown.run("document.querySelector('[role=group] button').click()")
    shown.wait_for(f"{items}.includes('0000')")
    shown.run("document.querySelector('[role=group] button').click()")
    shown.wait_for(f"{items}.includes('0399')")
    assert shown.run("document.activeElement.innerText") == "0200"


def test_names_and_values_stay_text_whatever_they_have(page):
    shown = page("#keys/uploads/%ff%fe")
    assert shown.wait_for(f"{CURRENT}?.innerText") == r"\xff\xfe"
    assert "ff fe" in text_of(shown, "pre")
    names = shown.run(
        "[...document.querySelectorAll('[role=group] [role=treeitem]')].map((item) => item.innerText)"
    )
    assert len(names) == len(ODD_NAMES) + 1
    assert {r"\x00", r"\x20", r"new\x0aline", r"\u{202e}gnp.exe", "<img src=x onerror=alert(1)>"} <= set(
        names
    )
    for number, name in enumerate(names[:-1]):
        shown.run(f"document.querySelectorAll('[role=group] [role=treeitem]')[{number}].click()")
        shown.wait_for(f"document.querySelector('article h2')?.innerText == {json.dumps('/uploads/' + name)}")
        shown.wait_for("!!document.querySelector('article tbody')")
    assert shown.run("document.images.length") == 0


def test_a_long_value_is_shown_whole_on_demand(page):
    shown = page("#keys/app/log")
    assert len(text_of(shown, ".value")) == 32 << 10
    shown.run("document.querySelector('article p button').click()")
    shown.wait_for("document.querySelector('.value')?.innerText.length == 100_000")


def test_a_search_stays_beside_the_keys_that_it_found(page):
    shown = page("#keys")
    shown.wait_for("!!document.querySelector('[type=search]')")
    shown.run("document.querySelector('[type=search]').focus()")
    shown.call("Input.insertText", text="/app/")
    shown.wait_for("document.querySelector('.names')?.innerText.includes('/app/motd')")
    shown.run("[...document.querySelectorAll('.names a')].at(-1).click()")
    assert "- line 20" in text_of(shown, ".difference")
    assert shown.run("document.querySelector('.names [aria-current]').innerText") == "/app/motd"


def test_a_search_finds_any_part_of_a_name(page):
    shown = page("#keys")
    shown.wait_for("!!document.querySelector('[type=search]')")
    shown.run("document.querySelector('[type=search]').focus()")
    shown.call("Input.insertText", text="Icon.png")
    assert text_of(shown, ".names") == "/app/icon.png"
    shown.run("document.querySelector('.names a').click()")
    assert text_of(shown, ".names [aria-current]") == "/app/icon.png"
    shown.run("location.hash = 'keys/?prefix=/motd'")
    shown.wait_for("document.querySelector('.finder p a')?.click() || location.hash.includes('name=')")
    shown.wait_for("document.querySelector('.names')?.innerText == '/app/motd'")


def test_a_value_is_downloaded_whole_and_exact(page, tmp_path):
    for name, value in (("icon.png", bytes(range(256))), ("log", "é".encode() * 100_000)):
        shown = page(f"#keys/app/{name}")
        shown.call("Page.setDownloadBehavior", behavior="allow", downloadPath=str(tmp_path))
        text_of(shown, "[download]")
        shown.run("document.querySelector('[download]').click()")
        # Chromium first makes an empty file, and then renames the whole download to it.
        wait_for(lambda file=tmp_path / name: file.exists() and file.stat().st_size)
        assert (tmp_path / name).read_bytes() == value


def test_the_tree_shows_what_another_program_has_made_and_keeps_its_pages(page, server):
    server.put("/grows/first", "")
    shown = page("#keys/grows/first")
    shown.wait_for(f"{CURRENT}?.innerText == 'first'")
    shown.run("document.querySelector('[id=\"key-/orders\"] .twist').click()")
    text_of(shown, '[id="after-/orders"]')
    shown.run("document.getElementById('after-/orders').click()")
    text_of(shown, '[id="key-/orders/0399"]')
    server.put("/grows/second", "")
    text_of(shown, '[id="key-/grows/second"]')
    assert shown.run("!!document.getElementById('key-/orders/0399')")


def test_a_part_that_was_opened_while_the_server_was_away_is_shown_when_it_is_back(page):
    shown = page("#keys")
    shown.call("Network.enable")
    shown.call("Network.setBlockedURLs", urls=["*"])
    try:
        shown.wait_for("document.querySelector('#state').dataset.level == 'unknown'")
        shown.run("location.hash = 'leases'")
        shown.wait_for("document.querySelector('main').innerText.includes('cannot be loaded')")
    finally:
        shown.call("Network.setBlockedURLs", urls=[])
        shown.call("Network.disable")
    # Chromium 150 remembers that a module has failed. There the page offers to load itself again.
    offer = "[...document.querySelectorAll('button')].find((it) => it.innerText == 'Load the page again')"
    shown.wait_for(f"Boolean(document.querySelector('table') || {offer})")
    shown.run(f"{offer}?.click()")
    assert "/services/web" in text_of(shown, "table")
    shown.errors.clear()  # the console tells of each request that has failed


def test_leases_lead_to_their_keys_and_locks_to_those_who_wait(page):
    shown = page("#leases")
    assert "/services/web/10.0.0.7:80" in text_of(shown, "table")
    shown.run("document.querySelector('nav [href=\"#locks\"]').click()")
    shown.wait_for("document.querySelector('table')?.innerText.includes('web-1, process 4711')")
    shown.run("document.querySelector('tbody th a').click()")
    shown.wait_for("document.querySelector('table')?.innerText.includes('web-3, process 815')")
    assert shown.run("[...document.querySelectorAll('tbody th')].map((it) => it.innerText)") == [
        "holds it",
        "2",
        "3",
    ]
    shown.run("document.querySelector('nav [href=\"#watches\"]').click()")
    shown.wait_for("document.querySelector('tbody')?.innerText.startsWith('n1')")


def test_whoever_may_read_a_part_sees_that_part_and_is_told_so(page):
    shown = page("viewer/#keys")
    assert text_of(shown, "[role=tree]").split("\n\n") == ["This page may read only these:", "/app"]
    shown.run("document.querySelector('[role=treeitem]').click()")
    shown.wait_for("document.querySelector('[role=group]')?.innerText.startsWith('config')")
    shown.run("document.querySelector('nav [href=\"#leases\"]').click()")
    assert text_of(shown, ".refusal").startswith("viewer may not operate")
    shown.errors.clear()  # the console tells of each refusal


def test_everything_can_be_read_on_a_phone(page):
    parts = ("keys/app/config", "keys/uploads/%ff%fe", "keys/?prefix=/app", "keys/shop/open?at=3")
    for part in (*parts, "changes/shop", "leases", "locks/app/leader"):
        shown = page(f"#{part}", 360)
        shown.wait_for("!!document.querySelector('main table, main .names')")
        for scheme in ("light", "dark"):
            shown.look(360, 800, scheme, is_phone=True)
            assert shown.run("document.documentElement.scrollWidth") == 360, part
            assert shown.run(FAINT) == [], part


def test_the_name_of_a_lock_is_not_torn_apart_on_a_phone(page):
    shown = page("#locks", 360)
    shown.wait_for("!!document.querySelector('tbody th')")
    line_height = 22
    assert shown.run("document.querySelector('tbody th a').getBoundingClientRect().height") < line_height


def test_a_difference_has_the_fewest_lines(page):
    """As difflib has it for texts without a line that occurs twice, and otherwise no more."""
    shown, chance = page("#keys"), random.Random(1)
    pairs = [
        ["\n".join(chance.choices("abcde", k=chance.randrange(12))) for _ in range(2)] for _ in range(500)
    ]
    pairs.append(["\n".join(map(str, range(5000))), "\n".join(map(str, range(3000, 8000)))])
    code = (
        f"import('./difference.js').then((it) => {json.dumps(pairs)}.map((pair) => it.difference(...pair)))"
    )
    for (first, second), lines in zip(pairs, shown.run(code)):
        assert "\n".join(line for mark, line in lines if mark != "+") == first
        assert "\n".join(line for mark, line in lines if mark != "-") == second
        common = SequenceMatcher(
            None, first.split("\n"), second.split("\n"), autojunk=False
        ).get_matching_blocks()
        found = sum(mark == " " for mark, _ in lines)
        assert found >= sum(block.size for block in common) or len(lines) > 1000


def test_an_open_page_forgets_a_purged_value(browser: Browser) -> None:
    with StoreServer() as server:  # one of its own, because a purge compacts the store
        server.put("/token", "hunter2")
        server.put("/token", "harmless")
        browser.open(server.address + "#keys/token")
        browser.wait_for("document.querySelector('[data-key=difference]')?.innerText.includes('hunter2')")
        server.purge("/token")
        browser.wait_for("!document.body.innerText.includes('hunter2')")
        assert "harmless" in browser.run("document.body.innerText")
        browser.open("about:blank")
