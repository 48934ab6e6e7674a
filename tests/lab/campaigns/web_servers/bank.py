"""Runs the example for Django under gunicorn and uvicorn at once, on PostgreSQL. No deposit may be lost.

Each round kills the leader, and pauses a worker in the middle of a deposit until another has its lock. Ten
rounds do that after each statement, under each server. Afterwards `bank_tasks.py` disturbs the workers of its
task, and the SQL of the manual is tried.
"""

import argparse
import os
import socket
import subprocess
import sys
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from unittest import mock

import httpx2
import psutil

from kvstore.client import Client
from kvstore.recipes import Jobs
from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ROOT, ProcessCluster
from tests.harness.waiting import wait_for
from tests.lab.campaigns.web_servers import bank_tasks, row_tokens
from tests.lab.campaigns.web_servers.postgres import is_a_row_awaited, is_paused, postgres
from tests.lab.campaigns.web_servers.task_judge import FINAL

WAIT_SECONDS = 90.0
CALLERS = 6
STATEMENTS = 5  # of a deposit; the last one writes the balance
MANAGE = "examples.django_bank.manage"
SERVERS = (
    "gunicorn examples.django_bank.servers:wsgi --preload -w 2 --threads 4 --timeout 120 --bind 127.0.0.1:{}",
    "uvicorn examples.django_bank.servers:asgi --no-access-log --port {}",
)


@contextmanager
def running(line, variables):
    with tempfile.NamedTemporaryFile() as file:
        process = psutil.Popen([sys.executable, "-m", *line.split()], env=os.environ | variables, stderr=file)
        try:
            yield process
            if process.poll() is None:
                process.terminate()
            process.wait(WAIT_SECONDS)
            assert "Traceback" not in Path(file.name).read_text()
        except BaseException:
            print(line, Path(file.name).read_text(), sep="\n")
            with suppress(psutil.NoSuchProcess):
                for each in [process, *process.children()]:
                    each.kill()
            raise


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Load:
    """Deposits of 1 into one account, from several threads."""

    def __init__(self, http, pool):
        self._http, self._pool = http, pool
        self.balances, self.refusals = [], []
        self.stop = threading.Event()

    def deposit(self, port, pause_after=0):
        headers = {"Pause-After": str(pause_after), "Connection": "close"}
        answer = self._http.post(f"http://127.0.0.1:{port}/accounts/1/deposit/1", headers=headers)
        if answer.status_code == 503:
            self.refusals.append(answer.json()["error"])
        else:
            self.balances.append(answer.raise_for_status().json()["balance"])
        return answer.status_code

    def call(self, port):
        while not self.stop.wait(0.05):
            self.deposit(port)

    def go_on(self):
        enough = len(self.balances) + 20
        wait_for(lambda: len(self.balances) >= enough, "deposits")

    def pause_a_holder(self, database, server, port, statement):
        answer = self._pool.submit(self.deposit, port, statement)
        [worker] = wait_for(lambda: [each for each in [server, *server.children()] if is_paused(each.pid)])
        try:
            if statement == STATEMENTS:
                wait_for(lambda: is_a_row_awaited(database), "the next holder")
            else:
                self.go_on()
        finally:
            worker.resume()
        assert answer.result() == (200 if statement == STATEMENTS else 503)


def disturbed_load(cluster, database, servers, ports, rounds):
    with (
        httpx2.Client(timeout=WAIT_SECONDS, trust_env=False) as http,
        ThreadPoolExecutor(CALLERS + 1) as pool,
    ):
        load = Load(http, pool)
        callers = [pool.submit(load.call, ports[at % 2]) for at in range(CALLERS)]
        try:
            for at in range(rounds):
                load.go_on()
                cluster.kill(leader := cluster.wait_for_leader())
                load.go_on()
                load.pause_a_holder(database, servers[at % 2], ports[at % 2], 1 + at % STATEMENTS)
                cluster.start(leader)
                cluster.wait_until_caught_up(leader)
        finally:
            load.stop.set()
            for each in callers:
                each.result()
    return load


def end_during_a_run(database, client, workers):
    """SIGTERM comes while a report waits for its table, and that report must still be finished."""
    with database.transaction():
        database.execute("LOCK TABLE django_bank_report")
        wait_for(lambda: is_a_row_awaited(database), "a run")
        [before] = database.execute("SELECT count(*) FROM django_bank_report").fetchone()
        for each in workers:
            each.terminate()
        wait_for(lambda: any(each.poll() is not None for each in workers), "the end of the idle worker")
    assert [each.wait(WAIT_SECONDS) for each in workers] == [0, 0]
    dues = database.execute("SELECT due FROM django_bank_report").fetchall()
    last = Jobs(client).get("/bank/jobs/report").last
    assert len(set(dues)) == len(dues) > before and (last.outcome, last.due) == ("ok", max(dues)[0])
    return len(dues)


def fetch_statement(ports):
    """Orders it at one server, and asks the other."""
    with httpx2.Client(timeout=WAIT_SECONDS, trust_env=False) as http:
        order = http.post(f"http://127.0.0.1:{ports[0]}/accounts/1/statements").raise_for_status().json()
        address = f"http://127.0.0.1:{ports[1]}/statements/{order['id']}"
        wait_for(lambda: http.get(address).json()["status"] in FINAL, "the statement")
        return http.get(address).json()


def run_tasks(cluster, database, variables, rounds):
    with (
        Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client,
        mock.patch.dict(os.environ, variables),
        tempfile.NamedTemporaryFile() as log,
    ):
        client.delete_all(f"{bank_tasks.PATH}/")
        try:
            return bank_tasks.run(cluster, client, database, log, rounds)
        except BaseException:
            print(Path(log.name).read_text())
            raise


def run(cluster, database, variables, rounds):
    command = [sys.executable, "-m", MANAGE, "migrate", "--run-syncdb", "--verbosity=0"]
    subprocess.run(command, env=os.environ | variables, check=True, timeout=WAIT_SECONDS)
    ports = free_ports(2)
    with Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client, ExitStack() as stack:
        lines = [*map(str.format, SERVERS, ports), *[f"{MANAGE} reports --every 1s"] * 2]
        programs = [stack.enter_context(running(line, variables)) for line in lines]
        wait_for(lambda: all(map(is_listening, ports)), "the servers")
        load = disturbed_load(cluster, database, programs[:2], ports, rounds)
        wait_for(lambda: not client.prefix("/bank/locks/").count, "all locks are free")
        reports = end_during_a_run(database, client, programs[2:])
        with running(f"{MANAGE} assent_worker --verbosity=0", variables) as worker:
            statement = fetch_statement(ports)
    [balance] = database.execute("SELECT balance FROM django_bank_account").fetchone()
    assert database.execute("SELECT count(*) FROM django_bank_deposit").fetchone() == (balance,)
    assert (statement, worker.returncode) == (
        {"status": "SUCCESSFUL", "balance": balance, "deposits": balance},
        0,
    )
    assert sorted(load.balances) == list(range(1, balance + 1))
    return (
        f"{rounds} leaders killed and {rounds} holders paused; all {balance} acknowledged deposits are "
        f"booked, and none of {len(load.refusals)} refused ones; {reports} reports, none twice"
    )


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--postgres", type=Path, required=True, help="the folder of initdb")
    options = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as folder,
        ProcessCluster(Path(folder)) as cluster,
        postgres(options.postgres) as database,
    ):
        variables = {
            "ASSENT_ENDPOINTS": ",".join(cluster.endpoints),
            "DJANGO_SETTINGS_MODULE": "tests.lab.campaigns.web_servers.bank_settings",
            "PYTHONPATH": str(ROOT),
            "XDG_RUNTIME_DIR": folder,  # where gunicorn has a socket
        }
        print(run(cluster, database, variables, options.rounds), flush=True)
        print(run_tasks(cluster, database, variables, options.rounds), flush=True)
        print(row_tokens.run(database, variables))


if __name__ == "__main__":
    main()
