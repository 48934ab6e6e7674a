"""docs/zeromq.md: the programs print what the page says, also with keys, and outlive their leader."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
from contextlib import contextmanager

import pytest
import zmq

from kvstore.client import Client
from kvstore.gateway.json.operations import OPERATIONS
from kvstore.key_files import write_client_keys
from kvstore.testing.ports import free_ports
from tests.docs.markdown import ROOT, blocks
from tests.docs.tour import COMMAND_SECONDS, environment
from tests.docs.zeromq_programs import MODULE, PAGE, definitions, install_packages, pointed_at
from tests.harness.balancer import Balancer
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ProcessCluster

# The page's conditional writes rightly fail in an election, so a busy machine must cause none.
PATIENT = ["--election-timeout-ms", "1333"]
needs_node = pytest.mark.skipif(shutil.which("npm") is None, reason="Node.js is not installed")


def programs(language, page=PAGE):
    return [block.text for block in blocks(page) if block.info == language]


@contextmanager
def running(command, code, cluster):
    """Runs a program whose first node is the leader. Yields a function that waits for a printed line."""
    variables, output = environment(cluster), cluster.directory / "output"
    if keys := cluster.client_keys():
        variables["ASSENT_KEYS"] = str(cluster.directory / "program.key")
        write_client_keys(variables["ASSENT_KEYS"], keys)
    names = sorted(cluster.names, key=cluster.wait_for_leader().__ne__)
    nodes = [(cluster.client_endpoints[name], cluster.watch_endpoints[name]) for name in names]
    command[-1].write_text(pointed_at(nodes, code))
    command[-1].with_name(MODULE.name).write_text(pointed_at(nodes, MODULE.read_text()))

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


def test_the_table_has_every_field():
    rows = [line.split("|")[1:4] for line in PAGE.read_text().splitlines() if line.startswith("| `")][1:]
    documented = [[re.findall(r"`(\w+)`", cell) for cell in row] for row in rows]
    assert documented == [[[op], required, optional] for op, (_, required, optional) in OPERATIONS.items()]


@pytest.mark.smoke
def test_the_first_examples_of_three_pages(tmp_path):
    [readme] = [text for text in programs("python", ROOT / "README.md") if "send_json" in text]
    [binary] = programs("python", ROOT / "docs" / "protocol.md")
    code = "\n".join([programs("python")[0], readme, binary])
    with (
        ProcessCluster(tmp_path, 1) as cluster,
        running([sys.executable, tmp_path / "a.py"], code, cluster) as printed,
    ):
        lines = printed("b'hello'")
    assert lines == ["{'ok': True, 'revision': 2}", "30", "{'ok': True, 'revision': 3}", "b'hello'"]


@pytest.mark.full
@pytest.mark.parametrize("kind", [ProcessCluster, KeyedCluster])
def test_the_program_in_python_waits_for_a_lock_and_follows_through_failovers(tmp_path, kind):
    command, code = [sys.executable, "-u", tmp_path / "plain.py"], "\n".join(programs("python")[1:])
    with (
        kind(tmp_path / "cluster", arguments=PATIENT) as cluster,
        Client(cluster.endpoints, keys=cluster.client_keys(), timeout_seconds=COMMAND_SECONDS) as client,
    ):
        client.put("/app/timeout", "30")
        lock = client.lock("/locks/report", ttl_seconds=600)
        lock.acquire()
        with running(command, code, cluster) as printed:
            cluster.wait_for("the contender", lambda: len(client.prefix("/locks/report/").items) == 2)
            cluster.restart(cluster.wait_for_leader())
            cluster.wait_for_leader()
            assert client.get("/report") is None
            lock.release()
            assert printed("/app/timeout") == ["1", "['10.0.0.7:80']", "all keys: /app/timeout"]
            assert [each.key for each in client.prefix("/").items] == [
                b"/app/timeout",
                b"/report",
                b"/visits",
            ]
            changes = change_through_a_failover(cluster, client)
            assert printed("/app/b")[3:] == [" ".join(each) for each in changes]


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    install_packages(directory := tmp_path_factory.mktemp("project"))
    return directory


@pytest.mark.full
@needs_node
def test_the_program_in_javascript_follows_through_a_failover(tmp_path, project):
    for kind in (ProcessCluster, KeyedCluster):
        with (
            kind(tmp_path / kind.__name__, arguments=PATIENT) as cluster,
            Client(cluster.endpoints, keys=cluster.client_keys(), timeout_seconds=COMMAND_SECONDS) as client,
            running(["node", project / "main.mjs"], *programs("js"), cluster) as printed,
        ):
            [listed] = map(json.loads, printed("/app/timeout"))
            assert (listed["type"], [each["value"] for each in listed["items"]]) == ("list", ["30"])
            assert [(each.key, bool(each.lease)) for each in client.prefix("/").items] == [
                (b"/app/timeout", False),
                (b"/report", False),
                (b"/services/web/a", True),
            ]
            changes = change_through_a_failover(cluster, client)
            events = map(json.loads, printed("/app/b")[1:])
            assert [(each["type"], each["key"], each["value"]) for each in events] == changes


def change_through_a_failover(cluster, client):
    client.put("/app/a", "1")
    cluster.kill(cluster.wait_for_leader())
    client.delete("/app/a")
    client.put("/app/b", unpublished := "x" * 70_000)
    return [("put", "/app/a", "1"), ("delete", "/app/a", ""), ("put", "/app/b", unpublished)]


# If each of two calls moved on by one node, both would be back at the dead one.
IN_PYTHON = """
from concurrent.futures import ThreadPoolExecutor
NODES[:] = "DEAD", NODES[0]
list(ThreadPoolExecutor().map(lambda key: request("get", key=key), ["/a", "/b"]))
with lock("/job/"):
    print("held after", request("get", key="/job/data")["value"])
"""
IN_JAVASCRIPT = """
import { NODES, lock, request } from "./plain_zeromq.mjs";
NODES.splice(0, 3, "DEAD", NODES[0]);
await Promise.all(["/a", "/b"].map((key) => request("get", { key })));
console.log("held after", (await lock("/job/", () => request("get", { key: "/job/data" }))).value);
"""


@pytest.mark.full
@pytest.mark.parametrize("language", ["python", pytest.param("js", marks=needs_node)])
def test_two_calls_leave_a_dead_node_and_a_lock_ignores_a_final_slash_and_data(tmp_path, request, language):
    if language == "python":
        command, code = [sys.executable, "-u", tmp_path / "a.py"], definitions(PAGE) + IN_PYTHON
    else:
        command, code = ["node", request.getfixturevalue("project") / "a.mjs"], IN_JAVASCRIPT
    with (
        ProcessCluster(tmp_path / "cluster", 1) as cluster,
        Client(cluster.endpoints, timeout_seconds=COMMAND_SECONDS) as client,
    ):
        client.put("/job/data", "nobody")
        lock = client.lock("/job", ttl_seconds=600)
        lock.acquire()
        with running(
            command, code.replace("DEAD", f"tcp://127.0.0.1:{free_ports(1)[0]}"), cluster
        ) as printed:
            cluster.wait_for("the contender", lambda: len(client.prefix("/job/").items) == 3)
            assert not client.prefix("/job//").items
            client.put("/job/data", "the client")
            lock.release()
            assert printed("held") == ["held after the client"]


# A second passes whenever the program reads its clock.
ENSURE_IN_PYTHON = """
import itertools
NODES[:], time.monotonic = ["ENDPOINT"], itertools.count().__next__
try:
    ensure("/a", "1")
except Failed as error:
    request("ended", reason=error.args[0])
"""
ENSURE_IN_JAVASCRIPT = """
import { NODES, ensure, request } from "./plain_zeromq.mjs";
NODES.splice(0, 3, "ENDPOINT");
let now = 0;
performance.now = () => (now += 1000);
await ensure("/a", "1").catch((failure) => request("ended", { reason: failure.error }));
"""


@pytest.mark.full
@pytest.mark.parametrize("language", ["python", pytest.param("js", marks=needs_node)])
def test_ensure_gives_up_if_gets_work_and_no_put_arrives(tmp_path, request, language):
    if language == "python":
        command, code = [sys.executable, tmp_path / "a.py"], definitions(PAGE) + ENSURE_IN_PYTHON
    else:
        command, code = ["node", request.getfixturevalue("project") / "a.mjs"], ENSURE_IN_JAVASCRIPT
        shutil.copy(MODULE, command[-1].parent)
    answers = {
        "get": {"ok": True, "value": None, "lease": 0, "mod_revision": 0},
        "put": {"error": "outcome_unknown"},
    }
    with zmq.Context() as context, context.socket(zmq.REP) as node:
        node.linger, node.rcvtimeo = 0, int(COMMAND_SECONDS * 1000)
        node.bind("tcp://127.0.0.1:*")
        command[-1].write_text(code.replace("ENDPOINT", node.last_endpoint.decode()))
        with subprocess.Popen(command) as program:
            try:
                asked = [node.recv_json()]
                while asked[-1]["op"] in answers and len(asked) < 100:
                    node.send_json(answers[asked[-1]["op"]])
                    asked.append(node.recv_json())
            finally:
                program.kill()
    assert [each["op"] for each in asked[:4]] == ["get", "put"] * 2
    assert asked[-1] == {"op": "ended", "reason": "timeout"}


BURST_IN_JAVASCRIPT = """
import { request } from "./plain_zeromq.mjs";
const puts = Array.from({ length: 1100 }, (_, number) => request("put", { key: `/${number}`, value: "" }));
const failed = (await Promise.allSettled(puts)).filter(({ reason }) => reason && reason.error === undefined);
const refused = await request("put", { key: "" }).catch((failure) => failure.error);
console.log("done", failed.length, refused);
"""


@pytest.mark.full
@needs_node
def test_more_requests_at_once_than_sockets_wait_and_a_bad_one_still_fails(tmp_path, project):
    with (
        ProcessCluster(tmp_path / "cluster", 1) as cluster,
        running(["node", project / "burst.mjs"], BURST_IN_JAVASCRIPT, cluster) as printed,
    ):
        assert printed("done") == ["done 0 bad_request"]


LOSING_HOLDER = """
def request(op, **fields):
    if op == "keep_alive":
        raise Failed("lease_not_found", "it has expired")
    return {"lease": 1}
BEFORE
with leased(ttl=0.06):
    threading.Event().wait()
"""


@pytest.mark.full
@pytest.mark.parametrize("before", ["sys.stderr.close()", ""])
def test_a_holder_that_loses_its_lease_exits_even_if_it_cannot_log(before):
    code = definitions(PAGE) + LOSING_HOLDER.replace("BEFORE", before)
    done = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, timeout=COMMAND_SECONDS
    )
    assert done.returncode == 1
    assert done.stderr.startswith("cannot renew the lease") if not before else not done.stderr


@pytest.mark.full
@needs_node
def test_both_programs_reach_a_node_whose_handshake_takes_over_a_second(tmp_path, project):
    python = definitions(PAGE) + "\nprint(request('put', key='/a', value='1')['ok'])"
    script = MODULE.read_text() + "console.log((await request('put', { key: '/b', value: '1' })).ok);"
    with ProcessCluster(tmp_path, 1) as cluster, Balancer(cluster.endpoints) as way:
        cluster.wait_for_leader()
        way.delay_seconds, printed = 1.1, []
        for program, path, code in (
            (sys.executable, tmp_path / "a.py", python),
            ("node", project / "a.mjs", script),
        ):
            path.write_text(pointed_at([(way.endpoint, way.endpoint)], code))
            printed.append(subprocess.check_output([program, path], env=environment(cluster), timeout=60))
    assert printed == [b"True\n", b"true\n"]
