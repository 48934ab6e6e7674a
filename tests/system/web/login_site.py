"""`assent http` with TLS, a login and editing, before three encrypted nodes. And a person who uses it."""

import json
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from kvstore.client import Client
from kvstore.process.passwords import hashed
from kvstore.system.key_files import write_client_keys
from kvstore.testing.ports import free_ports
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ROOT
from tests.system.web.browser import Browser

SERVER = ROOT / "tests/unit/kvstore/etcd/certificates/server"
PASSWORD = "correct horse"
USERS = {
    "ann": {"write": "/shop"},
    "bob": {"write": "/shop"},
    "reader": {"read": "/shop"},
    "pia": {"write_prefix": "/stall/"},
    "tim": {"write_prefix": "/team-"},
    "olga": {"write_prefix": "", "operate": True, "admin": True},
}


class Site(NamedTuple):
    address: str
    root: Client


@contextmanager
def login_site(directory: Path) -> Iterator[Site]:
    with KeyedCluster(directory, 3) as cluster, ExitStack() as stack:
        write_client_keys(directory / "root.key", cluster.client_keys())
        [port] = free_ports(1)
        address = f"127.0.0.1:{port}"
        words = [f"--keys={directory / 'root.key'}", f"--endpoints={','.join(cluster.endpoints)}", "http"]
        words += [f"--listen={address}", f"--tls-cert={SERVER}.pem", f"--tls-key={SERVER}.key", "--edit"]
        server = stack.enter_context(
            subprocess.Popen([sys.executable, "-m", "kvstore.cli", *words], cwd=ROOT)
        )
        stack.callback(server.kill)
        root = stack.enter_context(
            Client(cluster.endpoints, keys=cluster.client_keys(), name="deploy", timeout_seconds=60)
        )
        add_users(root, USERS)
        cluster.wait_for("the web UI", lambda: is_listening(port))
        yield Site(f"https://{address}/", root)


def add_users(root: Client, users: dict[str, dict[str, object]]) -> None:
    password = hashed(PASSWORD)
    for name, rights in users.items():
        root.users.add(name, **rights)
        root.users.set_password(name, password)


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Hands:
    """What a person does in any browser. Finds buttons by their words, and presses only those that nothing
    covers. The browser's class has run(), wait_for(), open(), press(), insert() and copy_and_paste()."""

    def arrive(self, site: Site, user: str = "", part: str = "") -> None:
        """Opens the page without a session, and logs in if a user is named."""
        if self.run("location.href") != "about:blank":
            self.clear_cookies()
            self.open("about:blank")  # what follows a "#" alone loads no page anew
            self.wait_for("location.href == 'about:blank'")
        self.open(site.address + part)
        self.sees("Log in", "main")
        self.errors.clear()
        if user:
            self.log_in(user)

    def load_anew(self, site: Site, part: str) -> None:
        """Keeps the session, and nothing else of what was on the page."""
        self.open("about:blank")
        self.wait_for("location.href == 'about:blank'")
        self.errors.clear()
        self.open(site.address + part)
        self.wait_for("!!document.querySelector('#account bdi') && !!document.querySelector('main h2')")

    def log_in(self, user: str) -> None:
        self.type("user", user)
        self.type("password", PASSWORD)
        self.press("Enter")
        self.sees(user, "#account")

    def go(self, part: str) -> None:
        self.run(f"location.hash = {json.dumps(part)}")

    def open_key(self, key: str) -> None:
        self.go(f"keys{key}")
        self.sees(key, "article h2")

    def paste(self, name: str, text: str) -> None:
        """Goes through the clipboard, and leaves the caret of the field where it is."""
        self.wait_for(f"document.querySelector('[name={name}]')?.checkVisibility()")
        fill = f"(it) => (it.preventDefault(), it.clipboardData.setData('text/plain', {json.dumps(text)}))"
        self.run(f"addEventListener('copy', {fill}, {{once: true}})")
        self.run(f"document.querySelector('[name={name}]').focus()")
        self.copy_and_paste()

    def sees(self, words: str, selector: str = "dialog[open]") -> str:
        """Waits until the element has these words, and returns all of its text."""
        text = f"document.querySelector({json.dumps(selector)})?.innerText"
        return str(self.wait_for(f"{text}?.includes({json.dumps(words)}) && {text}"))

    def click(self, label: str, within: str = "") -> None:
        """Without `within`, the button or link is in the dialog if one is open."""
        scope = json.dumps(within) if within else "document.querySelector('dialog[open]') ? 'dialog' : 'body'"
        self.wait_for(f"""(() => {{
            const all = document.querySelector({scope})?.querySelectorAll('button, a, label, summary') ?? [];
            const found = [...all].find((it) => it.checkVisibility() && it.innerText == {json.dumps(label)});
            if (!found || (found.closest('[aria-busy]') && !found.closest('.progress'))) return null;
            found.scrollIntoView({{block: 'center', inline: 'center'}});
            const {{x, y, width, height}} = found.getClientRects()[0];
            if (!found.contains(document.elementFromPoint(x + width / 2, y + height / 2))) return null;
            found.focus();
            found.click();  // in the same turn, before the page can move
            return true;
        }})()""")

    def type(self, name: str, text: str, instead_of: str | None = None) -> None:
        """Replaces all that a field has, or only the words `instead_of`."""
        field = f"document.querySelector('[name={name}]')"
        self.wait_for(f"{field}?.checkVisibility()")
        self.run(f"{field}.focus(); {field}.select()")
        if instead_of is not None:
            start = self.run(f"{field}.value.indexOf({json.dumps(instead_of)})")
            assert start >= 0, instead_of
            self.run(f"{field}.setSelectionRange({start}, {start + len(instead_of)})")
        self.insert(text)

    def save(self) -> None:
        self.click("Review")
        self.click("Save")
        self.wait_for("!document.querySelector('dialog')")

    def labels(self, selector: str) -> list[str]:
        found = f"[...document.querySelectorAll({json.dumps(selector)})]"
        return self.run(f"{found}.filter((it) => it.checkVisibility()).map((it) => it.innerText)")

    def faults(self, *expected_statuses: int) -> list[str]:
        """The console tells of each refusal, too."""
        return [it for it in self.errors if not any(f"status of {each}" in it for each in expected_statuses)]


class Person(Hands, Browser):
    """Uses Chromium."""

    def __init__(self) -> None:
        # The certificate is from the tests' own authority, and cookies need no keyring.
        super().__init__("--ignore-certificate-errors", "--password-store=basic", "--window-size=1280,800")

    def clear_cookies(self) -> None:
        self.call("Network.clearBrowserCookies")

    def insert(self, text: str) -> None:
        self.call("Input.insertText", text=text)

    def copy_and_paste(self) -> None:
        for command in ("copy", "paste"):
            self.call("Input.dispatchKeyEvent", type="keyDown", commands=[command])

    def undo_typing(self) -> None:
        self.call("Input.dispatchKeyEvent", type="keyDown", commands=["undo"])
