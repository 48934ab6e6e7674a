"""docs/zeromq.md: the programs print what the page says, and outlive their leader."""

import re
import subprocess
import sys
from contextlib import ExitStack, contextmanager

from kvstore.client import Client
from kvstore.gateway.json.operations import OPERATIONS
from tests.harness.process_cluster import ProcessCluster
from tests.promises.docs.markdown import ROOT, blocks, section
from tests.promises.docs.tour import COMMAND_SECONDS, environment
from tests.promises.docs.zeromq_programs import EXAMPLE, PAGE, pointed_at


def programs(page=PAGE):
    return [block.text + "\n" for block in blocks(page) if block.info == "python"]


@contextmanager
def running(name, code, cluster):
    """Runs a program whose first node is the leader. Yields a function that waits for a printed line."""
    path, output = cluster.directory / f"{name}.py", cluster.directory / f"{name}.out"
    command, variables = [sys.executable, "-u", path], environment(cluster)
    names = sorted(cluster.names, key=cluster.wait_for_leader().__ne__)
    nodes = [(cluster.client_endpoints[name], cluster.watch_endpoints[name]) for name in names]
    path.write_text(pointed_at(nodes, code))
    path.with_name(EXAMPLE.name).write_text(pointed_at(nodes, EXAMPLE.read_text()))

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
    lines = section(PAGE, "Operations").splitlines()
    rows = [line.split("|")[1:4] for line in lines if line.startswith("| `")][1:]
    documented = [[re.findall(r"`(\w+)`", cell) for cell in row] for row in rows]
    assert documented == [[[op], required, optional] for op, (_, required, optional) in OPERATIONS.items()]


def test_the_first_examples_of_three_pages(tmp_path):
    [readme] = [text for text in programs(ROOT / "README.md") if "send_json" in text]
    [binary] = programs(ROOT / "docs" / "protocol.md")
    code = "\n".join([programs()[0], readme, binary])
    with (
        ProcessCluster(tmp_path, 1) as cluster,
        running("first", code, cluster) as printed,
    ):
        lines = printed("b'hello'")
    assert lines == ["{'ok': True, 'revision': 2}", "30", "{'ok': True, 'revision': 3}", "b'hello'"]


def test_the_subscriber_tells_puts_from_deletes(tmp_path):
    with (
        ProcessCluster(tmp_path, 1) as cluster,
        Client(cluster.endpoints, timeout_seconds=COMMAND_SECONDS) as client,
        running("topics", programs()[1], cluster) as printed,
    ):
        output = tmp_path / "topics.out"
        cluster.wait_for("the subscription", lambda: client.put("/app/timeout", "30") and output.read_text())
        client.delete("/app/timeout")
        assert printed("delete")[-2:] == ["put /app/timeout 30", "delete /app/timeout "]


def test_the_programs_lose_and_repeat_nothing_when_the_leader_is_killed(tmp_path):
    _, _, ask, write, rename, follow, register, work, _, lock = programs()
    with (
        ProcessCluster(tmp_path) as cluster,
        Client(cluster.endpoints, timeout_seconds=COMMAND_SECONDS) as client,
    ):
        client.put("/app/timeout", "30")
        with (
            running("follow", ask + follow, cluster) as followed,
            running("register", ask + register, cluster) as registered,
        ):
            assert followed("all keys") == ["all keys: /app/timeout"]
            assert registered("15")[0] == "15"
            with running("write", ask + write, cluster) as printed:
                followed("/app/count 3")
                cluster.kill(cluster.wait_for_leader())
                assert printed("10") == ["100"]
            with running("rename", ask + rename, cluster) as printed:
                assert printed("1") == ["1"]
            counted = [f"put /app/count {n}" for n in range(1, 101)]
            assert followed("delete")[1:] == [*counted, "put /app/limit 30", "delete /app/timeout "]
            assert client.get("/services/a").lease
        with running("work", ask + work, cluster) as printed:
            assert printed("ada") == ["ada@example.com 1"]
            cluster.wait_for("the end of the job", lambda: not client.prefix("/mail/").items)
        with running("lock", lock, cluster):
            cluster.wait_for("the report", lambda: client.get("/report"))


def test_the_lock_waits_for_its_turn_and_leaves_no_key(tmp_path):
    _, _, ask, *_, lock, _ = programs()
    with (
        ProcessCluster(tmp_path, 1) as cluster,
        Client(cluster.endpoints, timeout_seconds=COMMAND_SECONDS) as client,
        ExitStack() as held,
    ):
        held.enter_context(client.lock("/locks/report", ttl_seconds=600))
        with running("turn", ask + lock, cluster) as printed:
            cluster.wait_for("the waiter", lambda: len(client.prefix("/locks/").items) == 2)
            token = max(item.create_revision for item in client.prefix("/locks/").items)
            assert not (tmp_path / "turn.out").read_text()
            held.close()
            assert printed("step 2") == [f"step {step} of holder {token}" for step in range(3)]
            cluster.wait_for("the release", lambda: not client.prefix("/locks/").items)
