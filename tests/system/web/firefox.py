"""A Firefox without a window, for what differs between browsers: typing and the clipboard.

It is steered over a socket, in the protocol Marionette: each JSON message follows its length and a colon.
"""

import json
import os
import shutil
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from kvstore.testing.ports import free_ports
from tests.harness.waiting import wait_for
from tests.system.web.login_site import Hands, is_listening

PROGRAM = shutil.which("firefox-esr") or shutil.which("firefox")
_KEYS = {"Backspace": "\ue003", "Enter": "\ue007", "Control": "\ue009"}  # as WebDriver names them


class Firefox(Hands):
    def __init__(self, connection: socket.socket) -> None:
        self._stream = connection.makefile("rwb")
        self.errors: list[str] = []  # Marionette does not report the console
        self._receive()  # its greeting
        self._call("NewSession", acceptInsecureCerts=True, unhandledPromptBehavior="accept")

    def _receive(self) -> Any:
        length = b""
        while (digit := self._stream.read(1)) != b":":
            assert digit, "the browser has ended"
            length += digit
        return json.loads(self._stream.read(int(length)))

    def _call(self, command: str, **parameters: object) -> Any:
        message = json.dumps([0, 1, f"WebDriver:{command}", parameters]).encode()
        self._stream.write(b"%d:%b" % (len(message), message))
        self._stream.flush()
        _, _, error, result = self._receive()
        assert error is None, (command, error)
        return result

    def open(self, address: str) -> None:
        self._call("Navigate", url=address)

    def run(self, code: str) -> Any:
        return self._call("ExecuteScript", script="return eval(arguments[0])", args=[code])["value"]

    def wait_for(self, code: str) -> Any:
        return wait_for(lambda: self.run(code), lambda: f"{code}\n{self.run('document.body?.innerText')}")

    def _strike(self, *chords: str) -> None:
        """The keys of a chord are held down together."""
        actions = [
            {"type": kind, "value": key} for chord in chords for kind in ("keyDown", "keyUp") for key in chord
        ]
        self._call("PerformActions", actions=[{"type": "key", "id": "keyboard", "actions": actions}])

    def press(self, key: str) -> None:
        self._strike(_KEYS[key])

    def insert(self, text: str) -> None:
        self._strike(*text)

    def copy_and_paste(self) -> None:
        self._strike(_KEYS["Control"] + "c", _KEYS["Control"] + "v")

    def undo_typing(self) -> None:
        self._strike(_KEYS["Control"] + "z")

    def clear_cookies(self) -> None:
        self._call("DeleteAllCookies")


@contextmanager
def firefox(profile: Path) -> Iterator[Firefox]:
    [port] = free_ports(1)
    # It sends all but loopback to a proxy on a port that is ours and refuses, so it calls nobody.
    with socket.socket() as nobody:
        nobody.bind(("127.0.0.1", 0))
        settings = {"marionette.port": port, "network.proxy.type": 1, "network.dns.disabled": True}
        for scheme in ("http", "ssl"):
            settings[f"network.proxy.{scheme}"] = "127.0.0.1"
            settings[f"network.proxy.{scheme}_port"] = nobody.getsockname()[1]
        lines = (f"user_pref({json.dumps(name)}, {json.dumps(value)});\n" for name, value in settings.items())
        (profile / "user.js").write_text("".join(lines))
        with subprocess.Popen(
            [PROGRAM, "--headless", "--marionette", "--no-remote", "--profile", profile],
            env=os.environ | {"HOME": str(profile)},
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            process_group=0,
        ) as process:
            try:
                wait_for(lambda: is_listening(port))
                with socket.create_connection(("127.0.0.1", port), timeout=120) as connection:
                    yield Firefox(connection)
            finally:
                os.killpg(process.pid, signal.SIGKILL)
