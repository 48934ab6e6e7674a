"""Long actions show their progress and their true result: in a browser, and through nginx with HTTPS."""

import asyncio
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from kvstore.http.ui import outcomes, plans
from kvstore.recipes import Queue, Schedule
from kvstore.testing.ports import free_ports
from tests.harness.waiting import wait_for
from tests.system.kvstore.http.ui.held_writes import hold_writes
from tests.system.web.login_site import SERVER, Person, Site, is_listening
from tests.unit.project.tree import ROOT

NGINX = shutil.which("nginx") or shutil.which("nginx", path="/usr/sbin")


@contextmanager
def nginx(directory: Path, port: int, upstream_port: int) -> Iterator[None]:
    """Has the block that the manual gives."""
    [location] = re.findall(r"```nginx\n(.*?)```", (ROOT / "docs/security.md").read_text(), re.DOTALL)
    folders = "".join(
        f"{each}_temp_path {each};" for each in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    )
    (directory / "nginx.conf").write_text(
        "daemon off; master_process off; pid nginx.pid; events {} "
        f"http {{ access_log off; {folders} server {{"
        f"listen 127.0.0.1:{port} ssl; ssl_certificate {SERVER}.pem; ssl_certificate_key {SERVER}.key;"
        f"{location.replace('7309', str(upstream_port))} }} }}"
    )
    with subprocess.Popen([NGINX, "-p", directory, "-c", "nginx.conf", "-e", "stderr"]) as process:
        try:
            wait_for(lambda: is_listening(port))
            yield
        finally:
            process.kill()


@pytest.mark.skipif(not NGINX, reason="needs nginx")
def test_a_delete_behind_nginx_outlasts_a_lost_connection_and_a_reload(world, person, tmp_path, monkeypatch):
    root, go_on, [port] = world.root, hold_writes(monkeypatch), free_ports(1)
    for name in "abc":
        root.put(f"/app/many/{name}", "")
    with world.site(proxies=["127.0.0.1"], needs_https=True) as served:
        site = Site(f"https://127.0.0.1:{port}/assent/", root)
        with nginx(tmp_path, port, served.port):
            person.arrive(site, "ann", "#keys/app/many")
            person.click("Delete the path")
            person.click("Delete 3 keys")
            person.sees("1 of 3 are done")
            person.press("Escape")
            assert person.labels("dialog[open] button") == [] and person.labels("dialog[open] h2")
        person.sees("This page keeps asking")
        with nginx(tmp_path, port, served.port):
            person.wait_for("!document.querySelector('dialog .refusal')")
            person.load_anew(site, "#keys/app/many")
            person.sees("Your last change")
            person.sees("1 of 3 are done")
            go_on.set()
            person.sees("Deleted 3 keys in 3 revisions", "#result")
            person.click("Undo", "#result")
            person.click("Undo 3 changes")
            person.sees("Undid 3 changes", "#result")
    assert root.usage("/app/many").keys == 3


def test_retry_all_counts_first_shows_progress_and_is_made_once_if_it_is_sent_again(
    world, person, monkeypatch
):
    queue = Queue(world.root, "/app/letters/dead")  # it only looks like the dead jobs of /app/letters
    queue.put("a", "b", "c")
    go_on = hold_writes(monkeypatch)
    with world.site() as served:
        person.arrive(
            Site(f"http://127.0.0.1:{served.port}/", world.root), "ann", "#queues/app/letters?dead=1"
        )
        person.click("Retry all")
        assert "/app/letters has no other key" in person.sees("3 jobs go back")
        person.click("Retry 3 jobs")
        person.sees("2 of 3 are done")
        person.run("window.realFetch = fetch; window.fetch = () => Promise.reject(new Error())")
        person.click("Stop waiting")
        person.sees("may have been made, or still go on")
        go_on.set()
        wait_for(lambda: queue.counts().free == 0)
        person.run("window.fetch = realFetch")
        person.click("Retry 3 jobs")
        person.sees("Retried 3 jobs.", "#result")


def lose_the_answer(person: Person, label: str) -> None:
    """The next POST reaches the server, and then nothing does until the user has stopped waiting."""
    person.run("""window.realFetch = fetch; window.fetch = async (path, options) => {
        if (options.method != 'POST') return realFetch(path, options);
        window.fetch = () => Promise.reject(new Error());
        await realFetch(path, options);
        throw new Error();
    }""")
    person.click(label)
    person.click("Stop waiting")
    person.sees("may have been made, or still go on")
    person.run("window.fetch = realFetch")


def test_a_refusal_of_the_session_does_not_end_the_doubt_about_a_change(site, ann):
    for name in "abc":
        site.root.put(f"/shop/doubt/{name}", "")
    ann.go("keys/shop/doubt")
    ann.click("Delete the path")
    ann.sees("Delete 3 keys")
    lose_the_answer(ann, "Delete 3 keys")
    wait_for(lambda: site.root.usage("/shop/doubt").keys == 0)
    ann.clear_cookies()
    ann.run("document.querySelector('dialog button.main').click()")
    ann.log_in("ann")
    words = ann.sees("session had ended")
    assert "may have been made" in words and "nothing was changed" not in words
    ann.click("Delete 3 keys")
    ann.sees("Deleted 3 keys", "#result")  # only the first id has this result


def test_a_refusal_by_the_action_itself_ends_the_doubt(site, ann):
    schedule = Schedule(site.root, "/shop/doubted/report", 3600)
    schedule.claim()
    ann.go("jobs/shop/doubted")
    ann.click("Run now")
    ann.sees("Cancel")
    site.root.delete_tree("/shop/doubted")
    lose_the_answer(ann, "Run now")
    ann.click("Run now")
    assert "may have been made" not in ann.sees("/shop/doubted/report", "dialog .refusal")
    schedule.claim()
    ann.click("Run now")
    ann.wait_for("!document.querySelector('dialog')")
    assert ann.faults(401, 404) == []
    ann.errors.clear()


@pytest.mark.nightly
def test_a_large_plan_whose_dialog_is_closed_makes_way_for_the_next(world, person, monkeypatch):
    make_plan, held = plans._plan, []

    async def first_without_end(*arguments):
        plan = await make_plan(*arguments)
        if not held:
            held.append(plan)
            await asyncio.Event().wait()
        return plan

    monkeypatch.setattr(plans, "_plan", first_without_end)
    monkeypatch.setattr(plans, "LARGE_READ_KEYS", 0)
    monkeypatch.setattr(outcomes, "WAIT_SECONDS", 0.05)
    monkeypatch.setattr(outcomes, "TICK_SECONDS", 0.3)
    world.root.put("/app/large/a", "")
    with world.site() as served:
        person.arrive(Site(f"http://127.0.0.1:{served.port}/", world.root), "ann", "#keys/app/large")
        person.click("Delete the path")
        wait_for(lambda: held)
        person.press("Escape")
        person.click("Delete the path")
        person.sees("The plan: delete 1 key")
