"""Gets the programs that are not Assent's: the load in Go, and etcd.

`python -m bench.deployed.programs` puts the newest etcd that Debian has into build/bench/. It asks the mirror
that this machine's apt uses, needs no root, and changes none of the machine's sources or packages.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from bench.peers.etcd_cluster import etcd_version, find_etcd

ROOT = Path(__file__).resolve().parents[2]
BUILD = ROOT / "build" / "bench"
_GO_LIBRARIES = Path("/usr/share/gocode")  # where Debian puts them
_KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"


class Missing(Exception):
    """A program cannot be had. The message says what to do."""


def newest_etcd() -> Path | None:
    """Returns `$ETCD`, else the etcd that was fetched from Debian, else any that is installed."""
    return BUILD / "etcd" if (BUILD / "etcd").exists() and not os.environ.get("ETCD") else find_etcd()


def go_load(source: Path = ROOT / "bench" / "deployed" / "load.go") -> Path:
    """Returns a load through etcd's Go client. It is built anew when its source has changed."""
    built = BUILD / source.stem
    if built.exists() and built.stat().st_mtime >= source.stat().st_mtime:
        return built
    library = _GO_LIBRARIES / "src/go.etcd.io/etcd"
    if not shutil.which("go") or not library.is_dir():
        raise Missing("Go or etcd's Go client is missing: apt-get install golang-go golang-etcd-server-dev")
    text = source.read_text()
    if not (library / "clientv3").is_dir():  # the library has moved in etcd 3.5
        text = text.replace("etcd/clientv3", "etcd/client/v3")
    BUILD.mkdir(parents=True, exist_ok=True)
    (BUILD / source.name).write_text(text)
    _run(["go", "build", "-o", built.name, source.name], BUILD, GO111MODULE="off", GOPATH=str(_GO_LIBRARIES))
    return built


def fetch_etcd() -> Path:
    """Unpacks etcd and etcdctl of Debian's unstable release, with package lists that are thrown away."""
    sources = ["apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian"]
    if not shutil.which("apt-get") or not (mirrors := _run(sources, ROOT).split()):
        raise Missing("apt knows no mirror of Debian: run `apt-get update`, or set ETCD to etcd's program")
    BUILD.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="assent-bench-") as name:
        scratch = Path(name)
        (scratch / "unstable.list").write_text(f"deb [signed-by={_KEYRING}] {mirrors[0]} unstable main\n")
        (scratch / "lists" / "partial").mkdir(parents=True)
        places = {"Etc::sourcelist": "unstable.list", "Etc::sourceparts": "none", "State::lists": "lists"}
        apt = ["apt-get", "-qq", f"-oDir::Cache={scratch}", "-oAcquire::Languages=none"]
        apt += [f"-oDir::{option}={scratch / place}" for option, place in places.items()]
        _run([*apt, "update"], scratch)
        _run([*apt, "download", "etcd-server", "etcd-client"], scratch)
        for package in scratch.glob("*.deb"):
            _run(["dpkg-deb", "--extract", str(package), "files"], scratch)
        for program in ("etcd", "etcdctl"):
            (BUILD / program).unlink(missing_ok=True)  # it may be running, and then cannot be overwritten
        shutil.copy(scratch / "files/usr/bin/etcdctl", BUILD)
        _run([str(scratch / "files/usr/bin/etcd"), "--version"], scratch)  # it may need a newer C library
        return Path(shutil.copy(scratch / "files/usr/bin/etcd", BUILD))


def _run(command: Sequence[str], directory: Path, **environment: str) -> str:
    done = subprocess.run(
        command, cwd=directory, env=os.environ | environment, capture_output=True, text=True, timeout=900
    )
    if done.returncode:
        raise Missing(f"`{' '.join(command)}` failed: {done.stderr.strip()}")
    return done.stdout


if __name__ == "__main__":
    try:
        fetched = fetch_etcd()
    except Missing as reason:
        sys.exit(str(reason))
    print(f"{etcd_version(fetched)} is in {fetched}")
