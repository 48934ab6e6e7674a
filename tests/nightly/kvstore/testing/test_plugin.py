"""The pytest plugin, as the tests of users' programs see it: each scenario is a run of pytest of its own."""

import os
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from tests.nobody import nobody
from tests.promises.docs.markdown import ROOT, blocks

RUN_SECONDS = 100.0
END_SECONDS = 30.0


def start_pytest(directory: Path, code: str, *options: str) -> subprocess.Popen[str]:
    """Runs pytest on one file, as a user does who has no settings."""
    (directory / "pytest.ini").write_text("[pytest]\nfilterwarnings = error\n")
    (directory / "test_it.py").write_text(code)
    environment = {
        name: value for name, value in os.environ.items() if not name.startswith(("ASSENT_", "PYTEST_"))
    }
    return subprocess.Popen(
        [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--basetemp=temporary", *options],
        cwd=directory,
        env=environment | {"PYTHONPATH": str(ROOT)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )


def nodes_below(directory: Path) -> list[psutil.Process]:
    """The nodes whose data is there, whoever is their parent now."""
    found = []
    for process in psutil.process_iter():
        try:
            if any(word.startswith(f"data_dir={directory}") for word in process.cmdline()):
                found.append(process)
        except psutil.Error:
            continue  # it has just ended
    return [process for process in found if process.status() != psutil.STATUS_ZOMBIE]


HARM = """
import asyncio
import pytest

def test_a_cut_leader_is_replaced(assent_cluster, assent_client):
    assent_client.put("/left", "behind")
    assent_client.lease(60)
    first = assent_cluster.leader()
    assent_cluster.cut(first)
    assert assent_client.get("/left").value == b"behind"
    second = assent_cluster.leader()
    assert second != first
    assent_cluster.kill(second)
    assent_cluster.heal(first)
    assent_client.put("/left", "again")
    assent_cluster.start(second)
    assent_cluster.pause(first)
    assent_cluster.kill(second)
    with pytest.raises(ValueError, match=f"{first} is paused: resume"):
        assent_cluster.cut(first)
    with pytest.raises(ValueError, match="no node 'n4', only n1, n2, n3"):
        assent_cluster.kill("n4")

@pytest.fixture
def stored(assent_cluster, assent_client):
    assent_client.put("/stored", "by a fixture")

def test_the_next_one_finds_a_whole_and_empty_cluster(stored, assent_cluster, assent_client):
    assert [each.key for each in assent_client.prefix("").items] == [b"/stored"]
    assert assent_client.leases().ids == []
    assert None not in assent_client.status_all().values()

def test_a_fixture_that_is_asked_for_late_has_an_empty_store_too(request):
    assert request.getfixturevalue("assent_client").prefix("").items == []

def test_asyncio(assent_async_client):
    async def put():
        await assent_async_client.put("/a", "1")
        return await assent_async_client.get("/a")
    assert asyncio.run(put()).value == b"1"
"""


def test_a_test_may_harm_the_cluster_and_the_next_one_has_a_whole_and_empty_one(tmp_path: Path) -> None:
    [example] = [block.text for block in blocks(ROOT / "docs" / "client.md") if block.info == "python test"]
    (tmp_path / "test_example.py").write_text(example)
    run = start_pytest(tmp_path, HARM)
    output, _ = run.communicate(timeout=RUN_SECONDS)
    assert run.returncode == 0, output
    assert "6 passed" in output
    assert nodes_below(tmp_path) == []


def test_no_node_outlives_a_pytest_that_is_killed_not_even_a_paused_one(tmp_path: Path) -> None:
    code = "def test_it(assent_cluster):\n    assent_cluster.pause('n1')\n    print('ready')\n    input()\n"
    run = start_pytest(tmp_path, code, "-s", "--override-ini=assent_nodes=1")
    assert run.stdout is not None
    try:
        assert any("ready" in line for line in run.stdout)
        nodes = nodes_below(tmp_path)
    finally:
        run.kill()
        run.communicate(timeout=RUN_SECONDS)
    assert len(nodes) == 1
    _, alive = psutil.wait_procs(nodes, timeout=END_SECONDS)
    for node in alive:
        node.kill()
    assert alive == []


def test_a_start_that_fails_shows_the_end_of_the_log(tmp_path: Path) -> None:
    code = """
import pytest

@pytest.fixture(scope="session")
def tmp_path_factory(tmp_path_factory):
    class Taken:
        def mktemp(self, name):
            directory = tmp_path_factory.mktemp(name)
            (directory / "n1").write_text("no directory")
            return directory
    return Taken()

def test_it(assent_client):
    pass
"""
    run = start_pytest(tmp_path, code, "--override-ini=assent_nodes=1")
    output, _ = run.communicate(timeout=RUN_SECONDS)
    assert run.returncode == 1, output
    assert "assent_cluster did not start: n1 has ended. The end of " in output
    assert "n1' exists and is not a directory" in output


def test_the_plugin_loads_nothing_of_assent_before_a_test_asks() -> None:
    code = (
        "import sys, pytest; before = set(sys.modules); import assentd.pytest_plugin; "
        "print(sorted(set(sys.modules) - before))"
    )
    done = subprocess.run(
        [sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True, timeout=RUN_SECONDS
    )
    assert done.stdout == "['assentd', 'assentd.pytest_plugin']\n", done.stderr


AT_IMPORT = """
import assentd
client = assentd.Client(timeout_seconds=60)

def test_without_the_cluster(): pass

def test_it(assent_client):
    with client:
        client.put("/a", "1")
    assert assent_client.get("/a").value == b"1"
"""
IN_A_TEST = """
import assentd, os, pytest
USUAL = os.environ["ASSENT_ENDPOINTS"]

def test_code_with_its_own_client(assent_client):
    with assentd.Client(timeout_seconds=60) as own:
        own.put("/a", "1")
    assert assent_client.get("/a").value == b"1"

def test_chosen_endpoints(assent_cluster):
    with assentd.Client(USUAL, timeout_seconds=0.1) as chosen, pytest.raises(assentd.AssentError):
        chosen.get("/a")
"""


def beside_a_usual_cluster(directory: Path, code: str, *options: str) -> str:
    with nobody() as usual:
        (directory / "usual.py").write_text(f"import os; os.environ['ASSENT_ENDPOINTS'] = {usual!r}")
        run = start_pytest(directory, code, "-p", "usual", "-o", "assent_nodes=1", *options)
        return run.communicate(timeout=RUN_SECONDS)[0].replace(usual, "usual")


GUARDED = """
import assentd, asyncio, copy, os, pytest, subprocess, sys
from unittest import mock
client, awaited = assentd.Client(timeout_seconds=0.1), assentd.AsyncClient()
OLD = dict(os.environ)

@pytest.fixture(scope="session", autouse=True)
def before_the_cluster():
    done = subprocess.run([sys.executable, "-m", "kvstore.cli", "del", "/a"], capture_output=True, text=True)
    assert "has not started yet" in done.stderr

def is_tried(call, *arguments):
    with pytest.raises(assentd.AssentError) as caught:
        call(*arguments)
    return "assent_set_endpoints" not in str(caught.value)

def test_writes_are_refused_and_reads_are_not(assent_cluster):
    async def put():
        async with awaited:
            await awaited.put("/a", "1")
    with copy.copy(client) as another:
        assert not any(is_tried(each.delete, "/a") for each in (client, client.under("/p"), another))
    assert not is_tried(asyncio.run, put())
    assert is_tried(client.get, "/a")
    with assentd.Client(OLD["ASSENT_ENDPOINTS"], timeout_seconds=0.1) as given:
        assert is_tried(given.delete, "/a")

def test_another_test_is_untouched():
    with mock.patch("builtins.open", mock.mock_open(read_data="text")):
        assert is_tried(client.delete, "/a")

def test_an_environment_that_was_cleared_leads_to_the_cluster_of_the_test(assent_cluster):
    with mock.patch.dict(os.environ, clear=True), assentd.Client() as own:
        assert assent_cluster.endpoints[0] in repr(own)

def test_a_child_with_an_old_environment_uses_the_cluster_of_the_test(assent_client):
    put = "import assentd; assentd.Client(timeout_seconds=60).put('/a', '1')"
    run = "from kvstore.cli import run; run('--timeout 60 put /b 1'.split())"
    for code in put, run:
        subprocess.run([sys.executable, "-c", code], env=OLD, check=True)
    assert assent_client.prefix("/").count == 2

def test_a_test_may_name_another_cluster(assent_cluster, monkeypatch):
    monkeypatch.setenv("ASSENT_ENDPOINTS", "ipc://nobody")
    with assentd.Client(timeout_seconds=0.1) as chosen:
        assert is_tried(chosen.delete, "/a")
"""


def test_no_write_of_a_test_with_the_fixtures_reaches_the_usual_cluster_unasked(tmp_path: Path) -> None:
    assert "5 passed" in (said := beside_a_usual_cluster(tmp_path, GUARDED)), said


def test_a_client_that_a_test_makes_uses_the_cluster_of_the_tests_unless_it_names_another(tmp_path: Path):
    assert "2 passed" in beside_a_usual_cluster(tmp_path, IN_A_TEST)


def test_a_setting_leads_a_client_that_is_made_at_import_to_the_cluster_of_the_tests(tmp_path: Path) -> None:
    assert "2 passed" in beside_a_usual_cluster(tmp_path, AT_IMPORT, "-o", "assent_set_endpoints=true")


@pytest.mark.parametrize("value", ["1", '"1"'])
def test_the_number_of_nodes_is_a_number_or_a_text_in_toml(tmp_path, value):
    (tmp_path / "pytest.toml").write_text(f"[pytest]\nassent_nodes = {value}\n")
    code = "def test_it(assent_cluster):\n    assert len(assent_cluster.endpoints) == 1\n"
    run = start_pytest(tmp_path, code, "-c", "pytest.toml")
    said, _ = run.communicate(timeout=RUN_SECONDS)
    assert run.returncode == 0, said
