"""Locks and recipes of this version exclude those of the release 0.2 and of etcdctl, in both directions."""

import os
import subprocess
import sys
from contextlib import contextmanager

import pytest

from bench.peers.etcd_cluster import find_etcd
from kvstore import recipes
from kvstore.client import Client, HeldByAnother
from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ProcessCluster
from tests.harness.waiting import wait_for
from tests.promises.golden.releases import unpack_program

WAIT_SECONDS = 60.0
# Tries to enter what each line names, and says whether it could. It leaves at an empty line.
RELEASED_CLIENT = """
import sys
from kvstore import recipes
from kvstore.client import Client, HeldByAnother
client = Client(sys.argv[1], timeout_seconds=60)
for line in sys.stdin:
    kind, name, *size = line.split()
    make = client.lock if kind == "lock" else lambda *a, **k: getattr(recipes, kind)(client, *a, **k)
    try:
        with make(name, *map(int, size), wait_seconds=0):
            print("inside", flush=True)
            sys.stdin.readline()
        print("left", flush=True)
    except HeldByAnother:
        print("refused", flush=True)
"""


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    [port] = free_ports(1)
    arguments = [f"--etcd=127.0.0.1:{port}"]
    with (
        ProcessCluster(tmp_path_factory.mktemp("node"), 1, arguments=arguments) as cluster,
        Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client,
    ):
        yield cluster.endpoints[0], f"127.0.0.1:{port}", client


@contextmanager
def running(*command, **options):
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, **options) as it:
        try:
            yield it
        finally:
            it.terminate()


def ours(client, kind, name, *size):
    if kind == "lock":
        return client.lock(name, wait_seconds=0)
    return getattr(recipes, kind)(client, name, *map(int, size), wait_seconds=0)


def test_clients_of_the_release_and_of_this_version_exclude_each_other(node, tmp_path):
    endpoint, _, client = node
    environment = {**os.environ, "PYTHONPATH": str(unpack_program(tmp_path / "released"))}
    with running(sys.executable, "-P", "-c", RELEASED_CLIENT, endpoint, env=environment) as released:

        def tell(*words):
            print(*words, file=released.stdin, flush=True)
            return released.stdout.readline().strip()

        kinds = [(kind, "/lock") for kind in ("lock", "ReadLock", "WriteLock")]
        pairs = [(old, new) for old in kinds for new in kinds if not old[0] == new[0] == "ReadLock"]
        for old, new in [*pairs, (("Semaphore", "/lock", 1),) * 2]:
            assert tell(*old) == "inside"
            client.put("/lock/setting", "between the two")
            with pytest.raises(HeldByAnother):
                ours(client, *new).acquire()
            client.delete("/lock/setting")
            assert tell() == "left"
            if (old[0], new[0]) != ("ReadLock", "lock"):  # a reader of the release looks only for writers
                with ours(client, *new):
                    assert tell(*old) == "refused", (old, new)
        shared = "Semaphore", "/slots", 2
        assert tell(*shared) == "inside"
        with ours(client, *shared), pytest.raises(HeldByAnother):
            ours(client, *shared).acquire()


@pytest.mark.parametrize("kind", ["lock", "ReadLock", "WriteLock"])
def test_etcdctl_and_this_version_exclude_each_other(node, kind):
    _, proxy, client = node
    name = f"/shared/{kind}"
    command = str(find_etcd().with_name("etcdctl")), f"--endpoints={proxy}", "--dial-timeout=60s"
    held = ours(client, kind, name).acquire()
    with running(*command, "lock", name) as etcdctl:
        wait_for(lambda: client.prefix(name + "/").count == 2)
        assert client.election(name).leader().key == held.key
        held.release()
        assert etcdctl.stdout.readline().startswith(name)  # its key, once it holds the lock
        client.put(name + "/setting", "between the two")
        with pytest.raises(HeldByAnother):
            ours(client, kind, name).acquire()
