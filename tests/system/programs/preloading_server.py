"""a forked child: gunicorn with `preload_app`, Celery"""

import http.client
import multiprocessing
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from kvstore.client import Client

ANSWER_SECONDS = 20.0

client = Client()


def app(environ: dict[str, object], start_response: Callable[..., object]) -> Iterable[bytes]:
    """A web application that was loaded before its workers were forked."""
    client.put("/worker", str(os.getpid()))
    start_response("200 OK", [])
    return [b"%d %d" % (os.getpid(), os.getppid())]


def ask(path: Path) -> bytes:
    deadline = time.monotonic() + ANSWER_SECONDS
    while True:
        with socket.socket(socket.AF_UNIX) as connection:
            try:
                connection.connect(str(path))
            except OSError:
                assert time.monotonic() < deadline, "the server did not start"
                time.sleep(0.02)
                continue
            connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
            answer = http.client.HTTPResponse(connection)
            answer.begin()
            return answer.read()


def serve() -> None:
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "socket")
        command = [sys.executable, "-m", "gunicorn", "--preload", "--bind", f"unix:{path}"]
        here = Path(__file__)
        server = subprocess.Popen([*command, "--chdir", str(here.parent), f"{here.stem}:app"])
        try:
            worker, parent = map(int, ask(path).split())
        finally:
            server.terminate()
            server.wait()
    found = client.get("/worker")
    assert parent == server.pid and found is not None and int(found.value) == worker


if __name__ == "__main__":
    serve()
    child = multiprocessing.get_context("fork").Process(target=client.put, args=("/child", "1"))
    child.start()
    child.join()
    assert child.exitcode == 0 and client.get("/child")
    client.close()
