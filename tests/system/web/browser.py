"""A Chromium without a window, which tests look at and type into.

It is steered through two pipes, in the Chrome DevTools Protocol: JSON messages that end with a zero byte.
"""

import base64
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

from tests.harness.waiting import wait_for

PROGRAM = shutil.which("chromium") or shutil.which("google-chrome")
WAIT_SECONDS = 30.0
_KEYS = {
    "Backspace": 8,
    "Tab": 9,
    "Enter": 13,
    "Escape": 27,
    "End": 35,
    "ArrowLeft": 37,
    "ArrowRight": 39,
    "ArrowDown": 40,
}
_QUIET = ("--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-quic")
# The browser expects the pipes as descriptors 3 and 4.
_PLACE_PIPES = """
import fcntl, os, sys
pipes = [fcntl.fcntl(int(pipe), fcntl.F_DUPFD, 10) for pipe in sys.argv[1:3]]
os.dup2(pipes[0], 3)
os.dup2(pipes[1], 4)
os.execv(sys.argv[3], sys.argv[3:])
"""


class Browser:
    """Used in a `with` statement. One page is open in it."""

    def __init__(self, *more_flags: str) -> None:
        assert PROGRAM is not None, "install chromium first"
        self._profile = tempfile.mkdtemp(prefix="assent-browser-")
        to_browser, self._write = os.pipe()
        self._read, from_browser = os.pipe()
        flags = [
            "--headless",
            "--remote-debugging-pipe",
            "--no-first-run",
            "--disable-gpu",
            *_QUIET,
            *more_flags,
        ]
        if os.geteuid() == 0:
            flags.append("--no-sandbox")  # it refuses to run as root otherwise
        pipes = (to_browser, from_browser)
        self._process = subprocess.Popen(
            [
                sys.executable,
                "-c",
                _PLACE_PIPES,
                *map(str, pipes),
                PROGRAM,
                *flags,
                f"--user-data-dir={self._profile}",
            ],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            pass_fds=pipes,
            process_group=0,
        )
        os.close(to_browser)
        os.close(from_browser)
        self._received = b""
        self._number = 0
        self._session: str | None = None
        self.errors: list[str] = []  # what the page wrote to the console as an error, and exceptions

    def __enter__(self) -> Browser:
        target = self.call("Target.createTarget", url="about:blank")["targetId"]
        self._session = self.call("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        for domain in ("Page", "Runtime", "Log"):
            self.call(f"{domain}.enable")
        self.call("Emulation.setTimezoneOverride", timezoneId="UTC")
        self.call("Emulation.setScrollbarsHidden", hidden=True)
        return self

    def __exit__(self, *_: object) -> None:
        self._process.terminate()
        self._process.wait(WAIT_SECONDS)
        os.close(self._write)
        os.close(self._read)
        with suppress(ProcessLookupError):  # its helpers may live on for a moment, and write there
            os.killpg(self._process.pid, signal.SIGKILL)
        while os.path.exists(self._profile):
            shutil.rmtree(self._profile, ignore_errors=True)

    def call(self, method: str, **parameters: object) -> dict[str, object]:
        """Returns the result of a command of the protocol."""
        self._number += 1
        message = {"id": self._number, "method": method, "params": parameters}
        if self._session is not None:
            message["sessionId"] = self._session
        os.write(self._write, json.dumps(message).encode() + b"\0")
        while True:
            answer = self._next_message()
            if answer.get("id") == self._number:
                assert "error" not in answer, (method, answer["error"])
                return answer["result"]
            self._note(answer)

    def _next_message(self) -> dict:
        while b"\0" not in self._received:
            piece = os.read(self._read, 1 << 20)
            assert piece, "the browser has ended"
            self._received += piece
        message, _, self._received = self._received.partition(b"\0")
        return json.loads(message)

    def _note(self, event: dict) -> None:
        match event.get("method"), event.get("params"):
            case "Runtime.exceptionThrown", {"exceptionDetails": details}:
                self.errors.append(details.get("exception", {}).get("description") or details["text"])
            case "Page.javascriptDialogOpening", _:  # it would block each further command
                raise AssertionError("the page asks before it is left")
            case "Log.entryAdded", {"entry": {"level": "error"} as entry}:
                self.errors.append(f"{entry['text']} {entry.get('url', '')}")

    # ---------------------------------------------------------------- what tests do

    def look(self, width: int, height: int, scheme: str = "light", *, is_phone: bool = False) -> None:
        """Chooses the size of the page, and whether it is light or dark."""
        self.call(
            "Emulation.setDeviceMetricsOverride",
            width=width,
            height=height,
            deviceScaleFactor=1,
            mobile=is_phone,
        )
        features = [
            {"name": "prefers-color-scheme", "value": scheme},
            {"name": "prefers-reduced-motion", "value": "reduce"},  # colours change at once
        ]
        self.call("Emulation.setEmulatedMedia", features=features)

    def open(self, address: str) -> None:
        self.call("Page.navigate", url=address)

    def run(self, code: str) -> object:
        """Returns the value of an expression in JavaScript. A promise is awaited."""
        answer = self.call("Runtime.evaluate", expression=code, returnByValue=True, awaitPromise=True)
        assert "exceptionDetails" not in answer, answer["exceptionDetails"]
        return answer["result"].get("value")

    def wait_for(self, code: str) -> object:
        """Returns the first value of the expression that is true."""
        return wait_for(lambda: self.run(code), lambda: f"{code}\n{self.run('document.body?.innerText')}")

    def press(self, key: str) -> None:
        """Presses a key such as "Tab" or "Enter"."""
        code, text = _KEYS[key], "\r" if key == "Enter" else ""
        self.call(
            "Input.dispatchKeyEvent", type="keyDown", key=key, code=key, windowsVirtualKeyCode=code, text=text
        )
        self.call("Input.dispatchKeyEvent", type="keyUp", key=key, code=key, windowsVirtualKeyCode=code)

    def picture(self, file: Path, *, whole: bool = False) -> None:
        """Saves a PNG of what is seen, or of the whole page."""
        answer = self.call("Page.captureScreenshot", format="png", captureBeyondViewport=whole)
        file.write_bytes(base64.b64decode(str(answer["data"])))
