"""Windows' own CPython and Node.js under Wine, in one folder. May know: the packaging of Assent.

The rig bridges three gaps of Wine 8, which Windows does not have. Each bridge is a function `bridge_…`.
"""

import configparser
import os
import shutil
import struct
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from packaging.requirements import Requirement

from tests.unit.project.tree import ROOT

TOOLS = "pytest", "pytest-xdist", "hypothesis", "pydantic-settings", "gevent", "colorama"
STEP_SECONDS = 900
PYTHON = "3.15"
PIP = "-m", "pip", "--quiet", "--disable-pip-version-check"


def run(*words: str | Path, **options) -> str:
    """Wine cannot give a plain file to a program as a standard stream, so all three are pipes."""
    ended = subprocess.run(words, input="", capture_output=True, text=True, timeout=STEP_SECONDS, **options)
    assert ended.returncode == 0, f"{words} ended with {ended.returncode}:\n{ended.stdout}{ended.stderr}"
    return ended.stdout


def on_windows(path: Path) -> str:
    return "Z:" + str(path).replace("/", "\\")


class Rig:
    """Python, Node.js and Wine's drive."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder.resolve()
        self.home = self.folder / f"python{PYTHON}"
        self.python, self.assent = self.home / "python.exe", self.home / "Scripts" / "assent.exe"
        self.node = self.folder / "node" / "node.exe"
        self.project = self.folder / "project"  # has the package for Node.js
        self._wheels = self.folder / f"wheels{PYTHON}"

    def _variables(self, prefix: Path) -> dict[str, str]:
        own = {name: text for name, text in os.environ.items() if not name.startswith(("ASSENT_", "PYT"))}
        programs = self.home, self.home / "Library" / "bin", self.home / "Scripts"
        return own | {
            "WINEPREFIX": str(prefix),
            "WINEPATH": ";".join(map(on_windows, programs)),
            "WINEDEBUG": "-all",
            "WINEDLLOVERRIDES": "mscoree,mshtml=",  # or Wine offers to download .NET and a browser
            "LC_ALL": "C.UTF-8",
        }

    def make_drive(self) -> None:
        if not (self.folder / "wine" / "made").exists():
            (self.folder / "wine").mkdir(parents=True, exist_ok=True)
            with _served(self._variables(self.folder / "wine")):
                (self.folder / "wine" / "made").touch()

    @contextmanager
    def booted(self) -> Iterator[dict[str, str]]:
        """Yields the variables of a machine of its own. Its end also ends all programs that are left.

        One thread of a Wine server serves all sockets, and the sockets of ended programs can keep it busy.
        """
        with tempfile.TemporaryDirectory(prefix="assent-wine-") as name:
            for each in (self.folder / "wine").iterdir():
                if each.is_file():
                    shutil.copy2(each, name)
                else:
                    Path(name, each.name).symlink_to(each)
            with _served(variables := self._variables(Path(name))):
                yield variables

    def install(self, wheel: Path) -> None:
        """Makes Python anew, so that only the wheel's own requirements can have brought what it needs."""
        shutil.rmtree(self.home, ignore_errors=True)
        fetch(self.home, f"python={PYTHON}", "pip")
        for name in ("lib", "bin"):  # micromamba lays pip out as on Linux, and `lib` would hide `Lib`
            shutil.rmtree(self.home / name, ignore_errors=True)
        bridge_wmi(self.home)
        bridge_random_numbers(self.home)
        self._download()
        offline = "install", "--no-index", "--no-compile", "--find-links", on_windows(self._wheels)
        with self.booted() as variables:
            python = partial(run, "wine", self.python, env=variables, cwd=self.folder)
            python(*PIP, "--isolated", *offline, on_windows(wheel))
            python("-c", "import zoneinfo; zoneinfo.ZoneInfo('Europe/Berlin')")  # needs tzdata
            python(*PIP, "--isolated", *offline, *TOOLS)
        bridge_pyzmq(self.home)

    def _download(self) -> None:
        """Linux' pip would judge the markers by Linux, so it gets the names that hold for Windows."""
        setup = configparser.ConfigParser()
        setup.read(ROOT / "setup.cfg")
        needed = map(Requirement, setup["options"]["install_requires"].strip().splitlines())
        system = {"sys_platform": "win32", "python_version": PYTHON}
        names = [each.name for each in needed if not each.marker or each.marker.evaluate(system)]
        target = "--platform", "win_amd64", "--python-version", PYTHON, "--only-binary", ":all:"
        shutil.rmtree(self._wheels, ignore_errors=True)
        pins = "--constraint", ROOT / "constraints.txt"
        names += [*TOOLS, "cffi"]  # gevent needs that only on Windows
        run(sys.executable, *PIP, "download", *target, *pins, "--dest", self._wheels, *names)


@contextmanager
def _served(variables: dict[str, str]) -> Iterator[None]:
    quietly = partial(
        subprocess.run,
        env=variables,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        timeout=STEP_SECONDS,
    )
    quietly(["wineserver", "--persistent"], check=True)
    try:
        # Wine's services start here. They would otherwise inherit the pipes of a test, and keep them open.
        quietly(["wine", "winecfg", "-v", "win10"], check=True)
        yield
    finally:
        quietly(["wineserver", "--kill"])  # only the server of this prefix
        quietly(["wineserver", "--wait"])


def fetch(folder: Path, *packages: str) -> None:
    source = "--platform", "win-64", "--override-channels", "--channel", "conda-forge"
    run("micromamba", "create", "--quiet", "--yes", "--always-copy", "--prefix", folder, *source, *packages)


def bridge_wmi(home: Path) -> None:
    """Wine lacks a function that this module calls. `platform` works without the module."""
    (home / "DLLs" / "_wmi.pyd").unlink()


def bridge_pyzmq(home: Path) -> None:
    """Wine refuses TCP_MAXRT, and libzmq then drops each connection."""
    with (home / "Lib" / "site-packages" / "zmq" / "__init__.py").open("a") as module:
        module.write(
            "\n\ndef _set(socket, option, value, set=Socket.set):\n"
            "    set(socket, option, 0 if option == TCP_MAXRT else value)\n"
            "\n\nSocket.set = Socket.setsockopt = _set\n"
        )


def bridge_zeromq_js(project: Path) -> None:
    """The same for the binding of Node.js."""
    with (project / "node_modules" / "zeromq" / "lib" / "index.js").open("a") as module:
        module.write(
            '\nObject.defineProperty(exports.Dealer.prototype, "tcpMaxRetransmitTimeout", { set() {} });\n'
        )


def bridge_random_numbers(home: Path) -> None:
    """Libraries in Rust, such as pydantic's, need ProcessPrng of a DLL that Wine lacks.

    This writes a DLL without code. Its table of exports forwards that name to RtlGenRandom.
    """
    page = 0x1000  # the place of the only section, and its size, both in the file and in memory
    name, target = b"ProcessPrng\0", b"advapi32.SystemFunction036\0"
    exports = struct.pack("<12x7I", page + 50, 1, 1, 1, page + 40, page + 44, page + 48)
    exports += struct.pack("<IIH", page + 50 + len(name), page + 50, 0) + name + target
    head = struct.pack("<2s58xI4s", b"MZ", 64, b"PE")
    head += struct.pack("<HH12xHH", 0x8664, 1, 240, 0x2022)  # a DLL for x86-64, with one section
    head += struct.pack(
        "<H22xQII8xH6xII4xHH36xI", 0x20B, 1 << 33, page, page, 6, 2 * page, page, 3, 0x140, 16
    )
    head += struct.pack("<II120x", page, len(exports))
    head += struct.pack("<8s4I12xI", b".edata", page, page, page, page, 0x4000_0040)
    (home / "bcryptprimitives.dll").write_bytes(head.ljust(page, b"\0") + exports.ljust(page, b"\0"))
