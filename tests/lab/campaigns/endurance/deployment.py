"""What runs on the hosts of a campaign, set up as the manual says: its processes, files and certificates.

All hosts share the campaign's directory, which is the working directory, and has key files and logs.
"""

import os
import subprocess
from collections import Counter
from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path
from typing import Final

from tests.harness.disk_use import disk_bytes
from tests.lab.campaigns.endurance.clients import Plan
from tests.lab.campaigns.endurance.outsiders import HTTP_PORT, USER
from tests.lab.campaigns.endurance.program import CLOCK
from tests.lab.campaigns.endurance.times import Times
from tests.lab.files import write_whole
from tests.lab.hosts import Host, Lab
from tests.lab.processes import CLIENT_PORT, ETCD_PORT, WATCH_PORT, Supervised
from tests.lab.world import NODES, PYTHON, World

HOSTS: Final = ("apps", "edge", "far", "backup", "desk")
DISK_BYTES: Final = 512 << 20
ASSENT: Final = (*PYTHON, "tests.lab.campaigns.endurance.program")
JOURNAL: Final = Path("calls.journal")
KEY_FILES: Final = ("cluster.key", "root.key", f"{USER}.key", "backup.key")
ARCHIVE_KEY: Final = "archive.secret"
ENCRYPTED: Final = ("--encryption-key", ARCHIVE_KEY)
_NEW_KEY: Final = "-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 365"


class Deployment(World):
    """It starts nothing by itself."""

    def __init__(self, lab: Lab, directory: Path, times: Times, *, is_planted: bool) -> None:
        super().__init__(lab, directory)
        self.times = times
        self.lost_disks: Counter[str] = Counter()
        self.archive = lab.hosts["backup"].directory / "archive"
        lab.hosts["backup"].outside(self.archive).mkdir()
        for node in self.nodes.by_name.values():
            node.arguments = self._line_of(node.host)
        self.archiver = self._archiver()
        edge = [*PYTHON, "tests.lab.campaigns.endurance.edge", lab.hosts["edge"].address, self.endpoints]
        self.balancer = self.program("edge", "edge", *edge)
        for name in NODES:  # the far host reaches only the balancer
            lab.switch.cut("far", name)
        self.plans = [
            Plan(
                f"{kind}-{host}",
                [lab.hosts["edge"].address] if host == "far" else [each.address for each in self.hosts],
                str(JOURNAL),
                times.minutes,
                is_idle=kind == "idle",
                is_planted=is_planted,
                is_far=host == "far",
            )
            for kind in ("busy", "idle")
            for host in ("apps", "far")
        ]
        self.clients = [self._clients(plan) for plan in self.plans]
        self.processes = [*self.nodes.by_name.values(), self.archiver, self.balancer, *self.clients]

    def _line_of(self, host: Host) -> list[str]:
        """The node has seeds, and waits for `assent cluster init`."""
        name, address, times = host.name, host.address, self.times
        # Log and history reach their bounds early in the campaign, so that all later growth is a fault.
        flags = f"""--name {name} --keys cluster.key --seeds {",".join(NODES)}
            --client tcp://{address}:{CLIENT_PORT} --watch tcp://{address}:{WATCH_PORT}
            --etcd {address}:{ETCD_PORT} --etcd-tls-cert {name}.pem --etcd-tls-key {name}-key.pem
            --etcd-tls-client-ca ca.pem
            --http {address}:{HTTP_PORT} --http-tls-cert {name}.pem --http-tls-key {name}-key.pem
            --heartbeat-interval-ms 125 --election-timeout-ms 1000
            --snapshot-interval-entries {times.count(6000, least=500)}
            --trailing-entries {times.count(1200, least=100)}
            --history-revisions {times.count(14_000, least=1500)}"""
        data = "--data-dir", str(host.directory / "data")
        return ["env", f"{CLOCK}={name}.clock", *ASSENT, "node", *flags.split(), *data]

    def _archiver(self) -> Supervised:
        every, kept = (round(self.times.seconds(minutes, least=5)) for minutes in (3, 6))
        give_up = round(self.times.seconds(10, least=30))
        flags = f"""--continuous --every {every}s --keep-changes {kept}s --keep 2
            --keep-daily 0 --keep-weekly 0 --give-up-after {give_up}s {" ".join(ENCRYPTED)}"""
        command = [*ASSENT, "--keys", "backup.key", "snapshot", "schedule", str(self.archive), *flags.split()]
        return self.program("backup", "archiver", *command)

    def _clients(self, plan: Plan) -> Supervised:
        write_whole(Path(f"{plan.name}.plan"), asdict(plan))
        command = [*PYTHON, "tests.lab.campaigns.endurance.clients", f"{plan.name}.plan"]
        if plan.is_far:
            command = ["env", f"ASSENT_ENDPOINTS=tcp://{plan.addresses[0]}:{CLIENT_PORT}", *command]
        return self.program("far" if plan.is_far else "apps", plan.name, *command)

    def set_clock(self, node: str, wrong_seconds: float) -> None:
        write_whole(Path(f"{node}.clock"), {"seconds": wrong_seconds})

    def measure(self) -> Iterator[tuple[str, int, dict[str, int]]]:
        """Yields the name, life and amounts of each process, of the children of nodes, and of each disk."""
        for each in self.processes:
            yield from each.measure(each.log.stem)
        for name in NODES:
            yield name, self.lost_disks[name], {"disk": disk_bytes(self.data_of(name))}
        yield "archiver", 0, {"disk": disk_bytes(self.lab.hosts["backup"].outside(self.archive))}
        yield "temporary files", 0, {"disk": disk_bytes(Path(os.environ["TMPDIR"]))}


def _openssl(words: str) -> None:
    subprocess.run(["openssl", *words.split()], check=True, capture_output=True)


def make_authority() -> None:
    usage = "-addext keyUsage=critical,keyCertSign"
    _openssl(f"req -x509 {_NEW_KEY} -subj /CN=ca {usage} -keyout ca-key.pem -out ca.pem")


def issue_certificate(name: str, address: str = "") -> None:
    """Writes NAME.pem and NAME-key.pem, or replaces them. With an address they are a server's."""
    extensions = [
        "basicConstraints=CA:FALSE",
        f"extendedKeyUsage={'serverAuth' if address else 'clientAuth'}",
    ]
    extensions += [f"subjectAltName=IP:{address},DNS:assent"] if address else []
    added = " ".join(f"-addext {each}" for each in extensions)
    signer = "-CA ca.pem -CAkey ca-key.pem"
    _openssl(f"req -x509 {_NEW_KEY} -subj /CN={name} {signer} {added} -keyout new-key.pem -out new.pem")
    os.replace("new-key.pem", f"{name}-key.pem")
    os.replace("new.pem", f"{name}.pem")
