"""The part "Jobs": a real encrypted node in a real browser."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from kvstore.client import Client
from kvstore.recipes import Jobs, Schedule
from kvstore.system.key_files import ClientKeys, new_pair, write_client_keys
from kvstore.testing.ports import free_ports
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ROOT
from tests.system.web.browser import Browser
from tests.system.web.looking import FAINT, MARKUP, open_page, rows_of


@contextmanager
def served(directory: Path) -> Iterator[str]:
    """Yields the address of the page of a user who may only read /jobs."""
    with KeyedCluster(directory, 1) as cluster, ExitStack() as stack:
        root = stack.enter_context(Client(cluster.endpoints, keys=cluster.client_keys(), timeout_seconds=60))
        keys = ClientKeys("viewer", new_pair(), cluster.client_keys().cluster_keys, tuple(cluster.endpoints))
        root.users.add("viewer", read="/jobs")
        root.users.add_key("viewer", "test", keys.pair.public)
        write_client_keys(directory / "viewer.key", keys)

        def run_of(name: str, worker: str):
            schedule = Schedule(root, name, "30 3 1 1 *", zone="Europe/Berlin", worker=worker, ttl_seconds=60)
            schedule.claim()
            Jobs(root).run_now(name)
            return schedule.claim()

        run_of(MARKUP, MARKUP).finish(MARKUP)
        run_of("backup", "db-1, process 815").finish()
        Jobs(root).pause("backup")
        Schedule(root, "cleanup", 1, grace_seconds=0.1).claim()
        run_of("mail", "web-2, process 12").give_up()
        stack.enter_context(run_of("report", "web-1, process 4711"))
        address = f"127.0.0.1:{free_ports(1)[0]}"
        words = [f"--keys={directory / 'viewer.key'}", "http", f"--listen={address}"]
        server = stack.enter_context(
            subprocess.Popen([sys.executable, "-m", "kvstore.cli", *words], cwd=ROOT)
        )
        stack.callback(server.kill)
        yield f"http://{address}/"


def test_the_page_shows_each_state_of_a_job_and_names_stay_text(tmp_path: Path) -> None:
    with Browser() as browser, served(tmp_path) as address:
        browser.look(360, 800, is_phone=True)
        open_page(browser, f"{address}#jobs")
        browser.errors.clear()
        browser.wait_for("document.querySelector('main')?.innerText.includes('overdue by')")
        odd, backup, cleanup, mail, report = rows_of(browser, "Jobs")
        assert (odd[0], odd[4].split("\n")[:2], odd[6]) == (f"/jobs/{MARKUP}", ["failed", MARKUP], MARKUP)
        assert (backup[1], backup[4], cleanup[3]) == ("paused", "ok", "never")
        assert mail[4].startswith("died") and (report[4], report[6]) == ("running", "web-1, process 4711")
        assert browser.run("[document.images.length, document.documentElement.scrollWidth]") == [0, 360]
        assert browser.run(FAINT) == [] and browser.errors == []
        assert "assent_jobs_overdue 1.0" in browser.run("fetch('metrics/jobs').then((it) => it.text())")
        browser.run("location.hash = 'jobs/jobs/none'")
        browser.wait_for("document.querySelector('main').innerText.includes('There is no job')")
        browser.run("location.hash = 'jobs/secret'")
        browser.wait_for("!!document.querySelector('.refusal')")
