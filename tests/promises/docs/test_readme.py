"""The README's tour and examples against three real nodes, and the links of all pages."""

import re
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from kvstore.client import Client
from kvstore.recipes import Queue
from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ProcessCluster
from tests.harness.waiting import wait_for
from tests.promises.docs.markdown import PAGES, ROOT, anchors, blocks
from tests.promises.docs.tour import (
    COMMAND_SECONDS,
    DOCUMENTED_WATCH,
    README,
    TOUR,
    check_tour,
    environment,
    steps,
    undocumented,
)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ProcessCluster]:
    """One for each test: the tour's revisions are those of a new store."""
    with ProcessCluster(tmp_path) as running:
        yield running


def test_the_tour_shows_what_the_readme_says(cluster: ProcessCluster) -> None:
    check_tour(cluster.client_endpoints, environment(cluster), ROOT)


def test_the_page_on_history_shows_what_happens(cluster: ProcessCluster) -> None:
    check_tour(cluster.client_endpoints, environment(cluster), ROOT, [ROOT / "docs" / "history.md"])


def python_blocks() -> list[str]:
    return [block.text for block in blocks(README) + blocks(TOUR) if block.info == "python"]


def test_the_client_example_runs(cluster: ProcessCluster) -> None:
    [example] = [text for text in python_blocks() if "client.put" in text]
    done = subprocess.run(
        [sys.executable, "-c", undocumented(example, cluster)],
        capture_output=True,
        text=True,
        env=environment(cluster),
        timeout=COMMAND_SECONDS,
    )
    assert (done.stdout, done.stderr) == ("b'60'\n", "")


@pytest.mark.posix
def test_the_worker_does_its_job_and_ends_at_ctrl_c(cluster: ProcessCluster) -> None:
    [example] = [text for text in python_blocks() if ".work(" in text]
    command = [sys.executable, "-u", "-c", example]
    with (
        Client(cluster.endpoints) as client,
        subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment(cluster)) as worker,
    ):
        try:
            assert worker.stdout.readline() == "b'ada@example.com'\n"
            wait_for(lambda: not Queue(client, "/app/mails").length())
            worker.send_signal(signal.SIGINT)
            assert worker.wait(COMMAND_SECONDS) == -signal.SIGINT
        finally:
            worker.kill()


def test_the_first_steps_also_work_a_second_time(cluster: ProcessCluster) -> None:
    script = "\n".join([step.command for step in steps([README])] * 2 + ["assent get /app/timeout"])
    done = subprocess.run(
        ["bash", "-ec", script],
        capture_output=True,
        text=True,
        env=environment(cluster),
        timeout=COMMAND_SECONDS,
    )
    assert done.stdout.endswith("done: 1 key in revision 7\n30\n"), done.stderr


def test_the_readme_is_short() -> None:
    assert len(README.read_text(encoding="utf-8").split()) <= 1000


def test_the_counter_outlives_its_process(tmp_path: Path) -> None:
    [example] = [text for text in python_blocks() if "replicate(" in text]
    command = [sys.executable, "-c", example.replace(":7501", f":{free_ports(1)[0]}")]
    for count in (b"1\n", b"2\n"):
        done = subprocess.run(
            command, capture_output=True, cwd=tmp_path, env={"PYTHONPATH": str(ROOT)}, timeout=COMMAND_SECONDS
        )
        assert (done.stdout, done.stderr) == (count, b"")


def library_guide_example() -> str:
    return next(block.text for block in blocks(ROOT / "docs" / "library.md") if block.info == "python")


def test_three_processes_of_the_library_example_share_a_counter(tmp_path: Path) -> None:
    example = library_guide_example()
    ports = iter(free_ports(3))
    example = re.sub(r":750\d", lambda _: f":{next(ports)}", example)
    with ExitStack() as stack:
        replicas = []
        for name in ("n1", "n2", "n3"):
            command = [sys.executable, "-u", "-c", example, name]
            replica = subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                bufsize=0,
                cwd=tmp_path,
                env={"PYTHONPATH": str(ROOT)},
            )
            replicas.append(stack.enter_context(replica))
            stack.callback(replica.kill)
        for count, replica in enumerate(replicas, 1):
            replica.stdin.write(b"tea\n")
            assert replica.stdout.readline() == b"%d\n" % count


def test_the_library_example_says_in_one_line_that_it_cannot_count_alone(tmp_path: Path) -> None:
    example = library_guide_example()
    ports = iter(free_ports(3))
    command = [sys.executable, "-c", re.sub(r":750\d", lambda _: f":{next(ports)}", example), "n1"]
    done = subprocess.run(
        command,
        input=b"tea\n",
        capture_output=True,
        cwd=tmp_path,
        env={"PYTHONPATH": str(ROOT)},
        timeout=COMMAND_SECONDS,
    )
    assert (done.returncode, done.stdout) == (0, b"")
    assert b"majority" in done.stderr and b"Traceback" not in done.stderr


def test_a_bare_subscriber_of_ten_lines_sees_a_put(cluster: ProcessCluster) -> None:
    [example] = [text for text in python_blocks() if "zmq.SUB" in text]
    assert len([line for line in example.splitlines() if line]) <= 10
    assert DOCUMENTED_WATCH in example
    subscriber = subprocess.Popen(
        [sys.executable, "-u", "-c", undocumented(example, cluster)],
        stdout=subprocess.PIPE,
        text=True,
        env=environment(cluster),
    )
    assert subscriber.stdout is not None
    ending = threading.Timer(COMMAND_SECONDS, subscriber.kill)
    ending.start()
    stop = threading.Event()

    def put_until_seen() -> None:
        # What is put before the subscription has arrived is not published to it, so one put is not enough.
        with Client(cluster.endpoints) as client:
            while not stop.wait(0.02):
                client.put("/app/heard", "yes")

    putting = threading.Thread(target=put_until_seen)
    putting.start()
    try:
        assert subscriber.stdout.readline() == "/app/heard yes\n"
    finally:
        stop.set()
        putting.join(COMMAND_SECONDS)
        ending.cancel()
        subscriber.kill()
        subscriber.wait(COMMAND_SECONDS)
        subscriber.stdout.close()


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_every_page_and_heading_that_is_linked_to_is_there(page: Path) -> None:
    for target in re.findall(r"\]\((?!https?:)([^)]+)\)", page.read_text(encoding="utf-8")):
        name, _, heading = target.partition("#")
        linked = page.parent / name if name else page
        assert linked.exists(), target
        assert not heading or heading in anchors(linked), target
