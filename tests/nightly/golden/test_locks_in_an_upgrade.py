"""Clients of the last release and of this code share locks, through an upgrade and a rollback."""

import shutil
import subprocess
import sys
from contextlib import ExitStack

import pytest

from kvstore.client import Client
from kvstore.system.key_files import write_client_keys
from tests.harness.process_cluster import ROOT
from tests.promises.docs.tour import environment
from tests.promises.golden.catalog import HERE as GOLDEN
from tests.promises.golden.releases import LAST, unpack_program
from tests.system.cluster.mixed_cluster import WAIT_SECONDS, MixedCluster, check_states
from tests.system.node import package

pytestmark = [
    pytest.mark.skipif(shutil.which("npm") is None, reason="npm is not installed"),
]

# Each holds the first lock that it is given, and lines up for the others once /join exists. From /leave on, a
# holder writes down its token, guarded by its lock.
IN_PYTHON = """
import sys, time
from concurrent.futures import ThreadPoolExecutor
from assentd import Client, Operation

client = Client(timeout_seconds=60)

def until(key):
    while client.get(key) is None:
        time.sleep(0.2)

def hold(name):
    if name != sys.argv[1]:
        until("/join")
    with client.lock(name, ttl_seconds=30) as held:
        until("/leave")
        turn = Operation.put(f"/turns{name}/{held.token}", "")
        assert client.txn().when(held.is_held()).then(turn).commit().succeeded

with ThreadPoolExecutor(4) as pool:
    list(pool.map(hold, sys.argv[1:]))
"""
IN_JAVASCRIPT = """
import { setTimeout } from "node:timers/promises";
import { connect } from "assentd";

const [client, names] = [await connect({ timeoutMs: 60_000 }), process.argv.slice(2)];

async function until(key) {
  while (!(await client.get(key))) await setTimeout(200);
}

async function hold(name) {
  if (name !== names[0]) await until("/join");
  const work = async ({ token, fence }) => {
    await until("/leave");
    await client.put(`/turns${name}/${token}`, "", { when: fence });
  };
  await client.lock(name, work, { ttlSeconds: 30 });
}

await Promise.all(names.map(hold));
await client.close();
"""


def programs(folder, released):
    """Returns the command and the variables of each kind of client, by the name of the lock that it holds."""
    found = {}
    packed = package.pack(package.build(folder / "built"), folder / "packed")
    for age, source, tarball in (
        ("old", released, GOLDEN / f"npm-{LAST}.tgz"),
        ("new", ROOT, packed),
    ):
        package.install(folder / age, tarball)
        (folder / age / "user.mjs").write_text(IN_JAVASCRIPT)
        found[f"/locks/{age}-node"] = ["node", folder / age / "user.mjs"], {}
        found[f"/locks/{age}-python"] = [sys.executable, "-P", "-c", IN_PYTHON], {"PYTHONPATH": str(source)}
    return found


def test_no_client_of_either_release_loses_its_lock_or_its_place(tmp_path):
    released = unpack_program(tmp_path / "released")
    kinds = programs(tmp_path, released)
    with MixedCluster(tmp_path / "cluster", released) as cluster, ExitStack() as stack:
        keys = cluster.client_keys()
        client = stack.enter_context(Client(cluster.endpoints, keys=keys, timeout_seconds=WAIT_SECONDS))
        write_client_keys(tmp_path / "user.key", keys)
        usual, running = environment(cluster) | {"ASSENT_KEYS": str(tmp_path / "user.key")}, []
        for name, (command, variables) in kinds.items():
            words = [*command, name, *(kinds.keys() - {name})]
            running.append(stack.enter_context(subprocess.Popen(words, env=usual | variables)))
            stack.callback(running[-1].kill)

        def await_contenders(count):
            cluster.wait_for("contenders", lambda: len(client.prefix("/locks/").items) == count, WAIT_SECONDS)

        await_contenders(4)
        with cluster.load("/count") as values:
            cluster.replace("n1", ROOT)
            client.put("/join", "")
            await_contenders(16)
            places = client.prefix("/locks/").items
            cluster.replace("n2", ROOT)
            cluster.replace("n1", released)
            cluster.replace("n3", ROOT)
            cluster.replace("n1", ROOT)
            assert client.prefix("/locks/").items == places
            client.put("/leave", "")
            assert [each.wait(WAIT_SECONDS) for each in running] == [0] * 4

        assert client.get("/count").version == len(values)
        for name in kinds:
            line = sorted(each.create_revision for each in places if each.key.decode().startswith(f"{name}/"))
            turns = sorted(client.prefix(f"/turns{name}/").items, key=lambda each: each.create_revision)
            assert [int(each.key.rpartition(b"/")[2]) for each in turns] == line
        check_states(cluster)
