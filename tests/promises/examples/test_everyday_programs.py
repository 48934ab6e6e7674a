"""The everyday programs of examples/, as their users start them, before one node for all."""

import http.client
import importlib
import json
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from kvstore.client import Client
from kvstore.recipes import Queue
from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ProcessCluster
from tests.harness.waiting import wait_for
from tests.unit.project.tree import ROOT

PROGRAMS = ("live_settings", "regular_job", "service_registry", "work_queue", "feature_flags")
MAX_LINES = 150
DEADLINE_SECONDS = 60.0


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory) -> Iterator[str]:
    with ProcessCluster(tmp_path_factory.mktemp("node"), size=1) as cluster:
        yield ",".join(cluster.endpoints)


@pytest.fixture
def client(endpoints, monkeypatch) -> Iterator[Client]:
    """The programs find the node as this client does."""
    monkeypatch.setenv("ASSENT_ENDPOINTS", endpoints)
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    with Client() as client:
        yield client


@contextmanager
def running(folder: Path, *command: str) -> Iterator[Path]:
    """Runs Python with these arguments in a folder. Yields the file that has what it prints."""
    output = folder / f"{time.monotonic_ns()}.txt"
    with output.open("w") as file:
        process = subprocess.Popen([sys.executable, *command], cwd=folder, stdout=file, stderr=file)
    try:
        yield output
    finally:
        process.terminate()
        process.wait(DEADLINE_SECONDS)


def path_of(name: str) -> str:
    return str(ROOT / f"examples/{name}.py")


def test_they_are_short() -> None:
    assert sum(len(Path(path_of(name)).read_text().splitlines()) for name in PROGRAMS) <= MAX_LINES


def settings_of_both(port: int) -> list[dict[str, object]]:
    """Asks both workers. The first one waits for its request while the other one answers."""
    first, second = (http.client.HTTPConnection("127.0.0.1", port, timeout=DEADLINE_SECONDS) for _ in "12")
    answers = []
    try:
        first.connect()
        for connection in (second, first):
            connection.request("GET", "/")
            answers.append(json.load(connection.getresponse()))
    except ConnectionRefusedError:
        pass  # the server has not started yet
    finally:
        first.close()
        second.close()
    return answers


def texts_of(*outputs: Path):
    return lambda: f"programs that said {[output.read_text() for output in outputs]}"


def both_have(port: int, settings: dict[str, str]) -> bool:
    answers = settings_of_both(port)
    pids = {answer.pop("pid") for answer in answers}
    return len(pids) == 2 and answers == [settings] * 2


def web_server(port: int, *options: str) -> list[str]:
    where = f"127.0.0.1:{port}"
    return ["-m", "gunicorn", *options, "-w", "2", "--bind", where, "examples.live_settings:app"]


def test_settings_follow_the_store_in_each_worker(client, tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))  # where gunicorn has a socket
    [port] = free_ports(1)
    client.put("/web/config/colour", "green")
    with running(tmp_path, *web_server(port, "--preload")) as output:
        wait_for(lambda: both_have(port, {"colour": "green"}), texts_of(output))
        client.put("/web/config/size", "7")
        client.delete("/web/config/colour")
        wait_for(lambda: both_have(port, {"size": "7"}), texts_of(output))


def test_a_job_runs_once_in_a_server_with_four_workers(client, tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    monkeypatch.setenv("WHEN", "@every 0.2s")
    [port] = free_ports(1)
    server = "-m", "gunicorn", "-w", "4", "--bind", f"127.0.0.1:{port}", "examples.scheduled_job:app"
    with running(tmp_path, *server) as output:

        def reports() -> list[tuple[str, str]]:
            return re.findall(r"process (\d+) makes the report of (.*?\+00:00)", output.read_text())

        wait_for(lambda: output.read_text().count("Booting worker") == 4, texts_of(output))
        wait_for(lambda: len(reports()) >= 10 and len(dict(reports())) >= 2, texts_of(output))
    times = [due for _, due in reports()]
    assert len(set(times)) == len(times)


def test_they_start_without_the_store_and_outlive_its_absence(tmp_path, monkeypatch) -> None:
    cluster = ProcessCluster(tmp_path / "node", size=1)
    monkeypatch.setenv("ASSENT_ENDPOINTS", ",".join(cluster.endpoints))
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    monkeypatch.setenv("EVERY", "0.05")
    [port] = free_ports(1)
    with (
        running(tmp_path, *web_server(port)) as web,
        running(tmp_path, path_of("regular_job")) as job,
        running(tmp_path, path_of("service_registry"), "serve", "web", "h1:80") as service,
        running(tmp_path, path_of("work_queue"), "work") as worker,
    ):
        wait_for(lambda: both_have(port, {}), texts_of(web))
        for text in ("first", "second"):
            with cluster, Client() as client:
                client.put("/web/config/text", text)
                client.delete("/cron/last")
                client.delete("/services/web/h1:80")
                Queue(client, "/queue/jobs").put(text)
                wait_for(lambda text=text: both_have(port, {"text": text}), texts_of(web))
                wait_for(lambda: client.get("/cron/last") is not None, texts_of(job))
                wait_for(lambda: client.get("/services/web/h1:80") is not None, texts_of(service))
                wait_for(lambda text=text: f" does {text}" in worker.read_text(), texts_of(worker))
            assert both_have(port, {"text": text})


def test_one_worker_leads_until_another_one_does(client, tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("EVERY", "0.05")
    program, election = path_of("regular_job"), client.election("/cron/leader")

    def is_done_by_leader() -> bool:
        last, leader = client.get("/cron/last"), election.leader()
        return last is not None and leader is not None and last.value.split()[0] == leader.value

    with running(tmp_path, program) as one, running(tmp_path, program) as other:
        wait_for(
            lambda: is_done_by_leader() and len(client.prefix("/cron/leader/").items) == 2,
            texts_of(one, other),
        )
        former = election.leader()
        client.delete(former.key)  # which ends its leadership
        wait_for(
            lambda: is_done_by_leader() and election.leader().value != former.value, texts_of(one, other)
        )
        wait_for(lambda: "does not lead: " in one.read_text() + other.read_text(), texts_of(one, other))


def test_only_healthy_services_are_found(client, tmp_path) -> None:
    program = path_of("service_registry")
    with running(tmp_path, program, "call", "web") as found:

        def last_found() -> str:
            return (found.read_text().splitlines() or [""])[-1]

        wait_for(lambda: last_found() == "nobody", texts_of(found))
        with running(tmp_path, program, "serve", "web", "10.0.0.7:80") as server:
            wait_for(lambda: last_found() == "10.0.0.7:80", texts_of(found, server))
            (tmp_path / "sick").touch()
            wait_for(lambda: last_found() == "nobody", texts_of(found, server))
            (tmp_path / "sick").unlink()
            wait_for(lambda: last_found() == "10.0.0.7:80", texts_of(found, server))


def test_two_workers_do_each_job_once(client, tmp_path) -> None:
    program = path_of("work_queue")
    texts = [f"job {number}" for number in range(7)]
    with running(tmp_path, program, "work") as one, running(tmp_path, program, "work") as other:
        subprocess.run([sys.executable, program, "put", *texts], check=True, timeout=DEADLINE_SECONDS)
        wait_for(lambda: not client.prefix("/queue/jobs/jobs/").items, texts_of(one, other))
        done = (one.read_text() + other.read_text()).splitlines()
        assert sorted(line.split(" does ")[1] for line in done) == texts


def test_of_two_people_who_switch_a_flag_the_second_is_told(client) -> None:
    flags = importlib.import_module("examples.feature_flags")
    browser = flags.app.test_client()

    def switch(**form: object) -> int:
        return browser.post("/switch", data=form).status_code

    try:
        assert switch(name="dark <mode>", seen=0, state="off") == 302
        page = browser.get("/").text
        assert "dark &lt;mode&gt;<td>off<td>changed 1 times" in page
        [seen] = re.findall(r'name=seen value="(\d+)"', page)
        assert browser.get("/api/dark <mode>").json == {"on": False}
        assert switch(name="dark <mode>", seen=seen, state="on") == 302
        assert switch(name="dark <mode>", seen=seen, state="off") == 409
        assert switch(name="dark <mode>", state="off") == 409  # it exists already
        assert browser.get("/api/dark <mode>").json == {"on": True}
        assert browser.get("/api/unknown").json == {"on": False}
    finally:
        flags.store.close()
