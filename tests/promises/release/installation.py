"""Installs a package as a user would, far from the source, and types the README's tour on it."""

import os
import subprocess
import sys
import time
from pathlib import Path

from kvstore.cli.serve.local_cluster import LocalCluster
from tests.promises.docs.tour import check_tour
from tests.promises.release.packages import Unfit, plain_variables, run
from tests.unit.kvstore.cli.up_ports import free_port_for

WAIT_SECONDS = 60


def install(package: Path, environment: Path) -> Path:
    """Returns the folder of the new environment's programs."""
    programs = environment / "bin"
    run(sys.executable, "-m", "venv", environment, cwd=environment.parent)
    run(programs / "pip", "install", package, cwd=environment.parent)
    return programs


def take_tour(programs: Path, home: Path, version: str) -> None:
    said = run(programs / "assent", "--version", cwd=home).strip()
    if said != f"assent {version}":
        raise Unfit(f"the installed program calls itself `{said}`, and not version {version}")
    cluster = LocalCluster(home, 3, free_port_for(3))
    variables = plain_variables() | {"PATH": f"{programs}{os.pathsep}{os.environ['PATH']}"}
    log = home / "up.log"
    command = [programs / "assent", "up", "--port", str(cluster.first_port)]
    with (
        log.open("wb") as output,
        subprocess.Popen(command, cwd=home, env=variables, stdout=output, stderr=output) as up,
    ):
        try:
            _await_service(up, log)
            variables["ASSENT_ENDPOINTS"] = ",".join(cluster.endpoints)
            check_tour(dict(zip(cluster.names, cluster.endpoints, strict=True)), variables, home)
        except AssertionError as error:
            raise Unfit(f"{error}\n`assent up` has said:\n{log.read_text()}") from None
        finally:
            up.terminate()
            try:
                up.wait(WAIT_SECONDS)
            finally:
                up.kill()


def _await_service(up: subprocess.Popen[bytes], log: Path) -> None:
    until = time.monotonic() + WAIT_SECONDS
    while "Serving at" not in log.read_text():
        assert up.poll() is None and time.monotonic() < until, "the cluster does not start"
        time.sleep(0.1)
