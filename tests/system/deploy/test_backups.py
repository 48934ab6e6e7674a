"""The commands that save backups, as systemd and Kubernetes run them. Each saves one here, and ends."""

import os
import re
import shlex
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from kvstore.system.key_files import write_client_keys
from tests.harness.encrypted_cluster import KeyedCluster
from tests.unit.project.tree import ROOT

UNIT = (ROOT / "deploy/systemd/assent-backup.service").read_text(encoding="utf-8")
MANIFEST = (ROOT / "deploy/kubernetes/backup.yaml").read_text(encoding="utf-8")
ASSENT = [sys.executable, "-m", "kvstore.cli"]
WAIT_SECONDS = 60


@pytest.fixture(scope="module")
def key(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Of a client that may read everything. The file also says where the nodes are."""
    directory = tmp_path_factory.mktemp("cluster")
    with KeyedCluster(directory, size=1) as cluster:
        cluster.wait_for_leader()
        file = directory / "backup.key"
        write_client_keys(file, replace(cluster.keys.root_client(), endpoints=tuple(cluster.endpoints)))
        yield file


def saves_a_backup(words: list[str], environment: dict[str, str], directory: Path) -> None:
    usual = {name: value for name, value in os.environ.items() if not name.startswith("ASSENT_")}
    subprocess.run(
        [*ASSENT, *words, "--once"], env=usual | environment, cwd=ROOT, check=True, timeout=WAIT_SECONDS
    )
    saved, told = sorted(file.name for file in directory.iterdir())
    assert saved.startswith("assent-") and told == "last-good.prom"


def test_the_service_of_systemd(key: Path, tmp_path: Path) -> None:
    check_service(key, tmp_path, "/etc/assent")


def test_the_service_falls_back_to_its_credential(key: Path, tmp_path: Path) -> None:
    check_service(key, tmp_path, "${CREDENTIALS_DIRECTORY}")


def check_service(key: Path, tmp_path: Path, usable: str) -> None:
    [command] = re.findall(r"^ExecStart=\S+ (.+)$", UNIT, re.MULTILINE)
    command = command.replace(usable, str(key.parent)).replace("/etc/assent", str(tmp_path / "hidden"))
    words = shlex.split(command.replace("${STATE_DIRECTORY}", str(tmp_path)))
    assert "TMPDIR=/var/lib/assent-backup" in UNIT and "StateDirectory=assent-backup" in UNIT
    saves_a_backup(words, {"TMPDIR": str(tmp_path)}, tmp_path)


def test_the_service_reads_the_key_file_itself_and_keeps_the_credential_for_drop_ins() -> None:
    assert re.findall(r"^ExecStart=.* --keys (\S+)", UNIT, re.MULTILINE) == ["/etc/assent/backup.key"]
    assert "LoadCredential=backup.key:/etc/assent/backup.key" in UNIT.splitlines()


def variables_of(container, places):
    """The key file has the endpoints of this test."""
    own = [each for each in container["env"] if each["name"] not in ("NAMESPACE", "ASSENT_ENDPOINTS")]
    return {each["name"]: places[each["value"]] for each in own}


def test_the_pod_of_kubernetes(key: Path, tmp_path: Path) -> None:
    _, deployment = yaml.safe_load_all(MANIFEST)
    [container] = deployment["spec"]["template"]["spec"]["containers"]
    places = {"/keys/backup.key": str(key), "/backup": str(tmp_path)}
    environment = variables_of(container, places)
    saves_a_backup([places.get(word, word) for word in container["args"]], environment, tmp_path)


def saves_an_archive(words, environment, directory):
    usual = {name: value for name, value in os.environ.items() if not name.startswith("ASSENT_")}
    subprocess.run(
        [*ASSENT, *words, "--once"], env=usual | environment, cwd=ROOT, check=True, timeout=WAIT_SECONDS
    )
    assert list(directory.glob("base-*"))


def test_the_archiver_of_systemd(key, tmp_path):
    unit = (ROOT / "deploy/systemd/assent-archive.service").read_text(encoding="utf-8")
    assert "\nARCHIVE=" in (ROOT / "deploy/systemd/archive.env").read_text(encoding="utf-8")
    [command] = re.findall(r"^ExecStart=\S+ (.+)$", unit, re.MULTILINE)
    command = command.replace("${CREDENTIALS_DIRECTORY}", str(key.parent))
    saves_an_archive(shlex.split(command.replace("${ARCHIVE}", str(tmp_path))), {}, tmp_path)


def test_the_archiver_of_kubernetes(key, tmp_path):
    deployment = yaml.safe_load((ROOT / "deploy/kubernetes/archive.yaml").read_text(encoding="utf-8"))
    [container] = deployment["spec"]["template"]["spec"]["containers"]
    places = {"/keys/backup.key": str(key), "/scratch": str(tmp_path), "$(ARCHIVE)": str(tmp_path)}
    environment = variables_of(container, places)
    saves_an_archive([places.get(word, word) for word in container["args"]], environment, tmp_path)
