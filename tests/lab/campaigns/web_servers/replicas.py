"""Runs the example for FastAPI as two replicas under real uvicorn, while the cluster's leaders are killed.

Two holders of a lock would hand out one balance or invoice number twice. No lock may be left behind, and no
mail or report may be done twice.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import httpx2

from kvstore.client import Client
from kvstore.recipes import Queue
from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ROOT, ProcessCluster
from tests.harness.waiting import wait_for

WAIT_SECONDS = 60.0
PATHS = ("/invoices", "/accounts/1/deposits?amount=1", "/accounts/2/deposits?amount=1")
CALLERS = 12
ANSWERS_A_ROUND = 40


@contextmanager
def replica(cluster, folder, port):
    command = [sys.executable, "-m", "uvicorn", "examples.fastapi_service:app", "--port", str(port)]
    variables = {"ASSENT_ENDPOINTS": ",".join(cluster.endpoints), "PYTHONPATH": str(ROOT)}
    with (log := folder / f"{port}.log").open("w") as file:
        process = subprocess.Popen([*command, "--no-access-log"], env=os.environ | variables, stderr=file)
    try:
        wait_for(lambda: "Uvicorn running" in log.read_text() or process.poll() is not None, "uvicorn")
        assert process.poll() is None, log.read_text()
        yield f"http://127.0.0.1:{port}"
    finally:
        process.terminate()
        with suppress(subprocess.TimeoutExpired):
            process.wait(WAIT_SECONDS)
        process.kill()
    assert "Application shutdown complete" in log.read_text(), log.read_text()


def call(url, path, answers, stop):
    with httpx2.Client(timeout=WAIT_SECONDS, trust_env=False) as http:
        while not stop.is_set():
            answer = http.post(url + path)
            answers.append((path, answer.status_code, answer.json()))


def load(cluster, urls, kills):
    """Returns the path, status and body of each answer."""
    answers, stop = [], threading.Event()

    def go_on():
        enough = len(answers) + ANSWERS_A_ROUND
        wait_for(lambda: len(answers) >= enough or any(each.done() for each in callers), "answers")

    with ThreadPoolExecutor(CALLERS) as pool:
        callers = [pool.submit(call, urls[at % 2], PATHS[at % 3], answers, stop) for at in range(CALLERS)]
        try:
            for _ in range(kills):
                go_on()
                cluster.kill(leader := cluster.wait_for_leader())
                go_on()
                cluster.start(leader)
                cluster.wait_until_caught_up(leader)
        finally:
            stop.set()
    for each in callers:
        each.result()
    return answers


def run(folder, kills):
    with ProcessCluster(folder) as cluster, Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client:
        client.put("/shop/config/report_every", "1s")
        with ExitStack() as stack:
            urls = [stack.enter_context(replica(cluster, folder, port)) for port in free_ports(2)]
            answers = load(cluster, urls, kills)
            # The replicas still run, and would renew a lock that they had forgotten.
            wait_for(lambda: not client.prefix("/shop/locks/").count, "all locks are free")
            wait_for(lambda: not Queue(client, "/shop/mails").length(), "all mails are sent")
            wait_for(lambda: client.prefix("/shop/reports/").count and client.get("/shop/rates"), "a report")
        assert client.election("/shop/leader").leader() is None
        assert {status for _, status, _ in answers} <= {200, 409, 503}, answers
        numbers = Counter((path, number) for path, status, number in answers if status == 200)
        assert {path for path, _ in numbers} == {*PATHS} and max(numbers.values()) == 1, numbers.most_common(
            3
        )
        mails, reports = (
            [item for page in client.pages(path) for item in page]
            for path in ("/shop/sent/", "/shop/reports/")
        )
        assert [item for item in mails + reports if item.version != 1] == []
        assert len({item.value for item in mails}) == len(mails) >= sum(at != PATHS[0] for at, _ in numbers)
    return (
        f"{kills} leaders killed, {len(numbers)} of {len(answers)} requests succeeded, {len(mails)} mails "
        f"and {len(reports)} reports; nothing twice, and no lock left"
    )


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kills", type=int, default=20)
    with tempfile.TemporaryDirectory() as folder:
        print(run(Path(folder), parser.parse_args().kills))


if __name__ == "__main__":
    main()
