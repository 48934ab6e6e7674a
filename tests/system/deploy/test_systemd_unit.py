"""The unit for systemd, and the settings that are installed with it."""

import re
import shlex
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from kvstore.cli import exit_codes
from kvstore.node.config.settings import load_settings
from kvstore.system.key_files import ClusterKeys, new_pair, write_cluster_keys
from tests.unit.project.tree import ROOT

FILES = ROOT / "deploy/systemd"
UNIT = (FILES / "assent.service").read_text(encoding="utf-8")
PROGRAM = "/opt/assent/bin/assent"
MAX_EXPOSED = 20  # of 100, which is a service without any restriction


def values(name: str) -> list[str]:
    """The values of a setting, which may be there several times."""
    return re.findall(rf"^{name}=(.*)$", UNIT, re.MULTILINE)


def complaints(unit: Path) -> list[str]:
    """What systemd has against a unit. Without systemd, the lines that are no settings."""
    if shutil.which("systemd-analyze") is None:
        lines = unit.read_text(encoding="utf-8").splitlines()
        return [line for line in lines if not re.match(r"#|$|\[\w+\]$|[A-Z]\w+=", line)]
    shown = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True)
    # It looks at the units around this one, too.
    return [line for line in shown.stderr.splitlines() if unit.name in line]


@pytest.mark.parametrize("name", ["assent-backup.service", "assent-archive.service"])
def test_systemd_takes_the_units_for_backups(tmp_path: Path, name: str) -> None:
    unit = tmp_path / name
    unit.write_text((FILES / unit.name).read_text().replace(PROGRAM, sys.executable))
    assert complaints(unit) == []


def test_systemd_takes_every_line(tmp_path: Path) -> None:
    unit = tmp_path / "assent.service"
    unit.write_text(UNIT.replace(PROGRAM, sys.executable))  # it has to exist
    assert complaints(unit) == []
    unit.write_text(UNIT.replace(PROGRAM, sys.executable).replace("Type=", "Type "))
    assert complaints(unit) != []


def test_no_line_has_a_specifier_that_systemd_247_lacks() -> None:
    """It drops such a line and starts the unit all the same, for example without its encryption key."""
    for file in (*FILES.glob("*.service"), ROOT / "docs/deployment.md"):
        settings = re.findall(r"^[A-Z]\w+=.*", file.read_text(encoding="utf-8"), re.MULTILINE)
        assert not [line for line in settings if re.search("%[AdDMqyY]", line)], file


def test_the_node_may_do_little_beside_its_work() -> None:
    assert not any("@resources" in value for value in values("SystemCallFilter")), "ZeroMQ would abort"
    assert values("DynamicUser") == ["yes"] and values("CapabilityBoundingSet") == [""]
    if shutil.which("systemd-analyze") is not None:
        judge = ["systemd-analyze", "security", "--offline=true", "--no-pager", f"--threshold={MAX_EXPOSED}"]
        judged = subprocess.run([*judge, FILES / "assent.service"], capture_output=True, text=True)
        assert judged.returncode == 0, judged.stdout + judged.stderr


def test_a_node_that_would_only_fail_again_is_not_started_again() -> None:
    final = [exit_codes.USAGE, exit_codes.DATA_DIRECTORY, exit_codes.CORRUPT, exit_codes.DISK_FAILED]
    assert values("RestartPreventExitStatus") == [" ".join(map(str, final))]
    assert values("Restart") == ["always"] and values("StartLimitIntervalSec") == ["0"]


def test_the_settings_fit_each_of_three_machines(tmp_path: Path) -> None:
    write_cluster_keys(tmp_path / "cluster.key", ClusterKeys(new_pair()))
    [command] = values("ExecStart")
    command = command.replace("${STATE_DIRECTORY}", str(tmp_path / "data"))
    program, node, *words = shlex.split(command.replace("${CREDENTIALS_DIRECTORY}", str(tmp_path)))
    assert (program, node) == (PROGRAM, "node")
    flags = {flag[2:].replace("-", "_"): value for flag, value in zip(words[::2], words[1::2], strict=True)}
    text = (FILES / "node.env").read_text(encoding="utf-8")
    written = dict(re.findall(r"^(\w+)=(.*)$", text, re.MULTILINE))
    node = load_settings(flags, written)
    assert node.seeds == tuple(f"tcp://10.0.0.{number}:7101" for number in "123")
    assert (node.name, node.peer) == (socket.gethostname().partition(".")[0], "tcp://0.0.0.0:7101")
    assert node.awaits_init, "a reader with a cluster elsewhere would get an empty one"


def test_the_settings_for_a_restore_allow_it_and_never_an_empty_cluster(tmp_path: Path) -> None:
    written = {}
    for file in values("EnvironmentFile"):
        text = (FILES / Path(file).name).read_text(encoding="utf-8")
        written.update(re.findall(r"^(\w+)=(.*)$", text, re.MULTILINE))
    write_cluster_keys(tmp_path / "cluster.key", ClusterKeys(new_pair()))
    node = load_settings({"data_dir": str(tmp_path / "data"), "keys": str(tmp_path / "cluster.key")}, written)
    assert node.restore_from and not node.no_founding and not node.allow_empty_source
    del written["ASSENT_RESTORE_FROM"]
    flags = {"data_dir": str(tmp_path / "data"), "keys": str(tmp_path / "cluster.key")}
    assert load_settings(flags, written).awaits_init, "without the source, the rest founds an empty cluster"


def test_the_node_waits_for_the_real_place_of_its_data() -> None:
    """systemd itself waits only for /var/lib/assent, which is a link."""
    [mounts], [state] = values("RequiresMountsFor"), values("StateDirectory")
    assert f"/var/lib/private/{state}" in mounts.split()
