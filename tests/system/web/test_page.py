"""The page in a real browser, with pretended clusters."""

import time
from pathlib import Path

import pytest

from kvstore.client.results import Alarm
from kvstore.http.monitor.observation_types import Happening
from tests.system.web.browser import Browser
from tests.system.web.looking import rows_of
from tests.system.web.page_server import PageServer
from tests.system.web.pretended_clusters import (
    CLUSTERS,
    PretendedCluster,
    all_well,
    leader_lost,
    member_down,
    node,
)

DRAWN = "document.querySelectorAll('.curve').length == 5"
FAINT = (Path(__file__).parent / "faint_texts.js").read_text()


@pytest.fixture(scope="module")
def browser():
    with Browser() as opened:
        yield opened


@pytest.fixture
def server():
    with PageServer() as served:
        yield served


@pytest.fixture
def page(browser, server):
    """Opens the page for a cluster, and checks at the end that nothing went wrong in it."""

    def show(cluster, *, width=1280, scheme="light"):
        server.observer.cluster = cluster
        browser.look(width, 800, scheme, is_phone=width < 500)
        browser.open(server.address)
        browser.wait_for(f"location.href.startsWith({server.address!r}) && {DRAWN}")
        return browser

    browser.errors.clear()
    yield show
    browser.open("about:blank")  # before the server ends
    assert browser.errors == []


def headline(browser):
    return browser.run("document.querySelector('h1').innerText")


def test_one_look_says_that_all_is_well(page):
    shown = page(all_well)
    assert headline(shown) == "All is well"
    assert shown.run("document.title") == "All is well – Assent"
    assert "What to do" not in shown.run("document.body.innerText")


def test_a_page_without_keys_says_why_where_their_tab_would_be(browser):
    with PageServer(closed_because="To see keys, run `assent http`") as closed:
        browser.open(closed.address)
        hint = "document.querySelector('#store-hint:not([hidden])')"
        assert browser.wait_for(f"{hint}?.innerText") == "To see keys, run assent http."
        assert browser.run(f"{hint}.querySelector('code').innerText") == "assent http"
        browser.open("about:blank")  # before the server ends


def test_what_is_wrong_comes_with_the_command_to_type_and_a_key_press_copies_it(page):
    shown = page(member_down)
    assert headline(shown) == "n2 does not answer"
    shown.run("document.querySelector('.findings button').focus()")
    # The button says so for two seconds, and a busy machine may look later.
    shown.run(
        "said = ''; new MutationObserver(() => (said += document.activeElement.innerText))"
        ".observe(document.activeElement, {childList: true, characterData: true, subtree: true}); 0"
    )
    shown.press("Enter")
    shown.wait_for("said.includes('Copied')")
    assert shown.run("getSelection().toString()") == "assent member replace n2"


def test_what_makes_a_node_slow_stands_out(page):
    def lossy(now):
        cluster = all_well(now)
        cluster.nodes[1] = cluster.nodes[1]._replace(lost_share=0.123, sync_seconds=0.6)
        return cluster

    shown = page(lossy)
    assert shown.run("[...document.querySelectorAll('td strong')].map((it) => it.innerText)") == [
        "12\u00a0%",
        "600\u00a0ms",
    ]


def test_a_restart_and_a_new_voter_are_named(page):
    def restarted(now):
        cluster = all_well(now)
        cluster.happenings.append(Happening("restarted", "n2", "", now - 5, now - 5))
        cluster.happenings.append(Happening("voters", "", "n4 took the place of n3", now - 5, now - 5))
        return cluster

    said = page(restarted).run("document.querySelector('[data-key^=What]').innerText")
    assert "n2 was started again" in said and "\tn4 took the place of n3" in said


def test_a_change_is_shown_and_read_out_while_the_reader_keeps_the_place(page, server):
    shown = page(member_down)
    shown.run("document.querySelector('summary').focus()")
    shown.press("Enter")
    server.observer.cluster = leader_lost
    shown.wait_for("document.querySelector('[role=status] h1').innerText.startsWith('No leader')")
    assert shown.run("document.title").startswith("(!) No leader")
    assert shown.run("document.activeElement.tagName") == "SUMMARY"
    assert shown.run("document.querySelector('details').open") is True


def test_a_page_without_keys_says_how_to_see_them(browser):
    browser.look(1280, 800)
    with PageServer(closed_because="there is a reason") as server:
        browser.open(server.address)
        browser.wait_for(f"location.port == {server.port} && {DRAWN}")
        assert "--keys FILE" in browser.run("document.querySelector('details').textContent")
        assert browser.run("[...document.querySelectorAll('nav a')].filter((it) => !it.hidden).length") == 1
        browser.open("about:blank")


def test_the_page_says_when_it_has_lost_its_server_and_goes_on_when_it_is_back(browser):
    browser.look(1280, 800)
    with PageServer() as server:
        browser.open(server.address)
        browser.wait_for(f"location.port == {server.port} && {DRAWN}")
    browser.wait_for("document.querySelector('#state').dataset.level == 'unknown'")
    assert "shows what was known at" in browser.run("document.querySelector('#summary').innerText")
    assert browser.run(DRAWN)
    with PageServer(server.port):
        browser.wait_for("document.querySelector('h1').innerText == 'All is well'")
        browser.open("about:blank")


def test_text_from_outside_stays_text(page):
    text = "<img src=x onerror=alert(1)>"
    alarm = Alarm("unheard_of", text, text, 5)
    shown = page(lambda now: PretendedCluster([node("n1", now, alarms=(alarm,), version=text)]))
    assert headline(shown) == text
    assert shown.run("document.images.length") == 0


@pytest.mark.parametrize("scheme", ["light", "dark"])
@pytest.mark.parametrize("state", CLUSTERS)
def test_every_text_can_be_read_on_a_phone_too(page, state, scheme):
    shown = page(CLUSTERS[state], width=360, scheme=scheme)
    assert shown.run("document.documentElement.scrollWidth") == 360
    shown.run("document.querySelector('details').open = true")
    assert shown.run(FAINT) == []


def test_faint_text_is_found(page):
    shown = page(all_well)
    shown.run("document.querySelector('h1').style.color = '#999'")
    assert [text for text, *_ in shown.run(FAINT)] == ["All is well"]


def test_the_last_hour_says_since_when_the_server_has_watched(page, server, monkeypatch):
    since = time.time() - 90
    led = Happening("leader", "n1", "term 7", since)
    monkeypatch.setattr(server.observer, "watched_since", since)
    shown = page(lambda now: PretendedCluster([node("n1", now)], [led]))
    [[began, _, lasted]] = rows_of(shown, "What happened in the last hour")
    assert began.startswith("before ") and lasted.startswith("at least ")
    assert "has watched only since" in shown.run("document.body.innerText")


def test_a_screen_reader_finds_landmarks_headings_and_headers_of_tables(page):
    shown = page(member_down)
    tree = shown.call("Accessibility.getFullAXTree")["nodes"]
    found = [
        (each["role"]["value"], each.get("name", {}).get("value", "")) for each in tree if not each["ignored"]
    ]
    roles = {role for role, _ in found}
    assert {"banner", "navigation", "main", "status", "table", "columnheader", "rowheader"} <= roles
    assert {"n2 does not answer", "What to do", "Nodes", "Activity", "Members"} <= {
        name for role, name in found if role == "heading"
    }
    assert all(name for role, name in found if role in ("button", "link", "image", "region"))


def test_the_arrow_keys_read_out_earlier_values(page):
    shown = page(all_well)
    shown.run("document.querySelector('.sheet').focus()")
    shown.press("ArrowLeft")
    said = shown.wait_for("document.querySelector('.sheet [role=status]').textContent")
    assert "Requests per second: writes" in said
    shown.press("Escape")
    shown.wait_for("!document.querySelector('.sheet [role=status]').textContent")


def test_the_reader_chooses_how_much_time_the_curves_show(page):
    shown = page(all_well)
    pressed = "document.querySelector('[aria-pressed=true]').innerText"
    assert shown.run(pressed) == "1 hour"
    first = shown.run("document.querySelector('.curve').getAttribute('d')")
    shown.run("document.querySelector('[aria-pressed=false]').click()")
    shown.wait_for(f"document.querySelector('.curve').getAttribute('d') != {first!r}")
    assert shown.run(pressed) == "5 minutes"


def test_nothing_is_asked_of_another_host(page, server):
    shown = page(all_well)
    asked = shown.run("performance.getEntriesByType('resource').map((each) => each.name)")
    assert len(asked) > 5
    assert all(address.startswith(server.address) for address in asked)
