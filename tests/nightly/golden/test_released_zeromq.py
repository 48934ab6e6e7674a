"""The released programs that speak JSON work with the present nodes.

Users have copied the example of 2.0, and installed its npm package. Both were recorded with these commands,
and are never edited:

    git archive -9 -o tests/promises/golden/zeromq-2.0.0.zip 9f07c5e1 examples/plain_zeromq.py
    cp CLONE/clients/node/assentd-2.0.0.tgz tests/promises/golden/npm-2.0.0.tgz

CLONE has the release's commit, and `npm ci && npm pack` has made the file. `test_interface.py` checks that
the present example and package have the names of 2.0.

The test shares no helper with that of the present guide, which may change.
"""

import re
import shutil
import subprocess
import sys
from contextlib import contextmanager
from zipfile import ZipFile

import pytest

from kvstore.client import Client
from kvstore.system.key_files import write_client_keys
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ProcessCluster
from tests.promises.docs.tour import COMMAND_SECONDS, environment
from tests.promises.golden.catalog import HERE as GOLDEN
from tests.promises.golden.releases import LAST

# The conditional writes of these programs rightly fail in an election, so a busy machine must cause none.
PATIENT = ["--election-timeout-ms", "1333"]
CHANGES = [("put", "/app/a", "1"), ("delete", "/app/a", ""), ("put", "/app/b", "x" * 70_000)]


def released(path):
    with ZipFile(GOLDEN / f"zeromq-{LAST}.zip") as archive:
        return archive.read(path).decode()


def pointed_at(cluster, code):
    """Replaces the guide's addresses. The first node is the leader."""
    names = sorted(cluster.names, key=cluster.wait_for_leader().__ne__)
    endpoints = {"70": cluster.client_endpoints, "72": cluster.watch_endpoints}
    return re.sub(r"tcp://127.0.0.1:(7.)0(.)", lambda port: endpoints[port[1]][names[int(port[2]) - 1]], code)


@contextmanager
def running(command, code, cluster):
    """Yields a function that waits for a printed line, and returns all lines."""
    variables, output = environment(cluster), cluster.directory / "output"
    if keys := cluster.client_keys():
        variables["ASSENT_KEYS"] = str(cluster.directory / "program.key")
        write_client_keys(variables["ASSENT_KEYS"], keys)
    command[-1].write_text(pointed_at(cluster, code))

    def printed(part):
        def is_there():
            return part in output.read_text().rpartition("\n")[0] or process.poll()

        cluster.wait_for(part, is_there, COMMAND_SECONDS)
        return output.read_text().splitlines()

    with output.open("w") as file, subprocess.Popen(command, stdout=file, env=variables) as process:
        try:
            yield printed
        finally:
            process.kill()


@pytest.fixture(params=[ProcessCluster, KeyedCluster])
def cluster(request, tmp_path):
    with request.param(tmp_path / "cluster", arguments=PATIENT) as cluster:
        yield cluster


def lines_through_a_lock_and_a_failover(command, code, cluster):
    with Client(cluster.endpoints, keys=cluster.client_keys(), timeout_seconds=COMMAND_SECONDS) as client:
        client.put("/app/timeout", "30")
        lock = client.lock("/locks/report", ttl_seconds=600)
        lock.acquire()
        with running(command, code, cluster) as printed:
            cluster.wait_for("the contender", lambda: len(client.prefix("/locks/report/").items) == 2)
            assert client.get("/report") is None
            lock.release()
            printed("/app/timeout")
            assert client.get("/report").value == b"done" and not client.prefix("/locks/").items
            client.put(*CHANGES[0][1:])
            cluster.kill(cluster.wait_for_leader())
            client.delete("/app/a")
            client.put(*CHANGES[2][1:])
            return printed("/app/b")


def installed(directory, *packages):
    options = "--loglevel", "error", "--no-audit", "--no-fund", "--ignore-scripts"
    subprocess.run(["npm", "install", "--prefix", directory, *options, *packages], check=True, timeout=200)
    return directory


USER_OF_THE_EXAMPLE = """
from plain_zeromq import follow, leased, lock, read_all, request, write

with leased(600) as lease:
    write("put", key="/services/a", value="10.0.0.7:80", lease=lease)
    print(*(each["value"] for each in read_all("/services/")[0]))
print(request("get", key="/app/timeout")["value"], read_all("/services/")[0])
with lock("/locks/report", ttl=60) as (key, token):
    write("put", key="/report", value="done", if_key=key, if_mod_revision=token)
for each in follow("/app/"):
    if each["type"] == "list":
        print("all keys:", *(item["key"] for item in each["items"]))
    else:
        print(each["type"], each["key"], each["value"])
"""
USER_OF_THE_PACKAGE = """
import { connect } from "assentd";

const client = await connect();
const lease = await client.lease({ ttlSeconds: 600 });
await client.txn({ then: [{ op: "put", key: "/services/a", value: "10.0.0.7:80", lease }] });
for await (const { value } of client.list("/services/")) console.log(value);
await lease.revoke();
const left = [];
for await (const { name } of client.children("/services")) left.push(name);
console.log((await client.get("/app/timeout")).value, left);
const report = ({ fence }) => client.put("/report", "done", { when: fence });
await client.lock("/locks/report", report, { ttlSeconds: 60 });
for await (const { type, key, value, records } of client.follow("/app/"))
  if (records) console.log("all keys:", ...records.map((each) => each.key));
  else console.log(type, key, value);
"""
LINES_OF_A_USER = ["10.0.0.7:80", "30 []", "all keys: /app/timeout", *map(" ".join, CHANGES)]


def test_the_example_of_the_last_release(tmp_path, cluster):
    example = released("examples/plain_zeromq.py")
    (tmp_path / "plain_zeromq.py").write_text(pointed_at(cluster, example))
    command = [sys.executable, "-u", tmp_path / "user.py"]
    assert lines_through_a_lock_and_a_failover(command, USER_OF_THE_EXAMPLE, cluster) == LINES_OF_A_USER


@pytest.fixture(scope="module")
def project_with_the_package(tmp_path_factory):
    packed = GOLDEN / f"npm-{LAST}.tgz"
    return installed(tmp_path_factory.mktemp("project"), packed, "zeromq@6.8.0", "smol-toml@1.9.1")


@pytest.mark.skipif(shutil.which("npm") is None, reason="Node.js is not installed")
def test_the_npm_package_of_the_last_release(project_with_the_package, cluster):
    command = ["node", project_with_the_package / "user.mjs"]
    assert lines_through_a_lock_and_a_failover(command, USER_OF_THE_PACKAGE, cluster) == LINES_OF_A_USER
