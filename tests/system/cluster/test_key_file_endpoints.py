"""A key file is enough to reach a cluster whose members were all replaced."""

import subprocess
import sys
from dataclasses import replace

from kvstore.client import Client
from kvstore.system.key_files import ClusterKeys, new_pair, read_keys, write_client_keys, write_cluster_keys
from tests.harness.process_cluster import ROOT
from tests.system.cluster.growing import GrowingCluster

WAIT_SECONDS = 60.0


def assent(*words):
    command = [sys.executable, "-m", "kvstore.cli", f"--timeout={WAIT_SECONDS}", *map(str, words)]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=2 * WAIT_SECONDS)


def test_files_learn_new_members_or_are_renewed(tmp_path, monkeypatch):
    keys = ClusterKeys(new_pair())
    nodes, root, used, idle, frozen = (tmp_path / f"{name}.key" for name in ("c", "root", "u", "i", "f"))
    write_cluster_keys(nodes, keys)
    write_client_keys(root, keys.root_client())
    monkeypatch.setenv("ASSENT_KEYS", str(root))
    with GrowingCluster(tmp_path / "nodes", ("--keys", str(nodes))) as cluster:
        monkeypatch.setattr(cluster, "client_keys", keys.root_client)
        cluster.begin("n1")
        old = cluster.client_endpoints["n1"]
        for file in (used, idle, frozen):
            write_client_keys(file, replace(keys.root_client(), endpoints=(old,)))
        used.write_text(f"{used.read_text()}# of the web servers\n")
        frozen.chmod(0o400)
        cluster.launch("n2")
        cluster.add("n2")
        new = cluster.client_endpoints["n2"]
        cluster.wait_for("the address of n2", lambda: (cluster.status("n1") or {}).get("peers"), WAIT_SECONDS)
        assert assent("--keys", used, "put", "/a", "1").returncode == 0
        assert assent("--keys", frozen, "get", "/a").stderr == ""
        assert assent("--keys", idle, "--endpoints", new, "get", "/a").returncode == 0  # it may be a copy
        assert read_keys(used).endpoints == (old, new) and "# of the web servers" in used.read_text()
        assert [read_keys(file).endpoints for file in (idle, frozen, root)] == [(old,), (old,), ()]

        with cluster.client(WAIT_SECONDS) as client:
            client.cluster.move_leader("n2")
            client.cluster.remove_member("n1")
        cluster.kill("n1")
        assert assent("--keys", used, "get", "/a").returncode == 0
        assert "assent keys endpoints" in assent("--timeout=0.5", "--keys", idle, "get", "/a").stderr
        with Client(keys=idle, timeout_seconds=WAIT_SECONDS) as running:
            renewed = assent("--keys", used, "keys", "endpoints", nodes, used, idle, frozen)
            assert renewed.returncode == 0, renewed.stderr
            assert running.get("/a").value == b"1"
        assert {read_keys(file).endpoints for file in (nodes, used, idle, frozen)} == {(new,)}
        assert frozen.stat().st_mode & 0o777 == 0o400 and read_keys(nodes).pair == keys.pair

        write_client_keys(idle, ClusterKeys(new_pair()).root_client(), overwrite=True)
        assert "is for another cluster" in assent("--keys", used, "keys", "endpoints", idle).stderr
        assert assent("keys", "endpoints", "--set", old, idle).stdout == f"{idle} has {old}\n"
