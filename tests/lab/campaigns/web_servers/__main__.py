"""Runs `shop.py` under real uWSGI and gunicorn, with four workers that are reloaded.

A changed setting must reach all workers, and an invalid one none, not even the workers of a reload. A job of
each second must be neither run twice nor lost. No worker may hang at its end. Under gevent, the
greenlets of many requests contend for a lock, which must have one holder at a time, and abort no worker.
"""

import argparse
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from kvstore.client import Client
from tests.harness.process_cluster import ROOT, ProcessCluster

WORKERS = 4
CONTENDERS = 10 * WORKERS
WAIT_SECONDS = 50.0  # less than the minute after which uWSGI kills a worker that hangs
APP = "tests.lab.campaigns.web_servers.shop"


def servers(uwsgi):
    """By name: the command, and when the application starts its schedule."""
    of_uwsgi = [uwsgi, "--master", "--processes", str(WORKERS), "--enable-threads", "--die-on-term"]
    of_uwsgi += [
        "--need-app",
        "--disable-logging",
        "--home",
        sys.prefix,
        "--module",
        APP,
        "--http-socket",
        "./socket",
    ]
    gunicorn = [sys.executable, "-m", "gunicorn", "--workers", str(WORKERS), "--bind", "unix:socket", APP]
    return {
        "uWSGI": (of_uwsgi, "after uWSGI's fork"),
        "uWSGI, with the job started at import": (of_uwsgi, "at import"),
        "uWSGI --lazy-apps": ([*of_uwsgi, "--lazy-apps"], "at import"),
        "gunicorn": (gunicorn, "at import"),
        "gunicorn --preload": ([*gunicorn, "--preload", "--config", f"python:{APP}"], "in gunicorn's hook"),
        "gunicorn with gevent": ([*gunicorn, "--worker-class", "gevent"], "at import"),
    }


def ask(path, page="/"):
    """Returns the process id and the limit of the worker that answers, or None while none does."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(WAIT_SECONDS)
        try:
            connection.connect(str(path))
            time.sleep(0.05)  # keeps this worker busy, so that others get the other requests
            connection.sendall(f"GET {page} HTTP/1.0\r\n\r\n".encode())
            answer = connection.makefile("rb").read()
        except ConnectionError, FileNotFoundError:
            time.sleep(0.05)
            return None
    assert not answer or b" 200 OK" in answer, answer
    return tuple(map(int, answer.rpartition(b"\n")[2].split())) or None


def await_workers(path, limit, allowed, former=()):
    """Returns the workers, once all are new and have the limit. Each answer must have an allowed one."""
    workers, deadline = set(), time.monotonic() + WAIT_SECONDS
    with ThreadPoolExecutor(2 * WORKERS) as threads:
        while len(workers) < WORKERS:
            assert time.monotonic() < deadline, f"only {len(workers)} workers have the limit {limit}"
            for worker, seen in filter(None, threads.map(ask, [path] * 2 * WORKERS)):
                assert seen in allowed, f"worker {worker} has the limit {seen}"
                workers |= {worker} if seen == limit and worker not in former else set()
    return workers


def await_runs(file, count):
    deadline = time.monotonic() + WAIT_SECONDS
    while len(runs := file.read_text().split()) < count:
        assert time.monotonic() < deadline, f"the job has stopped after {len(runs)} runs"
        time.sleep(0.2)
    return len(runs)


def contend(path, workers):
    with ThreadPoolExecutor(CONTENDERS) as threads:
        for answer in threads.map(ask, [path] * CONTENDERS, ["/till"] * CONTENDERS):
            assert answer is not None and answer[0] in workers, "a worker has ended while it used the lock"


def use(client, server, folder, reloads):
    path, limit = folder / "socket", 1
    workers = await_workers(path, limit, {limit})
    for _ in range(reloads):
        if "gevent" in server.args:
            contend(path, workers)
        limit += 1
        client.put("/shop/limit", str(limit))
        await_workers(path, limit, {limit - 1, limit})
        client.put("/shop/limit", "many")
        await_workers(path, limit, {limit})
        server.send_signal(signal.SIGHUP)
        workers = await_workers(path, limit, {limit}, workers)
        await_runs(folder / "runs", await_runs(folder / "runs", 0) + 3)
    server.terminate()
    server.wait(WAIT_SECONDS)
    dues = sorted(map(int, (folder / "runs").read_text().split()))
    assert dues == [*range(dues[0], dues[0] + len(dues))], f"a run is missing, or came twice: {dues}"
    return len(dues)


def try_server(cluster, command, starts, reloads):
    with (
        tempfile.TemporaryDirectory() as name,
        Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client,
    ):
        folder = Path(name)
        (folder / "runs").touch()
        client.delete_prefix("/")
        client.put("/shop/limit", "1")
        variables = {
            "ASSENT_ENDPOINTS": ",".join(cluster.endpoints),
            "PYTHONPATH": str(ROOT),
            "SHOP_STARTS": starts,
        }
        with (folder / "log").open("w") as log:
            server = subprocess.Popen(
                command,
                cwd=folder,
                env=os.environ | variables,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        try:
            return use(client, server, folder, reloads)
        except BaseException:
            print((folder / "log").read_text()[-6000:])
            if server.poll() is None:
                os.killpg(server.pid, signal.SIGKILL)
            raise
        finally:
            server.wait()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--uwsgi", default=str(Path(sys.executable).with_name("uwsgi")))
    parser.add_argument("--reloads", type=int, default=3)
    parser.add_argument("--only", default="", help="Try only the servers with this text in their name.")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, ProcessCluster(Path(folder), 1) as cluster:
        for name, (command, starts) in servers(options.uwsgi).items():
            if options.only in name:
                runs = try_server(cluster, command, starts, options.reloads)
                print(f"{name}: {options.reloads} reloads, {runs} runs, none twice or lost", flush=True)


if __name__ == "__main__":
    main()
