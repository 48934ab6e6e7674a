"""The parts "Clients" and "Space", and the users of leases and locks: a real node in a real browser."""

import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from kvstore.client import Client
from kvstore.system.key_files import ClientKeys, new_pair, write_client_keys
from kvstore.testing.ports import free_ports
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ROOT
from tests.system.web.browser import WAIT_SECONDS, Browser
from tests.system.web.looking import FAINT, MARKUP, open_page, rows_of, text_of


@contextmanager
def served(directory: Path) -> Iterator[tuple[str, Client]]:
    """Yields the address of an operator's page, and the client of a user that has a quota and limits."""
    with KeyedCluster(directory, 1) as cluster, ExitStack() as stack:
        root = stack.enter_context(Client(cluster.endpoints, keys=cluster.client_keys(), timeout_seconds=60))
        for name, rights in (
            ("web", {"write": "/app"}),
            ("viewer", {"read_prefix": "", "operate": True, "admin": True}),
        ):
            keys = ClientKeys(name, new_pair(), cluster.client_keys().cluster_keys, tuple(cluster.endpoints))
            root.users.add(name, **rights)
            root.users.add_key(name, "test", keys.pair.public)
            write_client_keys(directory / f"{name}.key", keys)
        address = f"127.0.0.1:{free_ports(1)[0]}"
        words = [f"--keys={directory / 'viewer.key'}", "http", f"--listen={address}"]
        server = stack.enter_context(
            subprocess.Popen([sys.executable, "-m", "kvstore.cli", *words], cwd=ROOT)
        )
        stack.callback(server.kill)
        root.users.limit("web", requests_per_second=50_000, leases=77)
        root.quotas.set("/app", keys=5)
        web = stack.enter_context(Client(keys=directory / "web.key", name=MARKUP, timeout_seconds=60))
        web.put(f"/app/{MARKUP}/large", bytes(3000))
        web.put("/app/config/a", "1")
        web.put("/app/small", "1")
        stack.enter_context(web.lock("/app/lock", ttl_seconds=60))
        yield f"http://{address}/", web


def test_the_page_shows_who_does_what_and_names_stay_text(tmp_path: Path) -> None:
    with Browser() as browser, served(tmp_path) as (address, web):
        browser.look(360, 800, is_phone=True)
        open_page(browser, f"{address}#space")
        browser.errors.clear()
        assert [row[:2] for row in rows_of(browser, "Space")] == [["app/", "4"]]
        browser.run("document.querySelector('tbody a').click()")
        browser.wait_for("document.querySelector('h2').innerText.endsWith('/app/')")
        assert rows_of(browser, "Space")[0][:2] == [f"{MARKUP}/", "1"]
        assert [row[::2] for row in rows_of(browser, "Quotas")] == [["/app", "4 of 5"]]
        assert text_of(browser, "td strong") == "4 of 5"

        browser.run("location.hash = 'clients'")
        busiest = "document.querySelector('[aria-label=\"Busiest paths\"]')?.innerText ?? ''"
        give_up_at = time.monotonic() + WAIT_SECONDS
        while f"/app/{MARKUP}" not in browser.run(busiest):  # paths are busy only for some seconds
            assert time.monotonic() < give_up_at
            for _ in range(10):
                web.get(f"/app/{MARKUP}/large")
        [user] = [row for row in rows_of(browser, "Users") if row[0] == "web"]
        assert user[-2] == "1", "its lease"
        assert [row[1] for row in rows_of(browser, "Clients") if row[0].startswith(MARKUP)] == ["web"]
        assert rows_of(browser, "Limits") == [["web", "50\u202f000", "–", "77", "–"]]
        assert browser.run("[document.images.length, document.documentElement.scrollWidth]") == [0, 360]
        assert browser.run(FAINT) == []

        browser.run("location.hash = 'leases'")
        assert [row[1] for row in rows_of(browser, "Leases")] == ["web"]
        browser.run("location.hash = 'locks'")
        assert [row[:3:2] for row in rows_of(browser, "Locks and elections")] == [["/app/lock", "web"]]
        assert browser.errors == []
        metrics = browser.run("fetch('metrics').then((answer) => answer.text())")
        assert 'assent_user_requests_total{kind="write",user="web"}' in metrics
