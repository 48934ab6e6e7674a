"""An action has one owner on the server, whatever becomes of its connections."""

import socket
from contextlib import suppress

from kvstore.http import server
from kvstore.http.ui import outcomes
from tests.harness.waiting import wait_for
from tests.system.kvstore.http.served_site import WAIT_SECONDS, Browser
from tests.system.kvstore.http.ui.held_writes import hold_writes


def outcome_of(browser: Browser, action_id: str) -> dict:
    return wait_for(lambda: (found := browser.ok(f"action?id={action_id}"))["status"] != 202 and found)


def planned_delete(world, browser: Browser, path: str) -> dict:
    for name in "abc":
        world.root.put(f"{path}/{name}", "")
    asked = {"action": "delete", "path": path}
    return asked | {"digest": browser.ok("plan", asked)["digest"]}


def test_a_delete_that_outlasts_the_limit_of_a_connection_is_made_once_and_tells_its_result(
    world, site, monkeypatch
):
    ann, go_on, named = site.browser("ann"), hold_writes(monkeypatch), {"x-action-id": "long"}
    asked = planned_delete(world, ann, "/app/long")
    assert ann.ask("plan/apply", asked, named).status == 202
    wait_for(lambda: ann.ok("action?id=long")["answer"] == {"progress": [1, 3]})
    with monkeypatch.context() as patch:
        patch.setattr(server, "MAX_SECONDS", 0.1)
        patch.setattr(outcomes, "WAIT_SECONDS", WAIT_SECONDS)
        with (
            socket.create_connection(("127.0.0.1", site.port), WAIT_SECONDS) as cut,
            suppress(ConnectionError),
        ):
            cut.sendall(
                b"GET /api/action?id=long HTTP/1.1\r\nhost: localhost\r\ncookie: %b\r\n\r\n"
                % ann.headers["cookie"].encode()
            )
            assert cut.recv(1) == b""  # the server has ended it, while the action goes on
    assert ann.ask("plan/apply", asked, named).body == {"progress": [1, 3]}  # as a browser repeats it
    go_on.set()
    result = outcome_of(site.browser("ann"), "long")["answer"]
    assert (result["done"], len(result["revisions"]), world.root.usage("/app/long").keys) == (3, 3, 0)
    world.root.put("/app/long/a", "")
    assert ann.ask("plan/apply", asked, named).body == result
    assert outcome_of(site.browser("boss"), "long")["answer"]["reason"] == "unknown"


def test_a_change_goes_on_although_nobody_asks_for_it(world, site, monkeypatch):
    ann, go_on = site.browser("ann"), hold_writes(monkeypatch)
    asked = planned_delete(world, ann, "/app/unasked")
    monkeypatch.setattr(outcomes, "TICK_SECONDS", 0)
    assert ann.ask("plan/apply", asked, {"x-action-id": "unasked"}).status == 202
    go_on.set()
    assert outcome_of(ann, "unasked")["answer"]["done"] == 3


def test_running_actions_and_kept_answers_are_bounded(world, site, monkeypatch):
    ann, go_on = site.browser("ann"), hold_writes(monkeypatch)
    monkeypatch.setattr(outcomes, "MAX_RUNNING", 1)
    asked = planned_delete(world, ann, "/app/bounded")
    assert ann.ask("plan/apply", asked, {"x-action-id": "é"}).refusal == (400, "bad")
    assert ann.ask("plan/apply", asked, {"x-action-id": "first"}).status == 202
    assert ann.ask("plan", asked, {"x-action-id": "second"}).refusal == (503, "busy")
    go_on.set()
    assert outcome_of(ann, "first")["status"] == 200
    monkeypatch.setattr(outcomes, "MAX_KEPT_BYTES", 2000)
    ann.ask("plan", asked, {"x-action-id": "third"})
    assert outcome_of(ann, "third")["status"] == 200
    assert outcome_of(ann, "first")["answer"]["may_be_made"]
