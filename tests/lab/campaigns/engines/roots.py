"""Makes the small Debian systems and the wheels of the lab, and keeps them. No other file downloads."""

import configparser
import fcntl
import hashlib
import platform
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from tests.lab.campaigns.engines.shell import block
from tests.unit.project.tree import LAST_RELEASE, ROOT

MAKING_SECONDS = 1800
EXTRAS = ("bcrypt", "encryption", "http", "s3")
PYTHON = "3.15"
OLDEST_GLIBC = 31  # the minor version in Debian 11

_BASICS = ("ca-certificates", "netbase", "passwd")
_TOOLS = (*_BASICS, "git", "curl", "openssl", "iproute2", "procps")
_MACHINE = (*_TOOLS, "systemd", "systemd-sysv", "dbus", "sudo", "openssh-server")
_DOCKER = ("docker.io", "docker-cli", "docker-compose", "docker-buildx", "iptables", "mount")

# pip has no index in the lab.
_PIP = """printf '[global]\\nno-index = true\\nfind-links = /wheels\\n' > "$1/etc/pip.conf" """
# Nor has apt a mirror there, so what the Dockerfile installs waits in a folder.
_APT = """chroot "$1" sh -ec 'mkdir /packages && cd /packages && \
apt-get -o APT::Sandbox::User=root download tini
  apt-cache show tini | sed "s|^Filename: .*/|Filename: ./|" > Packages
  echo "deb [trusted=yes] file:/packages ./" > /etc/apt/sources.list' """
# The image python:3.15-slim has Python under all its names.
IMAGE_PYTHON = f"""micromamba create --quiet --yes --always-copy --override-channels --channel conda-forge \
  --prefix "$1/opt/python" --relocate-prefix /opt/python python={PYTHON} pip &&
  for each in python python3 python{PYTHON}; do ln -sf /opt/python/bin/python3 "$1/usr/bin/$each"; done """
# A machine has only what the manual's lines give it. They borrow micromamba, and this machine's trust.
_MANUAL_PYTHON = f"""cp "$(command -v micromamba)" "$1/usr/bin" &&
  cp /etc/ssl/certs/ca-certificates.crt "$1/tmp/trusted.pem" &&
  chroot "$1" env -i HOME=/root PATH=/usr/bin:/bin MAMBA_SSL_VERIFY=/tmp/trusted.pem \
    sh -ec {shlex.quote(block("docs/deployment.md", "micromamba create"))} > /dev/null &&
  rm --recursive "$1/usr/bin/micromamba" "$1/tmp/trusted.pem" && find "$1/root" -mindepth 1 -delete """


@dataclass(frozen=True)
class Root:
    name: str
    suite: str
    packages: tuple[str, ...]
    hooks: tuple[str, ...] = (_PIP, _MANUAL_PYTHON)  # shell lines that finish the system in "$1"


# Stands in for the image python:3.15-slim, which only a registry has.
BASE = Root("base", "trixie", _BASICS, (_PIP, _APT, IMAGE_PYTHON))
ENGINE = Root("engine", "trixie", (*_TOOLS, *_DOCKER, "etcd-client"))
SYSTEMD_257 = Root("systemd-257", "trixie", (*_MACHINE, "etcd-client"))
SYSTEMD_247 = Root("systemd-247", "bullseye", _MACHINE)


def system(root: Root, cache: Path) -> Path:
    """Returns the folder with that system. Several labs share it, so none may change it."""
    return _kept(cache, root.name, repr(root), lambda folder: _bootstrap(root, folder))


def wheels(cache: Path) -> Path:
    """Returns a folder with all that pip needs for Assent, as pinned now and by the last release."""
    setup = configparser.ConfigParser()
    setup.read(ROOT / "setup.cfg")
    lists = [
        setup["options"]["install_requires"],
        *(setup["options.extras_require"][each] for each in EXTRAS),
    ]
    wanted = ["setuptools", *filter(None, "\n".join(lists).splitlines())]
    earlier = subprocess.check_output(["git", "show", f"{LAST_RELEASE}:constraints.txt"], cwd=ROOT, text=True)
    pins = [(ROOT / "constraints.txt").read_text(), earlier]
    recipe = repr((wanted, PYTHON, pins))
    return _kept(cache, "wheels", recipe, lambda folder: _download(wanted, pins, folder))


def _kept(cache: Path, name: str, recipe: str, make: Callable[[Path], None]) -> Path:
    """Returns the folder that `make` has filled for this recipe. Half of one is never taken for a whole."""
    cache.mkdir(parents=True, exist_ok=True)
    folder = cache.absolute() / f"{name}.{hashlib.sha256(recipe.encode()).hexdigest()[:12]}"
    unfinished = folder.with_suffix(".unfinished")
    with open(cache / f"{name}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not folder.exists():
            print(f"Making {folder}. This can take minutes, but only once.", flush=True)
            shutil.rmtree(unfinished, ignore_errors=True)
            unfinished.mkdir()
            try:
                make(unfinished)
                unfinished.rename(folder)
            finally:
                shutil.rmtree(unfinished, ignore_errors=True)
    return folder


def _bootstrap(root: Root, folder: Path) -> None:
    options = [
        "--quiet",
        "--variant=apt",
        f"--include={','.join(root.packages)}",
        "--dpkgopt=force-unsafe-io",
    ]
    options += [f"--dpkgopt=path-exclude=/usr/share/{each}/*" for each in ("doc", "locale", "info")]
    options += [f"--customize-hook={hook}" for hook in root.hooks]
    # In namespaces of their own, the mounts and processes of mmdebstrap end with it, however it ends.
    apart = ["unshare", "--mount", "--pid", "--mount-proc", "--fork", "--kill-child"]
    command = [*apart, "mmdebstrap", "--format=directory", *options, root.suite, str(folder), _mirror()]
    subprocess.run(command, check=True, timeout=MAKING_SECONDS)


def _mirror() -> str:
    asked = ["apt-get", "indextargets", "--format", "$(REPO_URI)", "Origin: Debian", "Label: Debian"]
    mirrors = subprocess.run(asked, check=True, capture_output=True, text=True, timeout=60).stdout.split()
    if not mirrors:
        raise SystemExit(
            "apt knows no mirror of Debian. Use a machine with Debian, and run `apt-get update`."
        )
    return mirrors[0]


def _download(wanted: list[str], pins: list[str], folder: Path) -> None:
    kinds = ["manylinux2014", *(f"manylinux_2_{minor}" for minor in range(17, OLDEST_GLIBC + 1))]
    command = [sys.executable, "-m", "pip", "download", "--quiet", "--disable-pip-version-check"]
    command += ["--dest", str(folder), "--only-binary=:all:"]
    command += [f"--platform={kind}_{platform.machine()}" for kind in kinds]
    for text in pins:
        with tempfile.NamedTemporaryFile("w", suffix=".txt") as constraints:
            print(text, file=constraints, flush=True)
            chosen = ["--constraint", constraints.name, "--python-version", PYTHON]
            subprocess.run([*command, *chosen, *wanted], check=True, timeout=MAKING_SECONDS)
