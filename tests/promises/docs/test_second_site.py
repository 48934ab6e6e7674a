"""The second site of docs/restore.md, typed in order with encrypted nodes. The first site fails, and returns.

The word after the language of a block says where it is typed. Each machine is a folder, and each of its
addresses a free port on loopback.
"""

import re
import shutil
import subprocess
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from kvstore.client import Client
from kvstore.loadgen.status import node_status
from kvstore.system.key_files import write_client_keys
from kvstore.testing.ports import free_ports
from tests.harness.encrypted_cluster import KeyedCluster
from tests.promises.docs.markdown import ROOT, blocks
from tests.promises.docs.tour import environment

PLACES = {"learners": ("n4", "n5"), "others": ("n5", "n6"), "first": ("n1", "n2", "n3")}
FIRST_MISSING = "88214"
WAIT_SECONDS = 60.0


class FirstSite(KeyedCluster):
    def data_directory(self, name: str) -> Path:
        return self.directory / name / "assent"

    def membership_flags(self) -> dict[str, str]:
        return {"--seeds": ",".join(at.removeprefix("tcp://") for at in self.peer_endpoints.values())}


class Reader:
    def __init__(self, site: FirstSite, at_end: ExitStack) -> None:
        self.site, self.at_end = site, at_end
        self.blocks = [block for block in blocks(ROOT / "docs/restore.md") if block.info[:3] == "sh "]
        self.addresses = {f"tcp://10.0.0.{name[1]}:7001": at for name, at in site.client_endpoints.items()}
        self.addresses |= {f"tcp://10.0.0.{name[1]}:7101": at for name, at in site.peer_endpoints.items()}
        self.ports = iter(free_ports(12))
        self.first_missing = FIRST_MISSING
        self.environment = {key: value for key, value in environment(site).items() if "ASSENT_" not in key}
        for name in ("workstation", "n1", "n2", "n3", "n4", "n5", "n6"):
            (site.directory / name).mkdir(exist_ok=True)
            shutil.copy(site.file, site.directory / name)

    def address(self, printed: str) -> str:
        if printed not in self.addresses:
            self.addresses[printed] = f"tcp://127.0.0.1:{next(self.ports)}"
        return self.addresses[printed]

    def flags_on_loopback(self, name: str, seeds: str) -> str:
        """On a machine of its own, a node would take the host's name and the usual ports."""
        peers = ",".join(self.address(f"tcp://{seed}:7101") for seed in seeds.split(","))
        own = f"tcp://10.1.0.{name[1]}"
        ports = f"--client {own}:7001 --peer {own}:7101 --watch {own}:7201"
        return f"--seeds {peers.replace('tcp://', '')} --name {name} {ports}"

    def follow(self, *places: str) -> str:
        """Types the next blocks, which must be those for these places. Returns what they showed."""
        shown = ""
        for place in places:
            block = self.blocks.pop(0)
            assert block.info == f"sh {place}"
            for name in PLACES.get(place, (place,)):
                shown += "".join(self.type(name, line) for line in block.text.splitlines())
        return shown

    def type(self, name: str, line: str) -> str:
        folder = self.site.directory / name
        line = line.replace("/var/lib", str(folder)).replace(FIRST_MISSING, self.first_missing)
        line = re.sub(r"--seeds (\S+)", lambda found: self.flags_on_loopback(name, found[1]), line)
        line = re.sub(r"tcp://[\d.]+:\d+", lambda found: self.address(found[0]), line)
        where = {"cwd": folder, "env": self.environment | {"ASSENT_KEYS": str(self.root_key)}}
        if line.endswith("&"):
            process = subprocess.Popen(["bash", "-c", f"exec {line[:-1]}"], stdin=subprocess.DEVNULL, **where)
            self.at_end.callback(process.wait, WAIT_SECONDS)
            self.at_end.callback(process.kill)
            return ""
        done = subprocess.run(
            ["bash", "-c", line], capture_output=True, text=True, timeout=WAIT_SECONDS, **where
        )
        assert done.returncode == 0, f"{name}: {line}\n{done.stdout}{done.stderr}"
        return done.stdout

    @property
    def root_key(self) -> Path:
        return self.site.directory / "workstation" / "root.key"

    def status(self, number: int) -> dict:
        return node_status(self.address(f"tcp://10.1.0.{number}:7001"), 3.0, self.site.client_keys()) or {}

    def client(self, endpoints: list[str] | None = None) -> Client:
        return Client(endpoints, keys=self.root_key, timeout_seconds=WAIT_SECONDS)


def test_the_first_site_is_gone_and_returns(tmp_path, monkeypatch):
    monkeypatch.delenv("ASSENT_ENDPOINTS", raising=False)
    with FirstSite(tmp_path) as site, ExitStack() as at_end:
        reader = Reader(site, at_end)
        write_client_keys(reader.root_key, replace(site.client_keys(), endpoints=tuple(site.endpoints)))
        reader.follow("learners", "workstation")
        with reader.client(site.endpoints) as old:
            with old.lock("/locks/report") as lock:
                old_token = lock.token
            copied = old.put("/app/copied", "in time").revision
            for number in (4, 5):
                site.wait_for("the learner", lambda at=number: reader.status(at).get("revision") == copied)
            # The learners stop before the first site does, so that they lack an acknowledged write.
            shown = reader.follow("learners")
            assert re.findall(r"^last revision +(\d+), written 2", shown, re.MULTILINE) == [str(copied)] * 2
            late = old.put("/app/late", "only at the first site").revision
        for name in site.names:
            site.wait_until_caught_up(name)
        for name in site.names:
            site.kill(name)

        reader.follow("n4", "workstation", "n5", "others")
        new = at_end.enter_context(reader.client())
        voters = dict.fromkeys(("n4", "n5", "n6"), "voter")
        site.wait_for(
            "three voters", lambda: {each.name: each.role for each in new.cluster.members().members} == voters
        )
        reader.follow("workstation")
        assert (new.get("/app/copied").value, new.get("/app/late")) == (b"in time", None)
        with new.lock("/locks/report") as lock:
            assert lock.token > late > old_token
        before = reader.status(4)

        for name in site.names:
            site.start(name)
        site.wait_for_leader()
        with Client(site.endpoints, keys=site.client_keys(), timeout_seconds=WAIT_SECONDS) as old:
            stray = old.put("/app/stray", "after the return").revision
        for name in ("n4", "n5"):
            log = tmp_path / name / "node.log"
            site.wait_for("a refusal", lambda log=log: "peer_wrong_cluster" in log.read_text())
        assert new.put("/app/new", "goes on").revision > stray
        assert [new.get(key) for key in ("/app/late", "/app/stray")] == [None, None]
        after = reader.status(4)
        assert (after["cluster_id"], after["members"]) == (before["cluster_id"], before["members"])
        site.wait_until_caught_up("n1")

        reader.first_missing = str(copied + 1)
        reader.follow("first")
        shown = reader.follow("n1")
        assert "only at the first site" in shown and "after the return" in shown and "in time" not in shown
        assert reader.blocks == []
